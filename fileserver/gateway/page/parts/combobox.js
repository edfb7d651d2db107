/** A text field with a list of choices, which typing narrows down. Safari hardly shows a native `datalist`. */

import { element, fill } from "./elements.js";

let lists = 0;

export class Combobox {
  #choices = [];
  #list;
  #activeAt = -1;

  /** @param {object} properties those of the `input`, which gets an `input` event for a choice too */
  constructor(properties) {
    const id = `choices-${(lists += 1)}`;
    this.#list = element("ul", {
      id,
      role: "listbox",
      "aria-label": "Choices",
      tabindex: "-1",
      hidden: true,
      onmousedown: (event) => event.preventDefault(), // The field keeps the focus.
    });
    this.input = element("input", {
      ...properties,
      role: "combobox",
      "aria-controls": id,
      "aria-expanded": "false",
      "aria-autocomplete": "list",
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
      onclick: () => this.#show(this.#offered()),
      oninput: () => this.#show(this.#isChosen() ? [] : this.#offered()),
      onblur: () => this.#show([]),
      onkeydown: (event) => this.#key(event),
    });
    this.element = element("div", { class: "combobox" }, this.input, this.#list);
  }

  /** Set the texts to choose from, also in a list that is open already. */
  offer(choices) {
    this.#choices = choices;
    // A choice that the user has moved to must not be lost just before they press Enter.
    if (!this.#list.hidden && this.#activeAt < 0) this.#show(this.#offered());
  }

  #isChosen() {
    return this.#choices.includes(this.input.value);
  }

  #offered() {
    const wanted = this.#isChosen() ? "" : this.input.value.toLowerCase();
    return this.#choices.filter((choice) => choice.toLowerCase().includes(wanted));
  }

  #show(choices) {
    const option = (choice, at) =>
      element("li", { id: `${this.#list.id}-${at}`, role: "option", onclick: () => this.#choose(choice) }, choice);
    fill(this.#list, choices.map(option));
    this.#list.hidden = choices.length === 0;
    this.input.setAttribute("aria-expanded", choices.length > 0);
    this.input.removeAttribute("aria-activedescendant");
    this.#activeAt = -1;
  }

  #choose(choice) {
    this.input.value = choice;
    this.input.dispatchEvent(new Event("input", { bubbles: true }));
  }

  #move(step) {
    if (this.#list.hidden) this.#show(this.#offered());
    const options = [...this.#list.children];
    if (options.length === 0) return;
    this.#activeAt = Math.max(0, Math.min(options.length - 1, this.#activeAt + step));
    options.forEach((option, at) => option.setAttribute("aria-selected", at === this.#activeAt));
    this.input.setAttribute("aria-activedescendant", options[this.#activeAt].id);
    options[this.#activeAt].scrollIntoView({ block: "nearest" });
  }

  #key(event) {
    if (event.key === "ArrowDown") this.#move(1);
    else if (event.key === "ArrowUp") this.#move(-1);
    else if (event.key === "Enter" && this.#activeAt >= 0) this.#choose(this.#list.children[this.#activeAt].textContent);
    else if (event.key === "Escape" && !this.#list.hidden) this.#show([]);
    else return;
    // Otherwise Enter would submit the dialog, and Escape would close it.
    event.preventDefault();
    event.stopPropagation();
  }
}

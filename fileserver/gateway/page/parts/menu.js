/** A button that opens a menu of rare actions. */

import { element } from "./elements.js";
import { icon } from "./icons.js";

const GAP = 4;
let menus = 0;

/** Create an entry for a `Menu`. */
export function menuItem(symbol, text, onclick, properties = {}) {
  const own = { class: "plain", role: "menuitem", tabindex: "-1", onclick, ...properties };
  return element("button", own, icon(symbol), element("span", {}, text));
}

export class Menu {
  #items;
  #list;
  #button;

  /** `label` replaces the button's text for screen readers. */
  constructor(text, items, label = null) {
    const id = `menu-${(menus += 1)}`;
    this.#items = items;
    const onkeydown = (event) => this.#key(event);
    this.#list = element(
      "div",
      { id, class: "menu", role: "menu", "aria-label": label ?? text, popover: true, onkeydown },
      items,
    );
    this.#button = element(
      "button",
      { popovertarget: id, "aria-haspopup": "menu", "aria-label": label, onclick: (event) => this.#toggle(event) },
      icon("more"),
      element("span", {}, text),
    );
    // Closing comes first, so that an item's dialog returns the focus to the button.
    this.#list.addEventListener("click", () => this.#close(), { capture: true });
    this.element = element("div", { class: "with-menu" }, this.#button, this.#list);
  }

  /** Hide the button if all items are hidden. */
  refresh() {
    this.element.hidden = this.#shownItems().length === 0;
  }

  #shownItems() {
    return this.#items.filter((item) => !item.hidden);
  }

  #toggle(event) {
    event.preventDefault(); // The browser would open the menu too late for measuring it.
    if (this.#list.matches(":popover-open")) return this.#close();
    this.#list.showPopover();
    const { bottom, right } = this.#button.getBoundingClientRect();
    const { offsetWidth, offsetHeight, style } = this.#list;
    style.top = `${Math.max(GAP, Math.min(bottom + GAP, innerHeight - offsetHeight - GAP))}px`;
    style.left = `${Math.max(GAP, right - offsetWidth)}px`;
    this.#shownItems()[0].focus();
  }

  #close() {
    if (!this.#list.matches(":popover-open")) return;
    this.#list.hidePopover();
    this.#button.focus();
  }

  #key(event) {
    const items = this.#shownItems();
    const at = items.indexOf(document.activeElement);
    const to = { ArrowDown: (at + 1) % items.length, ArrowUp: at - 1, Home: 0, End: -1 }[event.key];
    if (to !== undefined) items.at(to).focus();
    else if (["Escape", "Tab"].includes(event.key)) this.#close();
    if (to !== undefined || event.key === "Escape") event.preventDefault();
  }
}

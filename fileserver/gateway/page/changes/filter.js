/** The fields that select changes by user, folder and time, as an undo does. */

import { asFolder } from "../files/paths.js";
import { element, fill } from "../parts/elements.js";

const TYPED = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

export class ChangeFilter {
  #suggestions = element("datalist", { id: "change-authors" });
  #user = element("input", { ...TYPED, placeholder: "Everybody", list: this.#suggestions.id });
  #folder = element("input", { ...TYPED, placeholder: "All files" });
  #from = element("input", { type: "datetime-local", step: "1" });
  #until = element("input", { type: "datetime-local", step: "1" });

  /** `button` submits the form. */
  constructor(button, { oninput, onsubmit }) {
    const submit = (event) => {
      event.preventDefault();
      onsubmit();
    };
    const fields = { User: this.#user, Folder: this.#folder, From: this.#from, Until: this.#until };
    this.element = element(
      "form",
      { class: "change-filter", "aria-label": "Filter the changes", oninput, onsubmit: submit },
      Object.entries(fields).map(([text, field]) => element("label", {}, text, field)),
      button,
      this.#suggestions,
    );
  }

  /** The `user`, the `folder` as it was typed, and the times `fromMs` and `untilMs`. All but the folder may be null. */
  get value() {
    return {
      user: this.#user.value.trim() || null,
      folder: this.#folder.value.trim(),
      fromMs: this.#from.value ? Date.parse(this.#from.value) : null,
      untilMs: this.#until.value ? Date.parse(this.#until.value) : null,
    };
  }

  get isEmpty() {
    return Object.values(this.value).every((each) => !each);
  }

  /** Return the `Period` that the fields stand for, with each reading of the folder, the most literal one first. */
  periods() {
    const { user, folder, fromMs, untilMs } = this.value;
    const since = fromMs === null ? 1 : new Date(fromMs).toISOString();
    // Times are shown to the second, so all changes with the chosen time have to be included.
    const until = untilMs === null ? null : new Date(untilMs).toISOString().replace(".000Z", ".999999Z");
    const plain = folder.replace(/^(s3:\/\/|\/+)/, "");
    const prefixes = new Set([asFolder(folder), folder, asFolder(plain), plain]);
    return [...prefixes].map((prefix) => ({ prefix, since, until, by: user }));
  }

  /** Suggest the authors of some changes. */
  suggestUsers(changes) {
    const known = new Set([...this.#suggestions.options].map(({ value }) => value));
    const all = new Set([...known, ...changes.map(({ client }) => client).filter(Boolean)]);
    if (all.size > known.size) fill(this.#suggestions, [...all].sort().map((value) => element("option", { value })));
  }
}

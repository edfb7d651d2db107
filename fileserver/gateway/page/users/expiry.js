/** Edits when a user expires. */

import { element } from "../parts/elements.js";

const CHOICES = { Never: "never", "In 7 days": "7d", "In 30 days": "30d", "In 90 days": "90d", "On a date": "date" };

export class ExpiryEditor {
  #current;
  #choice = element(
    "select",
    { id: "user-expiry", onchange: () => this.#showDate() },
    Object.entries(CHOICES).map(([text, value]) => element("option", { value }, text)),
  );
  #date = element("input", { type: "datetime-local", max: "9999-01-01T00:00", "aria-label": "Date and time" });
  element = element(
    "div",
    { class: "expiry-editor" },
    element("label", { for: this.#choice.id }, "Expires"),
    this.#choice,
    this.#date,
  );

  /** @param {string|null} current the user's `expires` */
  constructor(current = null) {
    this.#current = current;
    if (current !== null) {
      this.#choice.value = "date";
      this.#date.defaultValue = localMinute(new Date(current));
    }
    this.#showDate();
  }

  /** A date, a period that the cluster adds to its own date, or null for never. */
  get expires() {
    const { value } = this.#choice;
    if (value !== "date") return value === "never" ? null : value;
    // The field drops the seconds, which would move a date that nobody has touched.
    return this.#date.value === this.#date.defaultValue ? this.#current : new Date(this.#date.value).toISOString();
  }

  get isPast() {
    return this.#choice.value === "date" && Date.parse(this.expires) <= Date.now();
  }

  whyInvalid() {
    return this.#choice.value === "date" && this.#date.value === "" ? "Enter the date and time of the expiry." : null;
  }

  #showDate() {
    this.#date.hidden = this.#date.disabled = this.#choice.value !== "date";
  }
}

/** Return a date in the format of a `datetime-local` field. */
function localMinute(date) {
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
}

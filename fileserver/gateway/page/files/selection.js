/** The entries of a list that the user has selected. */

import { keyOf } from "./listing.js";

export class Selection {
  /** The selected entries, in the order of the list. */
  entries = [];
  #all = [];
  #keys = new Set();
  /** The key of the entry where a range begins. */
  #anchor = null;
  #onchange;

  constructor(onchange) {
    this.#onchange = onchange;
  }

  get isAll() {
    return this.entries.length > 0 && this.entries.length === this.#all.length;
  }

  has(entry) {
    return this.#keys.has(keyOf(entry));
  }

  /** Take note of what the list shows now. What is no longer there is no longer selected. */
  keepWithin(all) {
    this.#all = all;
    this.#select(this.#keys.size === 0 ? [] : all.filter((entry) => this.has(entry)));
  }

  /** Select an entry or deselect it; with `isRange`, also those back to the previous one. */
  set(entry, isSelected, isRange = false) {
    const position = (key) => this.#all.findIndex((each) => keyOf(each) === key);
    const [at, from] = [position(keyOf(entry)), isRange ? position(this.#anchor) : -1];
    for (const each of from < 0 ? [entry] : this.#all.slice(Math.min(at, from), Math.max(at, from) + 1)) {
      if (isSelected) this.#keys.add(keyOf(each));
      else this.#keys.delete(keyOf(each));
    }
    this.#anchor = keyOf(entry);
    this.keepWithin(this.#all);
  }

  setAll(isSelected) {
    this.#anchor = null;
    this.#select(isSelected ? [...this.#all] : []);
  }

  #select(entries) {
    this.entries = entries;
    this.#keys = new Set(entries.map(keyOf));
    this.#onchange();
  }
}

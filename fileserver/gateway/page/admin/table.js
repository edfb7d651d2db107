/** A table of texts that is updated in place, so that an address can be selected while the numbers change. */

import { element, setText } from "../parts/elements.js";
import { count } from "../parts/format.js";

const ROWS_MAX = 200;

export class Table {
  #columns;
  #whenEmpty;
  #rows = element("tbody", {});
  #table;
  #hint = element("p", { class: "hint" }, "Loading…");

  /** @param {Object<string, (item) => string>} columns how to get each cell's text, by the column's title */
  constructor(title, whenEmpty, columns) {
    this.#columns = Object.values(columns);
    this.#whenEmpty = whenEmpty;
    const titles = Object.keys(columns).map((text) => element("th", { scope: "col" }, text));
    this.#table = element("table", { hidden: true }, element("thead", {}, element("tr", {}, titles)), this.#rows);
    this.element = element(
      "section",
      { "aria-label": title, tabindex: "0" },
      element("h2", {}, title),
      this.#table,
      this.#hint,
    );
  }

  show(items) {
    const shown = items.slice(0, ROWS_MAX);
    while (this.#rows.rows.length > shown.length) this.#rows.deleteRow(-1);
    for (const [at, item] of shown.entries()) {
      const row = this.#rows.rows[at] ?? this.#rows.insertRow();
      this.#columns.forEach((textOf, column) => setText(row.cells[column] ?? row.insertCell(), textOf(item)));
    }
    this.#table.hidden = items.length === 0;
    const more = items.length > ROWS_MAX ? `And ${count(items.length - ROWS_MAX)} more.` : "";
    setText(this.#hint, items.length === 0 ? this.#whenEmpty : more);
  }
}

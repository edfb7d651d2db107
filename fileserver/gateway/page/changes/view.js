/** The view of the latest changes, as they are made. */

import { fileAddress } from "../addresses.js";
import { WHAT } from "../file/versions.js";
import { shownPath } from "../files/paths.js";
import { isOutage } from "../health.js";
import { element, setText } from "../parts/elements.js";
import { ago, exactTime, plural, size } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { LongList } from "../parts/long_list.js";
import { mayUndo, undoChange } from "../past/undo.js";

const SYMBOLS = { write: "edit", append: "plus", delete: "trash", expire: "clock" };

export class ChangesView {
  #page;
  #closed = new AbortController();
  #filter = element("input", {
    type: "search",
    "aria-label": "Only show changes with this in their name or client",
    placeholder: "Filter by name or person",
    autocomplete: "off",
    spellcheck: "false",
    oninput: () => this.show(),
  });
  #summary = element("p", { class: "summary", role: "status" });
  #list = new LongList({
    label: "Changes, newest first",
    makeRow: (change) => makeRow(this.#page, change),
    keyOf: ({ version }) => String(version),
  });

  constructor(page) {
    this.#page = page;
    this.element = element(
      "div",
      { class: "change-feed" },
      element("h1", { class: "unseen" }, "Changes"),
      element("div", { class: "search" }, icon("search"), this.#filter),
      this.#list.element,
      this.#summary,
    );
    const { signal } = this.#closed;
    for (const source of [page.history, page.cluster, page.servers]) {
      source.addEventListener("change", () => this.show(), { signal });
    }
    const timer = setInterval(() => this.#list.refresh(), 1000);
    signal.addEventListener("abort", () => clearInterval(timer));
  }

  close() {
    this.#closed.abort();
  }

  show() {
    const { changes, isReady, keepsHistory, skipped } = this.#page.history;
    const problem = isOutage(this.#page) ? "The cluster is unavailable." : this.#page.history.problem;
    const words = this.#filter.value.toLowerCase().split(/\s+/).filter(Boolean);
    const isWanted = ({ path, client }) => words.every((word) => `${path} ${client}`.toLowerCase().includes(word));
    const shown = words.length > 0 ? changes.filter(isWanted) : changes;
    this.#list.set(shown);
    if (problem) return setText(this.#summary, `The changes can't be listed: ${problem}`);
    if (!isReady) return setText(this.#summary, "Loading…");
    const none = keepsHistory
      ? "No changes to show yet. They appear here as they are made."
      : "This cluster keeps no history.";
    const others = skipped > 0 ? `. ${plural(skipped, "other")} came too fast to be shown` : "";
    setText(this.#summary, shown.length > 0 ? `${plural(shown.length, "change")}, newest first${others}` : none);
  }
}

function makeRow(page, change) {
  const { version, what, path, size: bytes, client, atMs } = change;
  const onclick = () => undoChange(page, change);
  const undo = element("button", { "aria-label": `Undo version ${version}`, onclick }, "Undo");
  const when = element("time", { title: exactTime(atMs) });
  const who = client ?? "Somebody";
  const row = element(
    "div",
    { role: "row", class: `row ${what}` },
    element(
      "div",
      { role: "gridcell", class: "first" },
      icon(SYMBOLS[what]),
      what === "expire" ? null : element("b", {}, who),
      ` ${WHAT[what]} `,
    ),
    element(
      "div",
      { role: "gridcell" },
      element(
        "a",
        { tabindex: "-1", class: "name", href: fileAddress(path, "history"), title: shownPath(path) },
        shownPath(path),
      ),
    ),
    element("div", { role: "gridcell", class: "size" }, what === "write" || what === "append" ? size(bytes) : ""),
    element("div", { role: "gridcell", class: "version" }, `version ${version}`),
    element("div", { role: "gridcell", class: "changed" }, when),
    element("div", { role: "gridcell", class: "action" }, undo),
  );
  const update = () => {
    setText(when, ago(atMs));
    undo.hidden = !mayUndo(page, change);
  };
  return { row, update };
}

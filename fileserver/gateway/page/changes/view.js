/** The view of the latest changes, as they are made. Those that pass its filter can be undone together. */

import { fileAddress } from "../addresses.js";
import { DeletedBuckets } from "../buckets/deleted.js";
import { WHAT } from "../file/versions.js";
import { shownPath } from "../files/paths.js";
import { isOutage } from "../health.js";
import { attempt } from "../parts/dialogs.js";
import { element, setText } from "../parts/elements.js";
import { ago, exactTime, plural, size } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { LongList } from "../parts/long_list.js";
import { mayUndo, undoChange, undoPeriod } from "../past/undo.js";
import { ChangeFilter } from "./filter.js";

const SYMBOLS = { write: "edit", append: "plus", delete: "trash", expire: "clock" };
const TYPING_PAUSE_MS = 300;

export class ChangesView {
  #page;
  #closed = new AbortController();
  #search = element("input", {
    type: "search",
    "aria-label": "Only show changes with this in their name or client",
    placeholder: "Search by name or person",
    autocomplete: "off",
    spellcheck: "false",
    oninput: () => this.show(),
  });
  #undo = element("button", { class: "main" }, icon("undo"), "Undo these changes");
  #filter = new ChangeFilter(this.#undo, { oninput: () => this.#filterChanged(), onsubmit: () => this.#undoAll() });
  /** The history of the filter's folder, newest first. The live feed is short, and skips changes during a burst. */
  #recorded = [];
  #loading = new AbortController();
  #isPreviewing = false;
  #deletedBuckets;
  #summary = element("p", { class: "summary", role: "status" });
  #list = new LongList({
    label: "Changes, newest first",
    makeRow: (change) => makeRow(this.#page, change, this.#deletedBuckets),
    keyOf: ({ version }) => String(version),
  });

  constructor(page) {
    this.#page = page;
    this.#deletedBuckets = new DeletedBuckets(page.buckets, () => this.#list.refresh());
    this.element = element(
      "div",
      { class: "change-feed" },
      element("h1", { class: "unseen" }, "Changes"),
      this.#filter.element,
      element("div", { class: "search" }, icon("search"), this.#search),
      this.#list.element,
      this.#summary,
    );
    const { signal } = this.#closed;
    for (const source of [page.history, page.cluster, page.servers, page.rights]) {
      source.addEventListener("change", () => this.show(), { signal });
    }
    const timer = setInterval(() => this.#list.refresh(), 1000);
    signal.addEventListener("abort", () => clearInterval(timer));
  }

  close() {
    this.#closed.abort();
    this.#loading.abort();
  }

  #filterChanged() {
    this.#loading.abort();
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    // The list then stays as it is. An undo reads the history again, and reports the error.
    const load = () => signal.aborted || this.#loadRecorded(signal).catch(() => {});
    if (this.#filter.isEmpty) this.#recorded = [];
    else setTimeout(load, TYPING_PAUSE_MS);
    this.show();
  }

  async #loadRecorded(signal) {
    const { folder } = this.#filter.value;
    if (!this.#page.history.keepsHistory) return;
    this.#recorded = await this.#page.files.changes(folder, { signal });
    this.show();
  }

  /** Return the changes that pass the filter, newest first. */
  #filtered() {
    const { changes } = this.#page.history;
    const recorded = new Set(this.#recorded.map(({ version }) => version));
    const all = [...changes.filter(({ version }) => !recorded.has(version)), ...this.#recorded];
    return this.#filter.select(all).sort((one, other) => other.version - one.version);
  }

  async #undoAll() {
    if (this.#isPreviewing) return;
    this.#isPreviewing = true;
    await attempt(async () => {
      if (this.#filter.isEmpty) throw new Error("First choose a user, a folder or a time.");
      if (this.#search.value.trim() !== "") throw new Error("An undo can't be limited by a search. Clear it first.");
      await this.#loadRecorded(this.#closed.signal);
      const oldest = this.#filtered().at(-1);
      // Versioning may know changes that the history has lost, so a time is enough.
      if (!oldest && this.#filter.value.fromMs === null) throw new Error("No change matches. To look further back, set From.");
      await undoPeriod(this.#page, this.#filter.period(oldest?.version), this.#filter.describe(oldest?.atMs));
    });
    this.#isPreviewing = false;
  }

  show() {
    const { changes, isReady, keepsHistory, skipped } = this.#page.history;
    const problem = isOutage(this.#page) ? "The cluster is unavailable." : this.#page.history.problem;
    const words = this.#search.value.toLowerCase().split(/\s+/).filter(Boolean);
    const isWanted = ({ path, client }) => words.every((word) => `${path} ${client}`.toLowerCase().includes(word));
    const shown = this.#filtered().filter(isWanted);
    this.#filter.suggestUsers(changes);
    this.#deletedBuckets.update(changes);
    this.#undo.hidden = !this.#page.rights.mayChangeIn(this.#filter.value.folder);
    this.#list.set(shown);
    if (problem) return setText(this.#summary, `The changes can't be listed: ${problem}`);
    if (!isReady) return setText(this.#summary, "Loading…");
    if (shown.length === 0 && !this.#filter.isEmpty) return setText(this.#summary, "No change in the history matches.");
    const none = keepsHistory
      ? "No changes to show yet. They appear here as they are made."
      : "This cluster keeps no history.";
    const others = skipped > 0 ? `. ${plural(skipped, "other")} came too fast to be shown` : "";
    setText(this.#summary, shown.length > 0 ? `${plural(shown.length, "change")}, newest first${others}` : none);
  }
}

function makeRow(page, change, deletedBuckets) {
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
    undo.hidden = !mayUndo(page, change) || deletedBuckets.had(path);
  };
  return { row, update };
}

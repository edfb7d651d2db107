/** The view of the latest changes, as they are made. Those that pass its filter can be undone together. */

import { fileAddress } from "../addresses.js";
import { DeletedBuckets } from "../buckets/deleted.js";
import { verbFor } from "../file/versions.js";
import { baseName, parentOf, shownPath } from "../files/paths.js";
import { nameParts } from "../files/rows.js";
import { isOutage } from "../health.js";
import { ask, attempt } from "../parts/dialogs.js";
import { element, setText } from "../parts/elements.js";
import { ago, dateWithSeconds, exactTime, plural, size } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { LongList } from "../parts/long_list.js";
import { mayUndo, undoChange, undoPeriod } from "../past/undo.js";
import { ChangeFilter } from "./filter.js";
import { ChangeList, withWholeRenames } from "./list.js";

const SYMBOLS = { write: "edit", append: "plus", delete: "trash", expire: "clock" };
const TYPING_PAUSE_MS = 300;
/** Without a filter, this many changes are shown. They are looked up among the cluster's latest versions. */
const LATEST_MAX = 1000;
const SEARCHED_VERSIONS = 20_000;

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
  /** The changes that pass the filter; null without one. */
  #filtered = null;
  /** The latest changes from the log. The live feed merges those of one file, and doesn't mark renames. */
  #latest = [];
  #loading = new AbortController();
  /** The last load, and whether it has yet to begin. */
  #load = Promise.resolve();
  #isLoadWaiting = false;
  #problem = null;
  #gaps = element("p", { class: "note warn", hidden: true });
  #isPreviewing = false;
  #deletedBuckets;
  #summary = element("p", { class: "summary", role: "status" });
  #list = new LongList({
    label: "Changes, newest first",
    makeRow: (change) => makeRow(this.#page, change, this.#deletedBuckets),
    keyOf: ({ version, isLive }) => `${version} ${isLive}`,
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
      this.#gaps,
      this.#list.element,
      this.#summary,
    );
    const { signal } = this.#closed;
    for (const source of [page.history, page.cluster, page.servers, page.rights]) {
      source.addEventListener("change", () => this.show(), { signal });
    }
    page.history.addEventListener("change", () => this.#loadSoon(), { signal });
    // The user may no longer read what is listed.
    page.rights.addEventListener("change", () => this.#filterChanged(), { signal });
    this.#loadSoon();
  }

  close() {
    this.#closed.abort();
    this.#loading.abort();
  }

  #filterChanged() {
    this.#loading.abort();
    this.#loading = new AbortController();
    this.#filtered = this.#filter.isEmpty ? null : new ChangeList(this.#page, this.#filter.periods());
    this.#latest = [];
    this.#problem = null;
    this.#load = new Promise((resolve) => setTimeout(resolve, TYPING_PAUSE_MS));
    this.#isLoadWaiting = false;
    this.#loadSoon();
    this.show();
  }

  /** Load what is new, after any load that is in progress. */
  #loadSoon() {
    if (this.#isLoadWaiting) return;
    this.#isLoadWaiting = true;
    const { signal } = this.#loading;
    this.#load = this.#load.then(async () => {
      if (signal.aborted) return;
      this.#isLoadWaiting = false;
      const load = this.#filtered?.update(signal) ?? this.#loadLatest(signal).catch(() => {});
      const problem = await load.then(() => null, ({ message }) => message);
      if (signal.aborted) return;
      this.#problem = problem;
      this.show();
    });
  }

  async #loadLatest(signal) {
    const { changes: feed, skipped } = this.#page.history;
    if (feed.length === 0) return;
    const known = this.#latest[0] ?? feed.find(({ isLive }) => !isLive);
    const reach = skipped > 0 ? LATEST_MAX : SEARCHED_VERSIONS;
    const from = Math.max(known ? known.version + 1 : feed.at(-1).version, feed[0].version - reach);
    if (from > feed[0].version) return;
    const news = await this.#page.files.changes("", { from, signal });
    if (!signal.aborted) this.#latest = [...news, ...this.#latest].slice(0, LATEST_MAX);
  }

  /** Return the latest changes, newest first. */
  #unfiltered() {
    const byVersion = new Map([...this.#page.history.changes, ...this.#latest].map((change) => [change.version, change]));
    return [...byVersion.values()].sort((one, other) => other.version - one.version).slice(0, LATEST_MAX);
  }

  async #undoAll() {
    if (this.#isPreviewing) return;
    this.#isPreviewing = true;
    await attempt(async () => {
      const list = this.#filtered;
      if (list === null) throw new Error("First choose a user, a folder or a time.");
      if (this.#search.value.trim() !== "") throw new Error("An undo can't be limited by a search. Clear it first.");
      if (list.changes.length === 0) await this.#load;
      if (list !== this.#filtered) return;
      if (this.#problem !== null) throw new Error(this.#problem);
      if (list.changes.length > 0) await undoPeriod(this.#page, list.listedPeriod(), list.describe());
      else await sayThatNothingMatches(list);
    });
    this.#isPreviewing = false;
  }

  show() {
    const { changes, isReady, keepsHistory, skipped } = this.#page.history;
    const list = this.#filtered;
    const problem = isOutage(this.#page) ? "The cluster is unavailable." : (this.#problem ?? this.#page.history.problem);
    const words = this.#search.value.toLowerCase().split(/\s+/).filter(Boolean);
    const isWanted = ({ path, client, rename }) =>
      words.every((word) => `${path} ${client} ${rename?.from ?? ""}`.toLowerCase().includes(word));
    const listed = list?.changes ?? this.#unfiltered();
    const shown = withWholeRenames(listed).filter(isWanted);
    this.#filter.suggestUsers(list?.changes.length > 0 ? list.changes : changes);
    this.#deletedBuckets.update(changes);
    this.#undo.hidden = !this.#page.rights.mayChangeIn(list?.period?.prefix ?? "");
    this.#list.set(shown);
    setText(this.#gaps, list?.describeGaps() ?? "");
    this.#gaps.hidden = this.#gaps.textContent === "";
    if (problem) return setText(this.#summary, `The changes can't be listed: ${problem}`);
    if (!isReady || list?.period === null) return setText(this.#summary, "Loading…");
    if (shown.length === 0 && list !== null) return setText(this.#summary, "No change matches.");
    const none = keepsHistory
      ? "No changes to show yet. They appear here as they are made."
      : "This cluster keeps no history. Fill in the filter to see the changes that are still known.";
    const others = skipped > 0 && list === null ? `. ${plural(skipped, "other")} came too fast to be shown` : "";
    const older = list === null ? ". Fill in the filter to look further back." : "";
    setText(this.#summary, shown.length > 0 ? `${plural(shown.length, "change")}, newest first${others}${older}` : none);
  }
}

function sayThatNothingMatches(list) {
  const text = `No change matches. ${list.describeGaps()}`;
  return ask({
    title: "Undo these changes?",
    content: [element("p", {}, text), element("p", { class: "note warn" }, "There is nothing that can be undone.")],
    buttons: [{ name: "close", text: "Close" }],
    canCancel: false,
  });
}

function makeRow(page, change, deletedBuckets) {
  const { version, what, path, size: bytes, client, date, atMs, rename } = change;
  const onclick = () => undoChange(page, change);
  const undo = element("button", { "aria-label": `Undo version ${version}`, onclick }, "Undo");
  // The filter takes these times, so none may come from the browser's clock.
  const when = date ? element("time", { datetime: date, title: exactTime(atMs) }, dateWithSeconds(atMs)) : ago(atMs);
  const who = client ?? "Somebody";
  // On a phone, each half can get a line of its own.
  const [first, second] = rename ? describeRename(rename) : [parentOf(path), baseName(path)].map(shownPath);
  const name = first + second;
  const half = (text) => element("span", { class: "half" }, nameParts(text));
  const row = element(
    "div",
    { role: "row", class: `row ${rename ? "rename" : what}` },
    element(
      "div",
      { role: "gridcell", class: "first" },
      icon(SYMBOLS[rename ? "write" : what]),
      what === "expire" ? null : element("b", {}, who),
      ` ${verbFor(change)} `,
    ),
    element(
      "div",
      { role: "gridcell" },
      element(
        "a",
        { tabindex: "-1", class: "name", href: fileAddress(path, "history"), title: name, "aria-label": name },
        rename ? half(first) : element("span", { class: "head in" }, first),
        half(second),
      ),
    ),
    element("div", { role: "gridcell", class: "size" }, what === "write" || what === "append" ? size(bytes) : ""),
    element("div", { role: "gridcell", class: "version" }, `version ${version}`),
    element("div", { role: "gridcell", class: "changed" }, when),
    element("div", { role: "gridcell", class: "action" }, undo),
  );
  const update = () => {
    undo.hidden = !mayUndo(page, change) || deletedBuckets.had(path);
  };
  return { row, update };
}

function describeRename({ from, to }) {
  return [`${from === null ? "a file elsewhere" : shownPath(from)} to `, to === null ? "somewhere else" : shownPath(to)];
}

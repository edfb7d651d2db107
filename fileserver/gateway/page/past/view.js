/** The history of a folder: its deleted files, or its state at an earlier time, and the way back to either. */

import { folderAddress, pastAddress, versionAddress } from "../addresses.js";
import { notifyBack } from "../file/expiry.js";
import { protectionBadges } from "../file/fate.js";
import { download } from "../files/downloads.js";
import { keyOf } from "../files/listing.js";
import { naturalOrder, parentOf, shownPath } from "../files/paths.js";
import { finalityWarning, netHint } from "../files/questions.js";
import { badgeList, showBadges } from "../parts/badges.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element, fill, setText } from "../parts/elements.js";
import { count, date, exactTime, plural, size } from "../parts/format.js";
import { icon, iconButton } from "../parts/icons.js";
import { LongList } from "../parts/long_list.js";
import { undoDeletionsOf } from "./deletions.js";
import { Unknown } from "./requests.js";
import { changeRule, describeRules, loadRules } from "./rule.js";
import { activeNet, describeNet, safetyOfRemoving } from "./safety.js";
import { withExpiryNotes } from "./expiry_notes.js";
import { askingBeforeLoss } from "./losses.js";
import { notifyUndone, undoAction } from "./undo.js";

const NAMED_MAX = 5;

const DISCARDS =
  "This discards everybody's later changes, and deletes newer files. " +
  "To take back only one mistake, use Undo under Changes, or in the file's history.";

const ONLY_VERSIONED = "Files that are deleted while versioning is on appear here.";
const ALSO_IN_NET = "Deleted files appear here for as long as versioning or the safety net keeps them.";

/** Name the files whose state isn't known. */
function describeUnknown({ files, prefixes }) {
  const others = prefixes.map((prefix) => `perhaps files in ${shownPath(prefix) || "any folder"}`);
  const all = [...files.map((path) => shownPath(path)), ...others];
  const more = all.length > NAMED_MAX ? ` and ${count(all.length - NAMED_MAX)} more` : "";
  return `Not known at that time: ${all.slice(0, NAMED_MAX).join(", ")}${more}.`;
}

export class PastView {
  #page;
  #folder = "";
  /** The version or date that the address asks for; empty for the deleted files. */
  #at = "";
  #loading = new AbortController();
  #title = element("h1", {});
  #back = element("a", { class: "button", "aria-label": "Back to the present" }, icon("back"));
  #rule = element("p", { class: "note" });
  /** The folder's rules, once they are loaded. */
  #rules = null;
  #net = element("p", { class: "hint net" });
  #closed = new AbortController();
  #tabs = element("nav", { class: "tabs", "aria-label": "Parts of the history" });
  #time = element("input", { id: "time", type: "datetime-local", step: "1", required: true });
  #timeForm = element(
    "form",
    // Until the new time is shown, the button would revert to another time than that in the field.
    { oninput: () => fill(this.#action), onsubmit: (event) => this.#timeChosen(event) },
    element("label", { for: "time" }, "Time"),
    this.#time,
    element("button", {}, "Show"),
  );
  #action = element("div", { class: "group" });
  #head = element("div", { class: "row head" });
  #empty = element("div", { class: "empty", hidden: true });
  #summary = element("p", { class: "summary", role: "status" });
  #list = new LongList({
    label: "Earlier files",
    makeRow: (entry) => this.#row(entry),
    keyOf: (entry) => `${this.#at} ${keyOf(entry)} ${entry.version}`,
  });

  constructor(page) {
    this.#page = page;
    this.element = element(
      "section",
      { class: "browser past", "aria-label": "The history of a folder" },
      element("header", {}, this.#back, this.#title),
      this.#rule,
      this.#net,
      this.#tabs,
      element("div", { class: "tools" }, this.#timeForm, this.#action),
      this.#head,
      this.#list.element,
      this.#empty,
      this.#summary,
    );
    page.cluster.addEventListener("change", () => this.#showNet(), { signal: this.#closed.signal });
  }

  close() {
    this.#closed.abort();
    this.#loading.abort();
  }

  show({ path, tab }) {
    [this.#folder, this.#at] = [path, tab];
    this.#back.href = folderAddress(path);
    setText(this.#title, `History of ${shownPath(path) || "all files"}`);
    const link = (at, text) =>
      element("a", { href: pastAddress(path, at), "aria-current": !at === !tab ? "page" : null }, text);
    fill(this.#tabs, link("", "Deleted files"), link(tab || new Date().toISOString(), "At an earlier time"));
    const columns = { name: "Name", size: "Size", changed: tab ? "Modified" : "Deleted" };
    fill(
      this.#head,
      Object.entries(columns).map(([kind, text]) => element("div", { class: kind }, text)),
    );
    this.#timeForm.hidden = !tab;
    this.#rule.hidden = true; // It may be that of another folder.
    this.#rules = null;
    this.#showNet();
    this.#list.reset();
    this.#load();
  }

  async #load() {
    this.#loading.abort();
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    this.#list.set([]);
    fill(this.#action);
    setText(this.#summary, "Loading…");
    let rules = null;
    try {
      rules = await loadRules(this.#page, this.#folder, signal);
      await this.#page.rights.ready;
      signal.throwIfAborted();
      this.#showRules(rules);
      await (this.#at ? this.#showState(signal) : this.#showDeleted(signal));
    } catch (error) {
      if (signal.aborted) return;
      if (error instanceof Unknown) this.#showUnknown(error.since, rules.rule);
      else this.#showEntries([], "The files can't be listed", error.message);
      setText(this.#summary, "");
    }
  }

  /** Run something for the user, and then show what has become of the folder. */
  async #act(run) {
    await attempt(run);
    if (this.element.isConnected) await this.#load();
  }

  #showRules(rules) {
    const onclick = () => this.#act(() => changeRule(this.#page, this.#folder, rules));
    const text = rules.rule?.prefix === this.#folder ? "Change versioning" : "Set versioning";
    this.#rule.hidden = !this.#page.rights.mayReadIn(this.#folder); // The server omits the rules of forbidden folders.
    fill(this.#rule, element("span", {}, describeRules(rules, this.#folder)), rules.isAdmin && element("button", { onclick }, text));
    this.#rules = rules;
    this.#showNet();
  }

  /** Describe the safety net, if the user can get files back from it that versioning doesn't keep. */
  #showNet() {
    const net = activeNet(this.#page.cluster);
    const rules = this.#rules;
    this.#net.hidden = net === null || rules === null || rules.keepAll || !this.#page.rights.mayChangeIn(this.#folder);
    if (this.#net.hidden) return;
    setText(this.#net, rules.rule?.left_out ? "This folder is left out of the safety net." : describeNet(net));
  }

  async #showDeleted(signal) {
    const entries = [];
    for await (const some of this.#page.kept.deleted(this.#folder, { signal })) {
      entries.push(...some);
      setText(this.#summary, `Loading: ${count(entries.length)} so far…`);
    }
    entries.sort((one, other) => other.atMs - one.atMs || naturalOrder(one, other));
    this.#showEntries(entries, "No deleted files", this.#net.hidden ? ONLY_VERSIONED : ALSO_IN_NET);
    setText(this.#summary, plural(entries.length, "deleted file"));
    const own = entries.filter(({ path }) => this.#page.rights.mayChange(path));
    if (own.length > 0) this.#offer("Undo all deletions", () => this.#undoAll(own));
  }

  async #undoAll(entries) {
    const pressed = await ask({
      title: `Undo the deletion of ${plural(entries.length, "file")}?`,
      content: [
        element("p", {}, "Files that exist again stay as they are."),
        element("p", { class: "hint" }, "Files that have expired don't come back, but you can undo their deletions one by one."),
      ],
      buttons: [{ name: "undo", text: "Undo", kind: "main" }],
    });
    if (!pressed) return;
    await undoDeletionsOf(this.#page, this.#folder, entries);
  }

  /** Bring back one kept version, as the file's history does. That also works for a file that has expired. */
  async #undelete({ path, version }) {
    const { kept } = this.#page;
    if (await kept.isLock(path, version)) throw new Error("The deletion of a lock can't be undone.");
    const reverted = await kept.revert(path, version, null);
    if (reverted === null) throw new Error("The content of this version is no longer kept.");
    notifyBack(this.#page, path, `Undid the deletion of ${shownPath(path)}`, reverted);
  }

  async #showState(signal) {
    const [folder, entries] = [this.#folder, []];
    const askedMs = /^\d+$/.test(this.#at) ? null : Date.parse(this.#at);
    this.#showTime(askedMs);
    let [instant, unknown] = [null, null];
    for await (const part of this.#page.kept.state(folder, this.#at, signal)) {
      entries.push(...part.entries);
      ({ instant, unknown } = part);
      setText(this.#summary, `Loading: ${count(entries.length)} so far…`);
    }
    this.#showTime(askedMs ?? instant.atMs);
    this.#showEntries(entries.sort(naturalOrder), "This folder was empty", "Choose another time.");
    const when = `version ${instant.version}${instant.atMs ? ` (${exactTime(instant.atMs)})` : ""}`;
    const note = unknown ? `. ${describeUnknown(unknown)}` : "";
    setText(this.#summary, `${plural(entries.length, "item")} at ${when}${note}`);
    if (!this.#page.rights.mayChange(folder)) return;
    this.#offer("Revert the folder to this", () => this.#revert(folder, instant.version, when, unknown));
  }

  #showUnknown(since, rule) {
    const from = since.atMs ? exactTime(since.atMs) : `version ${since.version}`;
    const href = pastAddress(this.#folder, since.version);
    this.#showEntries(
      [],
      "That state isn't known",
      rule ? `This folder is completely known from ${from} on.` : "Earlier states are only known while versioning is on.",
      rule && element("a", { class: "button", href }, "Show the earliest state"),
    );
  }

  async #revert(folder, version, when, unknown) {
    const { kept } = this.#page;
    const hint = await this.#describeSafety(folder);
    const pressed = await ask({
      title: `Revert ${shownPath(folder) || "all files"}?`,
      content: [
        element("p", {}, `All files, also in subfolders, become what they were at ${when}.`),
        element("p", {}, DISCARDS),
        ...(unknown ? [element("p", {}, `${describeUnknown(unknown)} These files stay as they are.`)] : []),
        hint,
      ],
      buttons: [{ name: "revert", text: "Revert", kind: "danger" }],
    });
    if (!pressed) return;
    const result = await askingBeforeLoss((allowsLoss) => kept.revertFolder(folder, version, Boolean(unknown), allowsLoss));
    if (result === undefined) return;
    const { changed, inverses } = result;
    const action = undoAction(this.#page, inverses, (total) => notifyUndone("The revert is undone", total));
    const unchanged = result.blocked > 0 || unknown ? "Nothing was changed" : "The folder is like that already";
    if (changed === 0) notify(withExpiryNotes(unchanged, result));
    else notify(withExpiryNotes(`Reverted ${plural(changed, "file")}`, result), { action });
    location.hash = folderAddress(folder);
  }

  /** Say what keeps the files that a revert replaces. Which ones those are isn't known yet, so all count. */
  async #describeSafety(folder) {
    const { keepAll, hasInner } = await loadRules(this.#page, folder);
    if (keepAll) return element("p", { class: "hint" }, "Versioning keeps what is replaced, so you can undo this.");
    const safety = await safetyOfRemoving(this.#page, await this.#page.files.list(folder, { isRecursive: true }));
    if (safety.final.length === 0) return netHint("what is replaced", safety);
    return finalityWarning(hasInner ? "parts of this folder" : "this folder");
  }

  #offer(text, run) {
    if (!this.#page.rights.mayChangeIn(this.#folder)) return;
    fill(this.#action, element("button", { class: "main", onclick: () => this.#act(run) }, icon("history"), text));
  }

  /** Show the entries, or if there are none, a title and an explanation. */
  #showEntries(entries, title, text, link = null) {
    const isEmpty = entries.length === 0;
    [this.#empty.hidden, this.#head.hidden, this.#list.element.hidden] = [!isEmpty, isEmpty, isEmpty];
    fill(this.#empty, isEmpty && [element("h2", {}, title), element("p", {}, text), link]);
    this.#list.set(entries);
  }

  /** The field has the local time, without a zone. */
  #showTime(atMs) {
    if (atMs) this.#time.valueAsNumber = Math.floor(atMs / 1000) * 1000 - new Date(atMs).getTimezoneOffset() * 60_000;
  }

  #timeChosen(event) {
    event.preventDefault();
    // Dates are shown to the second, so a change with the chosen date has to be included.
    const at = new Date(Date.parse(this.#time.value) + 999).toISOString();
    if (at === this.#at) this.#load();
    else location.hash = pastAddress(this.#folder, at);
  }

  #row(entry) {
    const { path, isFolder, atMs } = entry;
    const name = shownPath(path.slice(this.#at ? parentOf(path).length : this.#folder.length)) || "(no name)";
    const href = isFolder ? pastAddress(path, this.#at) : versionAddress(path, entry.version);
    const cell = (kind, ...content) => element("div", { role: "gridcell", class: kind }, content);
    const link = element("a", { tabindex: "-1", class: "name", href, title: shownPath(path) }, name);
    const button = this.#at
      ? iconButton("download", `Download ${name}`, () => download(this.#page, [entry], { isExact: true }))
      : iconButton("undo", `Undo the deletion of ${name}`, () => this.#act(() => this.#undelete(entry)));
    // The list would take Enter for opening its active row.
    button.addEventListener("keydown", (event) => event.key === "Enter" && event.stopPropagation());
    const row = element(
      "div",
      { role: "row", class: isFolder ? "row folder" : "row" },
      cell("first", icon(isFolder ? "folder" : "file"), link, showBadges(badgeList(), protectionBadges(entry.fate))),
      cell("size", !isFolder && size(entry.size)),
      cell("changed", atMs && element("span", { title: exactTime(atMs) }, date(atMs))),
      cell("action", !isFolder && (Boolean(this.#at) || this.#page.rights.mayChange(path)) && button),
    );
    return { row, update: () => {} };
  }
}

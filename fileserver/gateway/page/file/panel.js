/** One file: what is known about it, and a part for its content, its versions, or for editing it. */

import { fileAddress } from "../addresses.js";
import { deleteFile } from "../files/actions.js";
import { download } from "../files/downloads.js";
import { move, rename } from "../files/moves.js";
import { folderOf, shownPath } from "../files/paths.js";
import { badgeList, showBadges } from "../parts/badges.js";
import { element, fill, setText } from "../parts/elements.js";
import { date, exactTime, size } from "../parts/format.js";
import { icon, labelledButton } from "../parts/icons.js";
import { Content } from "./content.js";
import { Details } from "./details.js";
import { Editor } from "./editor.js";
import { expiryButton } from "./expiry.js";
import { lifecycleBadges, protectionBadges } from "./fate.js";
import { textOf } from "./kinds.js";
import { share } from "./sharing.js";
import { Versions } from "./versions.js";

/** Only this much of a file is read at first. */
const PREVIEW_BYTES = 512 * 1024;
const EDITABLE_BYTES_MAX = 4 << 20;
/** Rules and legal holds change without a new version, so the history doesn't report them. */
const CHECK_FATE_MS = 10_000;

export class FilePanel {
  #page;
  #onclose;
  #tab = "";
  /** The version that the address names, until the history has been told. */
  #wantedVersion = null;
  /** What was read: `{version, size, modifiedMs, expiresAtMs, type, bytes}`; null if there is no such file. */
  #file = undefined;
  /** The part that is shown. Each has `element`, `show(file)` and `close()`. */
  #part = null;
  #hasExisted = false;
  #closed = new AbortController();
  #reading = new AbortController();
  #lastRead = null;
  #facts = element("span", {});
  /** The file's entry in a listing, which has its fate; null until it is known. */
  #entry = null;
  #entryAskedAtMs = 0;
  #badges = badgeList();
  #expiry;
  #details;
  #tabs = element("nav", { class: "tabs", "aria-label": "Parts of the file" });
  #actions = element("div", { class: "actions" });
  /** What the tabs and the actions were last built for. */
  #actionsKey = null;
  #body = element("div", { class: "body" });

  /** @param {() => void} onclose called when the user closes the file */
  constructor(page, path, onclose) {
    this.#page = page;
    this.path = path;
    this.#onclose = onclose;
    this.#expiry = expiryButton(page, path);
    this.#details = new Details(page, path, this.#closed.signal);
    const folder = folderOf(path);
    this.element = element(
      "article",
      { class: "file", tabindex: "-1" },
      element(
        "header",
        {},
        element(
          "button",
          { class: "plain close", "data-key": "escape", "aria-label": "Close the file", onclick: onclose },
          icon("back"),
        ),
        element("h1", {}, element("span", { class: "in" }, shownPath(folder)), shownPath(path.slice(folder.length))),
        this.#actions,
      ),
      element("p", { class: "facts" }, this.#facts, this.#expiry.button, this.#badges),
      this.#tabs,
      this.#body,
      this.#details.element,
    );
    const { signal } = this.#closed;
    page.history.addEventListener("change", (event) => this.#changed(event.detail), { signal });
    page.rights.addEventListener("change", () => this.#file !== undefined && this.#show(), { signal });
    const timer = setInterval(() => this.#tick(), 1000);
    signal.addEventListener("abort", () => clearInterval(timer));
  }

  close() {
    this.#closed.abort();
    this.#reading.abort();
    this.#part?.close();
  }

  /** Show the content, or with "edit" the editor, or with "history" the versions. "history=7" chooses version 7. */
  showTab(address) {
    const [tab, version] = address.split("=");
    this.#tab = tab;
    this.#wantedVersion = Number(version) || null;
    if (this.#file === undefined) this.#read();
    else this.#show();
  }

  #changed(changes) {
    if (changes === null || changes.some(({ path }) => path === this.path)) this.#check();
  }

  #tick() {
    this.#showFacts();
    // The time of a lock, for example, is extended without a change in the history.
    if (!document.hidden && this.#file?.expiresAtMs && this.#file.expiresAtMs < Date.now()) this.#check();
    else if (!document.hidden && performance.now() - this.#entryAskedAtMs > CHECK_FATE_MS) this.#loadFate();
  }

  async #loadFate() {
    if (!this.#file) return;
    this.#entryAskedAtMs = Infinity;
    this.#entry = await this.#page.files.info(this.path).catch(() => this.#entry);
    this.#entryAskedAtMs = performance.now();
    this.#showFacts();
  }

  /** Read the file again if it has changed. */
  async #check() {
    await this.#lastRead;
    const present = await this.#page.files.info(this.path).catch(() => undefined);
    if (this.#closed.signal.aborted || this.#file === undefined) return;
    if (present === undefined || present?.version !== this.#file?.version) return this.#read();
    if (present !== null) this.#file.expiresAtMs = present.expiresAtMs;
    this.#showFacts();
  }

  #read() {
    this.#lastRead = this.#load();
  }

  async #load() {
    this.#reading.abort();
    this.#reading = new AbortController();
    const { signal } = this.#reading;
    try {
      const bytesMax = this.#tab === "edit" ? null : PREVIEW_BYTES;
      const file = await this.#page.files.read(this.path, { bytesMax, signal });
      await this.#page.rights.ready;
      signal.throwIfAborted();
      this.#file = file;
      this.#hasExisted ||= file !== null;
      this.#facts.hidden = false;
    } catch (error) {
      // An open editor stays usable. Its next save notices any change that this read has missed.
      if (signal.aborted || (this.#tab === "edit" && this.#part instanceof Editor)) return;
      this.#part?.close();
      this.#part = null;
      this.#facts.hidden = true;
      const again = element("button", { onclick: () => this.#read() }, "Try again");
      fill(this.#body, element("p", { class: "note warn" }, error.message, again));
      return;
    }
    this.#show();
    this.#loadFate();
  }

  #show() {
    // Saving a preview would cut off the rest of the file.
    if (this.#tab === "edit" && this.#file !== null && this.#file.bytes.length < this.#file.size) return this.#read();
    // The versions of a file that is gone can be restored.
    const isHistory = this.#tab === "history" || this.#file === null;
    const mayEdit = this.#part instanceof Editor || this.#page.rights.mayChange(this.path);
    let Part = isHistory ? Versions : Content;
    if (this.#tab === "edit" && mayEdit) Part = Editor;
    const focused = document.activeElement;
    if (!(this.#part instanceof Part)) {
      this.#part?.close();
      this.#part = new Part(this.#page, this.path, {
        onclose: () => this.#leaveEditor(),
        onsave: (version, bytes) => this.#saved(version, bytes),
      });
      fill(this.#body, this.#part.element);
    }
    if (Part === Versions && this.#wantedVersion !== null) this.#part.want(this.#wantedVersion);
    this.#wantedVersion = null;
    this.#part.show(this.#file);
    this.#details.show(Part === Content ? this.#file : null);
    this.#showFacts();
    this.#showActions();
    if (!focused.isConnected && document.activeElement === document.body) this.#refocus(focused);
  }

  /** Focus the control that has replaced a removed one, or else the panel. */
  #refocus(removed) {
    const labelOf = (control) => control.getAttribute("aria-label") ?? control.textContent;
    const controls = [...this.#actions.children, ...this.#tabs.children];
    const successor = controls.find((control) => labelOf(control) === labelOf(removed));
    (successor ?? this.element).focus();
  }

  /** Take in what the editor has saved. Reading again aborts any earlier read, which could return the old text. */
  #saved(version, bytes) {
    if (this.#closed.signal.aborted) return;
    this.#file = { expiresAtMs: null, ...this.#file, version, bytes, size: bytes.length };
    this.#read();
  }

  #leaveEditor() {
    if (this.#file === null) return this.#onclose();
    location.replace(fileAddress(this.path));
  }

  #showFacts() {
    const file = this.#file;
    const fate = file && this.#entry?.version === file.version ? this.#entry.fate : null;
    showBadges(this.#badges, [...protectionBadges(fate), ...lifecycleBadges(fate)]);
    const mayChange = this.#page.rights.mayChange(this.path);
    // Visitors of a public bucket aren't told about its lifecycle rules, so "Never expires" could be wrong for them.
    this.#expiry.button.hidden = !file || (!file.expiresAtMs && (fate === null || !mayChange));
    this.#expiry.button.disabled = !mayChange;
    if (!file) {
      const isNew = this.#part instanceof Editor && !this.#hasExisted;
      const missing = isNew ? "A new file: save it to create it." : "There is no such file at present.";
      setText(this.#facts, file === null ? missing : "Loading…");
      return;
    }
    const { client } = this.#page.history.change(file.version) ?? {};
    const facts = [size(file.size), file.modifiedMs && date(file.modifiedMs), `version ${file.version}`];
    setText(this.#facts, `${facts.filter(Boolean).join(" · ")}${client ? ` by ${client}` : ""}`);
    this.#facts.title = file.modifiedMs ? exactTime(file.modifiedMs) : "";
    this.#expiry.update(file.expiresAtMs, fate);
  }

  #showActions() {
    const file = this.#file;
    const isText = file && textOf(file.bytes, file.bytes.length === file.size) !== null;
    const mayChange = this.#page.rights.mayChange(this.path);
    const mayShare = !this.#page.rights.needsKey;
    const mayMove = this.#page.rights.mayMove(this.path);
    const mayRename = this.#page.rights.mayRename(this.path);
    // Replacing a button while the mouse is down on it would swallow the click.
    const key = JSON.stringify([this.#tab, file?.version, isText, mayChange, mayMove, mayRename, mayShare]);
    if (key === this.#actionsKey) return;
    this.#actionsKey = key;
    const tabs = [
      ["", "Content"],
      ["history", "History"],
    ];
    const isCurrent = (tab) => ((tab === "history") === (this.#tab === "history") ? "page" : null);
    fill(
      this.#tabs,
      tabs.map(([tab, text]) =>
        element("a", { href: fileAddress(this.path, tab), "aria-current": isCurrent(tab) }, text),
      ),
    );
    const canEdit = this.#tab !== "edit" && (file === null || (isText && file.size <= EDITABLE_BYTES_MAX));
    const [page, entry] = [this.#page, { path: this.path, isFolder: false, version: file?.version, size: file?.size }];
    fill(
      this.#actions,
      mayChange &&
        canEdit &&
        element(
          "a",
          { class: "button main", href: fileAddress(this.path, "edit"), "data-key": "e" },
          icon("edit"),
          element("span", {}, file ? "Edit" : "Write it"),
        ),
      file && [
        labelledButton("download", "Download", () => download(page, [entry])),
        mayShare && labelledButton("link", "Share", () => share(page, this.path)),
        mayRename && labelledButton("rename", "Rename", () => rename(page, entry), { "data-key": "f2" }),
        mayMove && labelledButton("move", "Move", () => move(page, [entry], folderOf(this.path)), { "data-key": "m" }),
        mayChange && labelledButton("trash", "Delete", () => deleteFile(page, entry)),
      ],
    );
  }
}

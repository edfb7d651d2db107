/** The view of all files: folders on the left, and the open file next to them if there is room. */

import { folderAddress, folderOf } from "../addresses.js";
import { FilePanel } from "../file/panel.js";
import { element, fill, setText } from "../parts/elements.js";
import { plural, shownName } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { LongList } from "../parts/long_list.js";
import { createFile, deleteFile } from "./actions.js";
import { deleteFolder, restoreDeleted } from "./bulk.js";
import { keyOf, makeRow } from "./rows.js";

const COLUMNS = { name: "Name", size: "Size", expiry: "Expires in", changed: "Changed" };
const ORDERS = {
  size: (one, other) => (other.size ?? 0) - (one.size ?? 0),
  expiry: (one, other) => (one.expiresAtMs ?? Infinity) - (other.expiresAtMs ?? Infinity) || 0,
  changed: (one, other) => other.version - one.version,
};

export class FilesView {
  #page;
  #folder = "";
  #open = null;
  #panel = null;
  #order = "name";
  #closed = new AbortController();
  #search = element("input", {
    id: "search",
    type: "search",
    "aria-label": "Search all files",
    autocomplete: "off",
    spellcheck: "false",
    oninput: () => this.#searched(),
    onkeydown: (event) => this.#searchKey(event),
  });
  #path = element("nav", { class: "path", "aria-label": "Folder" });
  #summary = element("p", { class: "summary", role: "status" });
  #empty = element("div", { class: "empty", hidden: true });
  #head = element("div", { class: "row head" });
  #removeFolder = element(
    "button",
    {
      "aria-label": "Delete this folder",
      title: "Delete this folder",
      onclick: () => deleteFolder(this.#page, this.#folder),
    },
    icon("trash"),
  );
  #restoreDeleted = element(
    "button",
    {
      "aria-label": "Restore deleted files",
      title: "Restore deleted files",
      onclick: () => restoreDeleted(this.#page, this.#folder),
    },
    icon("history"),
  );
  #detail = element("section", { class: "detail", "aria-label": "File", hidden: true });

  constructor(page) {
    this.#page = page;
    const { signal } = this.#closed;
    this.list = new LongList({
      label: "Files",
      makeRow: (item) =>
        makeRow(
          item,
          () => this.#shown(),
          (version) => page.history.change(version),
        ),
      keyOf,
      onkey: (item, event) => this.#key(item, event),
    });
    this.element = element(
      "div",
      { class: "files" },
      element(
        "section",
        { class: "browser", "aria-label": "All files" },
        element("h1", { class: "unseen" }, "Files"),
        element("div", { class: "search" }, icon("search"), this.#search),
        element(
          "div",
          { class: "tools" },
          this.#path,
          this.#restoreDeleted,
          this.#removeFolder,
          element(
            "button",
            { "data-key": "u", onclick: () => page.uploads.choose(this.#folder) },
            icon("upload"),
            "Upload",
          ),
          element(
            "button",
            { class: "main", "data-key": "n", onclick: () => createFile(page, this.#folder) },
            icon("plus"),
            "New file",
          ),
        ),
        this.#head,
        this.list.element,
        this.#empty,
        this.#summary,
      ),
      this.#detail,
    );
    page.uploads.acceptDrops(this.element, () => this.#folder, signal);
    page.history.addEventListener("change", (event) => this.#changed(event.detail), { signal });
    const timer = setInterval(() => this.list.refresh(), 1000);
    signal.addEventListener("abort", () => clearInterval(timer));
    this.#showHead();
  }

  close() {
    this.#closed.abort();
    this.#panel?.close();
  }

  /** Show a folder, or a file and the folder that it is in. */
  show({ kind, name, tab }) {
    const isFile = kind === "file" && name !== "";
    const folder = isFile ? folderOf(name) : name;
    const isOther = folder !== this.#folder;
    const before = this.#open ?? this.#folder;
    this.#folder = folder;
    this.#open = isFile ? name : null;
    if (!isFile && isOther) this.#search.value = "";
    if (isOther && !this.#isSearching()) this.list.reset();
    this.#showFile(tab);
    this.#update();
    if (isFile) this.list.activate(`file ${name}`);
    else {
      // Coming back from a file or a folder, the keyboard goes on from there.
      this.list.activate(before.endsWith("/") ? `folder ${before}` : `file ${before}`);
      if (document.activeElement === document.body) this.list.element.focus();
    }
  }

  #showFile(tab) {
    this.element.classList.toggle("with-detail", this.#open !== null);
    this.#detail.hidden = this.#open === null;
    if (this.#panel?.name !== this.#open) {
      this.#panel?.close();
      this.#panel = this.#open === null ? null : new FilePanel(this.#page, this.#open, () => this.#closeFile());
      fill(this.#detail, this.#panel?.element);
    }
    this.#panel?.showTab(tab);
  }

  #closeFile() {
    location.hash = folderAddress(this.#folder);
    this.list.element.focus();
  }

  #shown() {
    return { folder: this.#folder, words: this.#words(), open: this.#open };
  }

  #words() {
    return this.#search.value.toLowerCase().split(/\s+/).filter(Boolean);
  }

  #isSearching() {
    return this.#words().length > 0;
  }

  #searched() {
    this.list.reset();
    this.#update();
  }

  #searchKey(event) {
    if (event.key === "ArrowDown" || event.key === "Enter") {
      this.list.element.focus();
      if (event.key === "Enter") this.list.element.querySelector("[data-active] a")?.click();
    } else if (event.key === "Escape" && this.#search.value !== "") {
      this.#search.value = "";
      this.#searched();
    } else return;
    event.preventDefault();
  }

  #key(item, event) {
    if (event.key === "Backspace" && this.#folder !== "" && !this.#isSearching()) {
      location.hash = folderAddress(folderOf(this.#folder));
    } else if (event.key === "Delete" && item !== undefined) {
      if (item.folder === undefined) deleteFile(this.#page, item.name, item.version);
      else deleteFolder(this.#page, item.folder);
    } else return;
    event.preventDefault();
  }

  #changed(names) {
    this.#update();
    if (names === null || names.has(this.#open)) this.#panel?.changed();
  }

  #update() {
    const { names, isComplete, problem } = this.#page.history;
    const isSearching = this.#isSearching();
    let items = isSearching ? names.search(this.#search.value) : names.inFolder(this.#folder);
    if (this.#order !== "name") items = items.toSorted(ORDERS[this.#order]);
    this.list.set(items);
    this.#search.placeholder = names.count ? `Search ${plural(names.count, "file")}` : "Search";
    const shown = isSearching ? `${plural(items.length, "file")} found` : plural(items.length, "entry", "entries");
    const progress = problem
      ? `The files can't be listed: ${problem}`
      : `Loading names: ${plural(names.count, "file")} so far…`;
    setText(this.#summary, isComplete ? shown : progress);
    this.#removeFolder.hidden = this.#folder === "" || isSearching || items.length === 0;
    const canRestore = this.#page.history.keepsHistory && !isSearching;
    this.#restoreDeleted.hidden = !canRestore || (items.length === 0 && this.#folder !== "");
    this.#showPath(isSearching);
    this.#showEmpty(items.length === 0 && isComplete, isSearching);
  }

  #showPath(isSearching) {
    const parts = [element("a", { href: folderAddress("") }, "All files")];
    let folder = "";
    for (const part of this.#folder.split("/").slice(0, -1)) {
      folder += `${part}/`;
      parts.push("/", element("a", { href: folderAddress(folder) }, shownName(part) || "(no name)"));
    }
    parts.at(-1).setAttribute("aria-current", "page");
    const text = parts.map((part) => part.textContent ?? part).join("") + isSearching;
    if (this.#path.dataset.shown === text) return;
    this.#path.dataset.shown = text;
    fill(this.#path, isSearching ? element("span", {}, "Search in all folders") : parts);
  }

  #showEmpty(isEmpty, isSearching) {
    this.#empty.hidden = !isEmpty;
    this.list.element.hidden = isEmpty;
    this.#head.hidden = isEmpty;
    const kind = isSearching ? "search" : `folder ${this.#folder}`;
    if (!isEmpty || this.#empty.dataset.shown === kind) return; // A button that is replaced can't be pressed.
    this.#empty.dataset.shown = kind;
    if (isSearching) {
      fill(
        this.#empty,
        element("h2", {}, "Nothing found"),
        element("p", {}, "Every word must occur in the full name."),
      );
    } else if (this.#folder !== "") {
      fill(
        this.#empty,
        element("h2", {}, "This folder is empty"),
        element("p", {}, "It disappears unless you add a file."),
        this.#page.history.keepsHistory &&
          element("button", { onclick: () => restoreDeleted(this.#page, this.#folder) }, "Restore deleted files"),
      );
    } else {
      fill(
        this.#empty,
        element("h2", {}, "No files yet"),
        element("p", {}, "Drop some here, or write one in a terminal:"),
        element("pre", {}, "echo hello | bin/fs write greeting"),
      );
    }
  }

  #showHead() {
    fill(
      this.#head,
      Object.entries(COLUMNS).map(([order, text]) =>
        element(
          "button",
          { class: `plain ${order}`, "aria-pressed": String(this.#order === order), onclick: () => this.#sort(order) },
          text,
        ),
      ),
    );
  }

  #sort(order) {
    this.#order = order;
    this.#showHead();
    this.list.reset();
    this.#update();
  }
}

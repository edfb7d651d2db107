/** The view of the buckets and their files: a list on the left, and the open file next to them if there is room. */

import { folderAddress } from "../addresses.js";
import { BucketBar } from "../buckets/bar.js";
import { firstSteps } from "../buckets/creation.js";
import { deleteBucket } from "../buckets/deletion.js";
import { isBucket } from "../buckets/requests.js";
import { disappearsAtMs } from "../file/fate.js";
import { FilePanel } from "../file/panel.js";
import { isOutage } from "../health.js";
import { attempt } from "../parts/dialogs.js";
import { element, fill, setText } from "../parts/elements.js";
import { count, plural, size } from "../parts/format.js";
import { icon, iconButton, labelledButton } from "../parts/icons.js";
import { keyName } from "../parts/keys.js";
import { LongList } from "../parts/long_list.js";
import { activeNet } from "../past/safety.js";
import { deleteFile } from "./actions.js";
import { deleteEntries } from "./bulk.js";
import { download } from "./downloads.js";
import { Listing, keyOf } from "./listing.js";
import { move, rename } from "./moves.js";
import { asFolder, folderOf, naturalOrder, parentOf, shownPath } from "./paths.js";
import { makeRow } from "./rows.js";
import { Selection } from "./selection.js";
import { FolderSizes } from "./sizes.js";
import { Toolbar } from "./toolbar.js";

const COLUMNS = { name: "Name", size: "Size", expiry: "Expires in", changed: "Modified" };
/** How files are compared. Equal ones stay in the order of their names. */
const ORDERS = {
  size: (one, other) => other.size - one.size,
  expiry: (one, other) => disappearsAtMs(one) - disappearsAtMs(other) || 0,
  changed: (one, other) => other.modifiedMs - one.modifiedMs || other.version - one.version,
};

export class FilesView {
  #page;
  #folder = "";
  #open = null;
  #panel = null;
  /** The entries of the folder, and all files while the user is searching. */
  #listing = null;
  #everything = null;
  #sizes = null;
  #bucketBar;
  #toolbar;
  /** How many folders the top level had when it was last shown. */
  #topFolders = 0;
  /** The row where the keyboard goes on once it has been loaded. */
  #wantedKey = null;
  #selection = new Selection(() => this.#showSelection());
  #order = "name";
  #isReversed = false;
  #isOutage = false;
  #hasNet = false;
  #hasOnlyBuckets = false;
  #closed = new AbortController();
  #search = element("input", {
    id: "search",
    type: "search",
    "aria-label": "Search all files",
    placeholder: "Search all files",
    autocomplete: "off",
    spellcheck: "false",
    oninput: () => this.#searched(),
    onkeydown: (event) => this.#searchKey(event),
  });
  #path = element("nav", { class: "path", "aria-label": "Folder" });
  #summary = element("p", { class: "summary", role: "status" });
  #empty = element("div", { class: "empty", hidden: true });
  #selectAll = element("input", {
    type: "checkbox",
    "aria-label": "Select all",
    onclick: () => this.#selection.setAll(!this.#selection.isAll),
  });
  #columns = Object.entries(COLUMNS).map(([order, text]) =>
    element("button", { class: `plain ${order}`, value: order, onclick: () => this.#sort(order) }, text),
  );
  #head = element(
    "div",
    { class: "row head" },
    element("div", { class: "select" }, element("label", {}, this.#selectAll)),
    this.#columns,
  );
  #selected = element("strong", {});
  #renameSelected = labelledButton("rename", "Rename", () => this.#act("rename"), { "data-key": "f2" });
  #moveSelected = labelledButton("move", "Move", () => this.#act("move"), { "data-key": "m" });
  #deleteSelected = labelledButton("trash", "Delete", () => this.#act("remove"), { "data-key": "delete" });
  #selectionTools = element(
    "div",
    { class: "group selection", role: "group", "aria-label": "Selection", hidden: true },
    iconButton("close", "Clear the selection", () => this.#deselect(), { class: "square plain", "data-key": "escape" }),
    this.#selected,
    this.#renameSelected,
    this.#moveSelected,
    labelledButton("download", "Download", () => this.#act("download")),
    this.#deleteSelected,
  );
  #detail = element("section", { class: "detail", "aria-label": "File", hidden: true });

  constructor(page) {
    this.#page = page;
    const { signal } = this.#closed;
    this.#toolbar = new Toolbar(page);
    this.#bucketBar = new BucketBar(page, signal);
    for (const source of [this.#bucketBar.settings, this.#bucketBar.rights]) {
      source.addEventListener("change", () => signal.aborted || this.#update());
    }
    page.servers.addEventListener("edit", () => this.#folder === "" && this.#listing.reload(), { signal });
    const rows = {
      shown: () => ({ folder: this.#folder, words: this.#words(), open: this.#open, hasOnlyBuckets: this.#hasOnlyBuckets }),
      isSelected: (entry) => this.#selection.has(entry),
      onselect: (entry, event) => {
        this.#selection.set(entry, event.target.checked, event.shiftKey);
        this.list.activate(keyOf(entry));
        this.list.element.focus();
      },
      changeOf: (version) => page.history.change(version),
      sizeOf: (path) => (this.#isSearching() ? "" : this.#sizes.textOf(path)),
      countOf: (path) => (this.#isSearching() ? "" : this.#sizes.countOf(path)),
      badgesOf: (path) => (isBucket(path) ? this.#bucketBar.settings.badgesOf(path) : []),
      loadFate: (entry) => (this.#everything ?? this.#listing).loadFate(entry),
    };
    this.list = new LongList({
      label: "Files",
      makeRow: (entry) => makeRow(entry, rows),
      keyOf,
      onkey: (entry, event) => this.#key(entry, event),
    });
    this.list.element.setAttribute("aria-multiselectable", "true");
    this.element = element(
      "div",
      { class: "files" },
      element(
        "section",
        { class: "browser", "aria-label": "All files" },
        element("h1", { class: "unseen" }, "Files"),
        element("div", { class: "search" }, icon("search"), this.#search),
        element("div", { class: "tools" }, this.#path, this.#toolbar.element, this.#selectionTools),
        this.#bucketBar.element,
        this.#head,
        this.list.element,
        this.#empty,
        this.#summary,
      ),
      this.#detail,
    );
    page.uploads.acceptDrops(this.element, () => (page.rights.mayChangeIn(this.#folder) ? this.#folder : null), signal);
    page.history.addEventListener("change", (event) => event.detail === null && this.#update(), { signal });
    page.rights.addEventListener("change", () => this.#update(), { signal });
    for (const source of [page.cluster, page.servers]) {
      source.addEventListener("change", () => isOutage(page) !== this.#isOutage && this.#update(), { signal });
    }
    page.cluster.addEventListener("change", () => Boolean(activeNet(page.cluster)) !== this.#hasNet && this.#update(), { signal });
    const timer = setInterval(() => this.list.refresh(), 1000);
    signal.addEventListener("abort", () => clearInterval(timer));
    this.#showOrder();
  }

  close() {
    this.#closed.abort();
    for (const part of [this.#panel, this.#listing, this.#everything, this.#sizes]) part?.close();
  }

  /** Show a folder, or a file and the folder that it is in. */
  show({ kind, path, tab }) {
    const isFile = kind === "file" && path !== "";
    const folder = isFile ? folderOf(path) : asFolder(path);
    const before = this.#open === null ? this.#own : { path: this.#open, isFolder: false };
    this.#folder = folder;
    this.#open = isFile ? path : null;
    if (folder !== this.#listing?.folder) {
      if (!isFile) this.#search.value = "";
      if (!this.#isSearching()) this.list.reset();
      this.#listing?.close();
      this.#listing = this.#list(folder);
      this.#sizes?.close();
      this.#sizes = new FolderSizes(this.#page, folder, () => (this.#order === "name" ? this.list.refresh() : this.#update()));
    }
    // Coming back from a file or a folder, the keyboard goes on from there.
    this.#wantedKey = keyOf(isFile ? { path, isFolder: false } : before);
    this.#showFile(tab);
    this.#update();
    if (document.activeElement === document.body) (this.#panel ?? this.list).element.focus();
  }

  /** The entry of the folder that is shown. */
  get #own() {
    return { path: this.#folder, isFolder: true };
  }

  #list(folder, options) {
    const listing = new Listing(this.#page, folder, options);
    listing.addEventListener("change", () => this.#update());
    return listing;
  }

  #showFile(tab) {
    this.element.classList.toggle("with-detail", this.#open !== null);
    this.#detail.hidden = this.#open === null;
    if (this.#panel?.path !== this.#open) {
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

  #words() {
    return this.#search.value.toLowerCase().split(/\s+/).filter(Boolean);
  }

  #isSearching() {
    return this.#words().length > 0;
  }

  #searched() {
    this.#wantedKey = null;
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

  #key(entry, event) {
    const withControl = event.ctrlKey || event.metaKey;
    const isLetter = event.key.length === 1 && !withControl && !event.altKey && this.#page.settings.hasLetterKeys;
    const action = { f2: "rename", delete: "remove", m: isLetter && "move" }[keyName(event)];
    if (event.key === "Backspace" && this.#folder !== "" && !this.#isSearching()) {
      location.hash = folderAddress(parentOf(this.#folder));
    } else if (keyName(event) === "a" && withControl) this.#selection.setAll(true);
    else if (entry === undefined) return;
    else if (event.key === " ") this.#selection.set(entry, !this.#selection.has(entry), event.shiftKey);
    else if (action) this.#act(action, entry);
    else return;
    event.preventDefault();
  }

  /** Do something with the selected entries, or else with the one that the keyboard is at. */
  async #act(action, active) {
    const page = this.#page;
    const entries = this.#selection.entries.length > 0 ? this.#selection.entries : [active];
    const only = entries.length === 1 ? entries[0] : null;
    const isWholeFolder = !only && this.#selection.isAll && !this.#isSearching() && this.#listing.isComplete;
    if (!this.#may(action, entries)) return;
    if (action === "rename" && only) await this.#rename(only);
    else if (action === "move") await move(page, entries, this.#folder);
    else if (action === "download") await download(page, isWholeFolder ? [this.#own] : entries);
    else if (action === "remove") await (only?.isFolder === false ? deleteFile(page, only) : this.#remove(entries));
  }

  /** Delete entries. Each bucket has its own question, and declining one ends the series. */
  async #remove(entries) {
    const page = this.#page;
    for (const { path } of entries.filter(standsForBucket)) {
      if (!(await attempt(() => deleteBucket(page, path)))) return;
    }
    const others = entries.filter((entry) => !standsForBucket(entry));
    if (others.length > 0) await deleteEntries(page, others);
  }

  async #rename(entry) {
    const path = await rename(this.#page, entry);
    if (path === null || this.#closed.signal.aborted) return;
    this.#wantedKey = keyOf({ ...entry, path });
    this.#update();
  }

  /** Return whether the user's permissions allow one of the actions of `#act`. */
  #may(action, entries) {
    const { rights } = this.#page;
    const isAllowed = {
      download: () => true,
      rename: ({ path }) => rights.mayRename(path),
      move: ({ path }) => rights.mayMove(path),
      remove: (entry) =>
        standsForBucket(entry) ? this.#bucketBar.rights.of(entry.path).mayDelete : rights.mayChange(entry.path),
    };
    return entries.every(isAllowed[action]);
  }

  /** Return whether the user may choose a new bucket's name, or has a permission for a bucket that is missing. */
  #mayCreateBucket() {
    const { rights } = this.#page;
    if (rights.mayAddTo("")) return true;
    if (this.#folder !== "" || !this.#listing.isComplete) return false;
    const existing = new Set(this.#entries().map(({ path }) => path));
    return rights.ownFolders.some((folder) => isBucket(folder) && !existing.has(folder));
  }

  #deselect() {
    this.#selection.setAll(false);
    this.list.element.focus();
  }

  #update() {
    const { history } = this.#page;
    const isSearching = this.#isSearching();
    if (isSearching) this.#everything ??= this.#list("", { isRecursive: true });
    else {
      this.#everything?.close();
      this.#everything = null;
    }
    const listing = this.#everything ?? this.#listing;
    const entries = this.#sorted(isSearching ? listing.search(this.#search.value) : this.#entries());
    this.#isOutage = isOutage(this.#page);
    this.#hasNet = Boolean(activeNet(this.#page.cluster));
    const problem = this.#isOutage ? "The cluster is unavailable." : (listing.problem ?? history.problem);
    const mayBeMissing = entries.length === 0 && listing.isComplete && !isSearching && problem === null;
    const isMissing = mayBeMissing ? this.#isMissing() : false;
    const isEmpty = entries.length === 0 && (listing.isComplete || problem !== null) && isMissing !== null;
    this.#showEmpty({ isEmpty, isMissing, isSearching, problem });
    this.#showColumns(!isSearching && this.#folder === "" && entries.every(({ isFolder }) => isFolder));
    this.list.set(entries);
    this.#selection.keepWithin(entries);
    // The row of a new or renamed file appears only when the watch reports it.
    if (listing.get(this.#wantedKey)) {
      this.list.activate(this.#wantedKey);
      this.#wantedKey = null;
    }
    if (problem) setText(this.#summary, isEmpty ? "" : `This list may be out of date. ${problem}`);
    else if (!listing.isComplete) setText(this.#summary, `Loading: ${count(listing.loaded)} so far…`);
    else setText(this.#summary, isSearching ? `${plural(entries.length, "file")} found` : summaryOf(entries));
    const mayCreateBucket = this.#mayCreateBucket();
    const mayDeleteBucket = isBucket(this.#folder) && !isMissing && this.#may("remove", [this.#own]);
    this.#toolbar.show(this.#folder, { isEmpty, isMissing, isSearching, mayCreateBucket, mayDeleteBucket });
    this.#showTools();
    this.#showPath(isSearching);
    this.#bucketBar.show(isSearching || !history.isReady || problem ? null : this.#folder, isMissing);
  }

  /** Return whether a folder without entries doesn't exist at all; null until that is known. */
  #isMissing() {
    const { settings } = this.#bucketBar;
    if (this.#folder === "" || this.#listing.hasMarker || !this.#page.rights.mayRead(this.#folder)) return false;
    if (!isBucket(this.#folder)) return true;
    return settings.isAnswered ? !settings.covers(this.#folder) : null; // The bucket may still have versions.
  }

  /** Return the entries of the folder. The top level also has the buckets of which only versions are left. */
  #entries() {
    const { entries } = this.#listing;
    if (this.#folder !== "") return entries;
    const { settings } = this.#bucketBar;
    const folders = entries.filter(({ isFolder }) => isFolder).length;
    if (folders < this.#topFolders) settings.refresh(); // A bucket may just have lost its last file.
    this.#topFolders = folders;
    const emptied = settings.emptied.map((path) => ({ path, isFolder: true }));
    const unlisted = emptied.filter((entry) => !entries.some(({ path }) => path === entry.path));
    return unlisted.length === 0 ? entries : [...entries, ...unlisted].sort(naturalOrder);
  }

  /** Return a copy of the entries in the chosen order. Buckets always come first, and then other folders. */
  #sorted(entries) {
    const [folders, files] = [entries.filter(({ isFolder }) => isFolder), entries.filter(({ isFolder }) => !isFolder)];
    if (this.#order !== "name") files.sort(ORDERS[this.#order]);
    const measure = this.#folderMeasure();
    if (measure) folders.sort((one, other) => measure(other.path) - measure(one.path));
    if (this.#isReversed && (measure || this.#order === "name")) folders.reverse();
    const otherFolders = folders.filter((entry) => !standsForBucket(entry));
    return folders.filter(standsForBucket).concat(otherFolders, this.#isReversed ? files.reverse() : files);
  }

  /** Return the function that gives a folder's value in the column that is sorted by; null if folders have none. */
  #folderMeasure() {
    if (this.#order === "size") return (path) => this.#sizes.bytesIn(path);
    return this.#order === "changed" && this.#hasOnlyBuckets ? (path) => this.#sizes.filesIn(path) : null;
  }

  #showSelection() {
    const { entries, isAll } = this.#selection;
    const hadFocus = this.#selectionTools.contains(document.activeElement);
    this.#showTools();
    this.#renameSelected.disabled = entries.length > 1;
    this.#selectAll.checked = isAll;
    this.#selectAll.indeterminate = entries.length > 0 && !isAll;
    setText(this.#selected, `${count(entries.length)} selected`);
    if (hadFocus && entries.length === 0) this.list.element.focus();
    this.list.refresh();
  }

  #showTools() {
    const { entries } = this.#selection;
    this.#selectionTools.hidden = entries.length === 0;
    this.#toolbar.element.hidden = entries.length > 0;
    this.#renameSelected.hidden = !this.#may("rename", entries);
    this.#moveSelected.hidden = !this.#may("move", entries);
    this.#deleteSelected.hidden = !this.#may("remove", entries);
  }

  #showPath(isSearching) {
    const parts = [element("a", { href: folderAddress("") }, "All buckets")];
    let folder = "";
    for (const part of this.#folder.split("/").slice(0, -1)) {
      folder += `${part}/`;
      parts.push("/", element("a", { href: folderAddress(folder) }, shownPath(part) || "(no name)"));
    }
    parts.at(-1).setAttribute("aria-current", "page");
    const text = parts.map((part) => part.textContent ?? part).join("") + isSearching;
    if (this.#path.dataset.shown === text) return;
    this.#path.dataset.shown = text;
    fill(this.#path, isSearching ? element("span", {}, "Search in all folders") : parts);
  }

  #showEmpty({ isEmpty, isMissing, isSearching, problem }) {
    this.#empty.hidden = !isEmpty;
    this.list.element.hidden = isEmpty;
    this.#head.hidden = isEmpty;
    const { rights } = this.#page;
    const mayAdd = rights.mayAddTo(this.#folder);
    const ownFolders = rights.ownFolders.filter((folder) => folder.startsWith(this.#folder));
    const kind = problem ?? (isSearching ? "search" : `folder ${isMissing} ${mayAdd} ${ownFolders} ${this.#folder}`);
    if (!isEmpty || this.#empty.dataset.shown === kind) return; // A button that is replaced can't be pressed.
    this.#empty.dataset.shown = kind;
    if (problem) {
      fill(this.#empty, element("h2", {}, "The files can't be listed"), element("p", {}, problem));
    } else if (isSearching) {
      const hint = "Every word must occur in the path. Patterns such as *.json work too.";
      fill(this.#empty, element("h2", {}, "Nothing found"), element("p", {}, hint));
    } else if (!mayAdd && ownFolders.length > 0) {
      const link = (folder) => element("a", { href: folderAddress(folder) }, shownPath(folder));
      fill(this.#empty, element("h2", {}, "No files"), element("p", {}, "You may add files here:"), ownFolders.map(link));
    } else if (isMissing) {
      fill(this.#empty, missingFolder(this.#folder, mayAdd));
    } else if (!mayAdd) {
      fill(this.#empty, element("h2", {}, "No files"), element("p", {}, "There is nothing here that you may read."));
    } else if (this.#folder !== "") {
      fill(
        this.#empty,
        element("h2", {}, `This ${isBucket(this.#folder) ? "bucket" : "folder"} is empty`),
        element("p", {}, "Drop files here, or choose Upload."),
      );
    } else {
      fill(this.#empty, firstSteps(this.#page));
    }
  }

  /** Buckets have no expiry or date. Unless files need the last column, it has their numbers of files. */
  #showColumns(hasOnlyBuckets) {
    this.#hasOnlyBuckets = hasOnlyBuckets;
    this.element.classList.toggle("only-buckets", hasOnlyBuckets);
    setText(this.#columns.at(-1), hasOnlyBuckets ? "Files" : COLUMNS.changed);
  }

  #showOrder() {
    for (const button of this.#columns) button.setAttribute("aria-pressed", button.value === this.#order);
    this.#head.classList.toggle("reversed", this.#isReversed);
  }

  #sort(order) {
    this.#isReversed = order === this.#order && !this.#isReversed;
    this.#order = order;
    this.#showOrder();
    this.list.reset();
    this.#update();
  }
}

/** Return what the address of a bucket or folder shows if that doesn't exist. */
function missingFolder(folder, mayAdd) {
  const creation = isBucket(folder) ? "Adding a file creates it, but doesn't turn on versioning." : "Adding a file creates it.";
  return [
    element("h2", {}, `There is no such ${isBucket(folder) ? "bucket" : "folder"}`),
    element("p", {}, "It may have been deleted or renamed. ", mayAdd && creation),
  ];
}

function standsForBucket({ path, isFolder }) {
  return isFolder && isBucket(path);
}

/** Return "1 bucket, 2 folders, 3 files (1.4 MB)". */
function summaryOf(entries) {
  const files = entries.filter(({ isFolder }) => !isFolder);
  const buckets = entries.filter(standsForBucket).length;
  const folders = entries.length - buckets - files.length;
  const bytes = files.reduce((sum, each) => sum + each.size, 0);
  const parts = [
    buckets && plural(buckets, "bucket"),
    folders && plural(folders, "folder"),
    files.length && `${plural(files.length, "file")} (${size(bytes)})`,
  ];
  return parts.filter(Boolean).join(", ") || "No files";
}

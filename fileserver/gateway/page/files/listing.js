/**
 * The entries of one folder, or all files for searching: listed once, then kept up to date from the history.
 *
 * Events: `change` whenever `entries`, `isComplete` or `problem` may have changed.
 */

import { isDenial } from "../connection/servers.js";
import { naturalOrder } from "./paths.js";
import { WILDCARD, matcherOf } from "./patterns.js";

const AGAIN_MS = 1000;
/** Before a list is loaded again it waits in proportion to its length, so that an open page is never a burden. */
const [RELOAD_MS_MIN, RELOAD_MS_PER_ENTRY, RELOAD_MS_MAX] = [200, 1, 60_000];
/** A deletion in any bucket reloads the top level, so that happens all the time on a busy cluster. */
const RELOAD_MS_PER_BUCKET = 10;
const CHECK_EXPIRY_MS = 2000;
const CHECKED_AT_ONCE = 20;
/** A file that is written all the time is asked about only this often. */
const FATE_PAUSE_MS = 3000;

export class Listing extends EventTarget {
  /** In natural order. See `Entry` in requests.js. */
  entries = [];
  isComplete = false;
  /** How many entries have arrived, until the list is complete. */
  loaded = 0;
  /** Why the files can't be listed, if so. */
  problem = null;
  /** Whether the folder has a marker, with which it exists even if it is empty. */
  hasMarker = false;
  #isDenied = false;
  #page;
  #isRecursive;
  #byKey = new Map();
  /** Changes that came while the list was loading; null if it isn't. */
  #waiting = null;
  #isStale = false;
  #timer = null;
  #closed = new AbortController();
  /** The last search, which the next one often narrows down. */
  #found = null;
  #askedFates = new Set();

  constructor(page, folder, { isRecursive = false } = {}) {
    super();
    this.#page = page;
    this.folder = folder;
    this.#isRecursive = isRecursive;
    const { signal } = this.#closed;
    page.history.addEventListener("change", (event) => this.#changed(event.detail), { signal });
    page.rights.addEventListener("change", () => this.#isDenied && this.#load(), { signal });
    const timer = setInterval(() => this.#checkExpiry().catch(() => {}), CHECK_EXPIRY_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
    // A list that is older than the beginning of the watch would miss changes. The history tells when it has begun.
    if (page.history.isReady) this.#load();
  }

  close() {
    this.#closed.abort();
    clearTimeout(this.#timer);
  }

  /** Return the entry with this key, or undefined. */
  get(key) {
    return this.#byKey.get(key);
  }

  /** Return the entries whose paths match every word or pattern of a text, in any order, whatever the case. */
  search(text) {
    const wanted = folded(text);
    let found = this.#found && wanted.startsWith(this.#found.text) ? this.#found.entries : this.entries;
    for (const word of wanted.split(/\s+/)) {
      const matches = matcherOf(word);
      found = found.filter((entry) => matches((entry.folded ??= folded(entry.path))));
    }
    // Typing more narrows a search for words, but not for patterns: *.js excludes what *.json finds.
    this.#found = WILDCARD.test(wanted) ? null : { text: wanted, entries: found };
    return found;
  }

  async #load() {
    const { signal } = this.#closed;
    [this.#timer, this.#waiting, this.#isStale] = [null, [], false];
    this.#isDenied = false;
    const byKey = new Map();
    let hasMarker = false;
    try {
      for await (const some of this.#page.files.pages(this.folder, { isRecursive: this.#isRecursive, signal })) {
        for (const entry of some.map((each) => this.#shownAs(each))) if (entry) byKey.set(keyOf(entry), entry);
        hasMarker ||= some.some(({ path }) => path === this.folder);
        this.loaded = byKey.size;
        // Sorting after every page would take quadratic time.
        if (!this.isComplete && this.entries.length === 0) this.entries = [...byKey.values()].sort(naturalOrder);
        if (!this.isComplete) this.#tell();
      }
      [this.#byKey, this.entries] = [byKey, [...byKey.values()].sort(naturalOrder)];
      [this.isComplete, this.problem, this.hasMarker] = [true, null, hasMarker];
    } catch (error) {
      if (signal.aborted) return;
      this.problem = error.message;
      this.#isDenied = isDenial(error);
      if (!this.#isDenied) this.#timer = setTimeout(() => this.#load(), AGAIN_MS);
    }
    const waiting = this.#waiting;
    this.#waiting = null;
    if (this.isComplete) this.#apply(waiting);
    if (this.#isStale) this.#reloadSoon();
    this.#tell();
  }

  /** Return the entry that stands for a file or folder in this list, or null. */
  #shownAs(entry) {
    const { path, size } = entry;
    const isMarker = path.endsWith("/") && size === 0;
    if (isMarker && path === this.folder) return null;
    const slash = this.#isRecursive ? -1 : path.indexOf("/", this.folder.length);
    if (slash >= 0) return { path: path.slice(0, slash + 1), isFolder: true };
    return isMarker ? { path, isFolder: true } : entry;
  }

  /** Take in changes; null if anything may have changed. */
  #changed(changes) {
    if (!this.#page.history.isReady) return;
    const own = changes?.filter(({ path }) => path.startsWith(this.folder));
    if (own?.length === 0) return;
    if (own === undefined) this.#reloadSoon();
    else if (this.#waiting !== null) this.#waiting.push(...own);
    else if (this.isComplete) this.#apply(own);
    this.#tell();
  }

  #apply(changes) {
    const isRemoval = ({ what }) => what === "delete" || what === "expire";
    for (const change of changes) {
      if (change.path === this.folder) this.hasMarker = !isRemoval(change);
      const entry = this.#shownAs({ path: change.path, size: change.size, isFolder: false });
      const known = entry && this.#byKey.get(keyOf(entry));
      if (entry === null || known?.version >= change.version) continue;
      if (change.what === "touch") {
        if (known && !known.isFolder) known.expiresAtMs = change.expiresAtMs;
      } else if (entry.isFolder) {
        if (isRemoval(change))
          this.#reloadSoon(); // Only the server knows whether that was its last file.
        else if (!known) this.#insert(entry);
      } else if (isRemoval(change)) {
        if (known) this.#remove(known);
      } else {
        const { what, version, size, expiresAtMs, atMs } = change;
        const total = what === "append" ? (known?.size ?? 0) + size : size;
        const news = { version, size: total, expiresAtMs, modifiedMs: atMs, fate: null };
        Object.assign(known ?? this.#insert(entry), news);
        // A file that was moved here keeps its date, which the change doesn't tell.
        if (change.mayBeMove) this.#reloadSoon();
      }
    }
  }

  /** List the files again without a pause. */
  reload() {
    clearTimeout(this.#timer);
    this.#timer = null;
    if (this.#waiting === null) this.#load();
    else this.#isStale = true;
  }

  #insert(entry) {
    this.#byKey.set(keyOf(entry), entry);
    this.entries.splice(this.#position(entry), 0, entry);
    return entry;
  }

  #remove(entry) {
    this.#byKey.delete(keyOf(entry));
    this.entries.splice(this.#position(entry), 1);
  }

  #position(entry) {
    let [low, high] = [0, this.entries.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (naturalOrder(this.entries[middle], entry) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  #reloadSoon() {
    this.#isStale = true;
    if (this.#waiting !== null || this.#timer !== null || this.#isDenied) return;
    const buckets = this.folder === "" ? this.entries.filter(({ isFolder }) => isFolder).length : 0;
    const growthMs = RELOAD_MS_PER_ENTRY * this.entries.length + RELOAD_MS_PER_BUCKET * buckets;
    const delay = Math.min(RELOAD_MS_MAX, RELOAD_MS_MIN + growthMs);
    this.#timer = setTimeout(() => this.#load(), this.isComplete ? delay : 0);
  }

  /** Ask about files that should have expired: the time of a lock, for example, is extended without a new version. */
  async #checkExpiry() {
    if (document.hidden) return;
    const overdue = this.entries.filter(({ expiresAtMs }) => expiresAtMs && expiresAtMs < Date.now() - CHECK_EXPIRY_MS);
    for (const entry of overdue.slice(0, CHECKED_AT_ONCE)) {
      const present = await this.#page.files.info(entry.path);
      if (present !== null) entry.expiresAtMs = present.expiresAtMs;
    }
  }

  /** Ask about the fate of a file that was written since the list was loaded. Only visible rows need one. */
  async loadFate(entry) {
    if (entry.fate !== null || this.#askedFates.has(entry) || document.hidden) return;
    this.#askedFates.add(entry);
    const present = await this.#page.files.info(entry.path).catch(() => null);
    if (present?.version === entry.version) entry.fate = present.fate;
    setTimeout(() => this.#askedFates.delete(entry), FATE_PAUSE_MS);
  }

  #tell() {
    this.#found = null;
    this.dispatchEvent(new Event("change"));
  }
}

/** Return what identifies an entry while its other properties change. */
export function keyOf({ path, isFolder }) {
  return `${isFolder ? "folder" : "file"} ${path}`;
}

/** Accents have two encodings, and keyboards produce only one of them. */
function folded(text) {
  return text.normalize().toLowerCase();
}

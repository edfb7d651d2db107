/** All files of the cluster, sorted by name, and the folders that their names suggest. */

/**
 * @typedef {object} Entry
 * @property {string} name
 * @property {string} folded the name in lower case, for searching
 * @property {number} version
 * @property {number} size in bytes
 * @property {number|null} expiresAtMs null if never
 */

export class Names {
  /** By name. */
  #entries = new Map();
  /** The same ones, in order. */
  #sorted = [];
  /** The last search, which the next one often narrows down. */
  #found = null;

  get count() {
    return this.#sorted.length;
  }

  /** Return what is known about a file, or undefined. */
  get(name) {
    return this.#entries.get(name);
  }

  clear() {
    this.#entries.clear();
    this.#sorted = [];
    this.#found = null;
  }

  /** Take in what the server says about a file, unless something newer is known. */
  put(name, { version, size, expiresAtMs }) {
    const known = this.#entries.get(name);
    if (known) {
      if (version >= known.version) Object.assign(known, { version, size, expiresAtMs });
      return;
    }
    const entry = { name, folded: name.toLowerCase(), version, size, expiresAtMs };
    this.#entries.set(name, entry);
    this.#found = null;
    const isLast = this.#sorted.length === 0 || this.#sorted.at(-1).name < name;
    if (isLast) this.#sorted.push(entry);
    else this.#sorted.splice(this.#position(name), 0, entry);
  }

  /** Take in a change from the history. All files must have been listed before: appends only have their own size. */
  apply({ version, what, name, size, expiresAtMs }) {
    const known = this.#entries.get(name);
    if (known && known.version >= version) return;
    if (what === "delete" || what === "expire") {
      if (this.#entries.delete(name)) this.#sorted.splice(this.#position(name), 1);
      this.#found = null;
    } else {
      this.put(name, { version, size: what === "append" ? (known?.size ?? 0) + size : size, expiresAtMs });
    }
  }

  /** Return the files whose time was over before this moment. */
  overdue(atMs) {
    return this.#sorted.filter(({ expiresAtMs }) => expiresAtMs !== null && expiresAtMs < atMs);
  }

  /** Return the files whose names begin with a prefix, in order. */
  withPrefix(prefix) {
    return this.#sorted.slice(this.#position(prefix), this.#end(prefix));
  }

  /**
   * Return what is in a folder, folders first. Its name is empty or ends in "/".
   *
   * A folder is `{folder, count, size, version}`; the last three are sums and the newest version of all its files.
   */
  inFolder(folder) {
    const end = this.#end(folder);
    const [folders, files] = [[], []];
    let at = this.#position(folder);
    while (at < end) {
      const entry = this.#sorted[at];
      const slash = entry.name.indexOf("/", folder.length);
      if (slash === -1 || entry.name.length === slash + 1) {
        files.push(entry);
        at += 1;
      } else {
        const inner = entry.name.slice(0, slash + 1);
        const next = this.#end(inner, at);
        folders.push(this.#summary(inner, at, next));
        at = next;
      }
    }
    return [...folders, ...files];
  }

  #summary(folder, from, to) {
    let [size, version] = [0, 0];
    for (let at = from; at < to; at += 1) {
      const entry = this.#sorted[at];
      size += entry.size;
      if (entry.version > version) version = entry.version;
    }
    return { folder, count: to - from, size, version };
  }

  /** Return the files whose full names contain every word of a text, in any order, whatever the case. */
  search(text) {
    const folded = text.toLowerCase();
    let found = this.#found && folded.startsWith(this.#found.text) ? this.#found.entries : this.#sorted;
    for (const word of folded.split(/\s+/)) found = found.filter((entry) => entry.folded.includes(word));
    this.#found = { text: folded, entries: found };
    return found;
  }

  /** Return where a name belongs. */
  #position(name) {
    return this.#skip((other) => other < name);
  }

  /** Return where the names with a prefix end. */
  #end(prefix, from = 0) {
    return this.#skip((other) => other < prefix || other.startsWith(prefix), from);
  }

  /** Return the position of the first name for which `isBefore` is false. */
  #skip(isBefore, from = 0) {
    let [low, high] = [from, this.#sorted.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (isBefore(this.#sorted[middle].name)) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

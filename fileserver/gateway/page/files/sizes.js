/** The sizes of the folders in one folder. They come after the list, since a server has to add up all files. */

import { size } from "../parts/format.js";
import { queryOf } from "./requests.js";

/** After a change, wait many times as long as the last answer took, so that an open page is never a burden. */
const [PAUSE_MS_MIN, PAUSE_FACTOR] = [2000, 50];

export class FolderSizes {
  #servers;
  #folder;
  #onchange;
  #sizes = new Map();
  #unfinished = null;
  #isStale = true;
  #isBusy = false;
  #closed = new AbortController();

  constructor({ servers, history }, folder, onchange) {
    [this.#servers, this.#folder, this.#onchange] = [servers, folder, onchange];
    const isBelow = ({ path }) => path.startsWith(folder) && path.includes("/", folder.length);
    const changed = ({ detail }) => (this.#isStale ||= detail === null || detail.some(isBelow));
    history.addEventListener("change", changed, { signal: this.#closed.signal });
  }

  close() {
    this.#closed.abort();
  }

  /** Return the size of a folder as text, which is empty until it is known. Only this makes the page ask. */
  textOf(path) {
    if (this.#isStale && !this.#isBusy && !document.hidden) this.#load();
    if (!this.#sizes.has(path)) return "";
    return `${path === this.#unfinished ? "over " : ""}${size(this.#sizes.get(path))}`;
  }

  async #load() {
    [this.#isStale, this.#isBusy] = [false, true];
    const beganMs = performance.now();
    try {
      const options = { as: "json", accept: [401, 403, 404], signal: this.#closed.signal };
      const { ok, body } = await this.#servers.request(`sizes${queryOf({ prefix: this.#folder })}`, options);
      if (ok) [this.#sizes, this.#unfinished] = [new Map(Object.entries(body.sizes)), body.unfinished];
      this.#onchange();
    } catch {
      this.#isStale = true;
    }
    setTimeout(() => (this.#isBusy = false), Math.max(PAUSE_MS_MIN, PAUSE_FACTOR * (performance.now() - beganMs)));
  }
}

/** The sizes and file counts of the folders in one folder. They come late, since a server adds up all files. */

import { plural, size } from "../parts/format.js";
import { queryOf } from "./requests.js";

/** After a change, wait many times as long as the last answer took, so that an open page is never a burden. */
const [PAUSE_MS_MIN, PAUSE_FACTOR] = [2000, 100];

export class FolderSizes {
  #servers;
  #folder;
  #onchange;
  #sizes = new Map();
  #counts = new Map();
  #unfinished = null;
  #isStale = true;
  /** When the next request is allowed. */
  #dueAtMs = 0;
  #latest = null;
  #closed = new AbortController();

  constructor({ servers, history }, folder, onchange) {
    [this.#servers, this.#folder, this.#onchange] = [servers, folder, onchange];
    const isBelow = ({ path }) => path.startsWith(folder) && path.includes("/", folder.length);
    const changed = ({ detail }) => (this.#isStale ||= detail === null || detail.some(isBelow));
    history.addEventListener("change", changed, { signal: this.#closed.signal });
    // The user expects to see the effect of their own changes, so these end the pause.
    servers.addEventListener("edit", () => this.#reloadNow(), { signal: this.#closed.signal });
  }

  #reloadNow() {
    this.#isStale = true;
    this.#dueAtMs = 0;
    this.#onchange();
  }

  close() {
    this.#closed.abort();
  }

  /** Return the size of a folder as text, which is empty until it is known. Only this makes the page ask. */
  textOf(path) {
    if (this.#isStale && performance.now() >= this.#dueAtMs && !document.hidden) this.#load();
    if (!this.#sizes.has(path)) return "";
    return `${path === this.#unfinished ? "over " : ""}${size(this.#sizes.get(path))}`;
  }

  /** Return the number of files in a folder as text, which is empty until it is known. */
  countOf(path) {
    if (!this.#counts.has(path)) return "";
    return `${path === this.#unfinished ? "over " : ""}${plural(this.#counts.get(path), "file")}`;
  }

  bytesIn(path) {
    return this.#sizes.get(path) ?? 0;
  }

  filesIn(path) {
    return this.#counts.get(path) ?? 0;
  }

  async #load() {
    this.#isStale = false;
    this.#dueAtMs = Infinity;
    const beganMs = performance.now();
    const options = { as: "json", accept: [401, 403, 404], signal: this.#closed.signal };
    const question = this.#servers.request(`sizes${queryOf({ prefix: this.#folder })}`, options);
    this.#latest = question;
    const answer = await question.catch(() => null);
    if (question !== this.#latest) return;
    const pauseMs = Math.max(PAUSE_MS_MIN, PAUSE_FACTOR * (performance.now() - beganMs));
    if (this.#dueAtMs === Infinity) this.#dueAtMs = performance.now() + pauseMs;
    if (answer === null) this.#isStale = true;
    if (!answer?.ok) return;
    this.#sizes = new Map(Object.entries(answer.body.sizes));
    this.#counts = new Map(Object.entries(answer.body.files));
    this.#unfinished = answer.body.unfinished;
    this.#onchange();
  }
}

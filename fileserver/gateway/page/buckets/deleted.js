/** Finds the buckets that have been deleted as such. That removes their settings and versions, so it can't be undone. */

import { bucketOf, isBucket } from "./requests.js";

export class DeletedBuckets {
  #buckets;
  #onchange;
  /** The buckets whose last change deleted their markers, unless the server has listed them since. */
  #deleted = new Set();
  #candidates = "";

  constructor(buckets, onchange) {
    this.#buckets = buckets;
    this.#onchange = onchange;
  }

  /** Return whether a path was in a deleted bucket. */
  had(path) {
    return this.#deleted.has(bucketOf(path));
  }

  /**
   * Take in some changes, newest first.
   *
   * Only an empty bucket can be deleted, so its marker goes last. A recursive deletion, which can be undone, begins
   * with the marker.
   */
  async update(changes) {
    const latest = new Map(changes.toReversed().map((change) => [bucketOf(change.path), change]));
    const found = [...latest.values()].filter(({ path, what }) => what === "delete" && isBucket(path));
    const candidates = found.map(({ version }) => version).join();
    if (candidates === this.#candidates) return;
    this.#candidates = candidates;
    this.#deleted = new Set(found.map(({ path }) => path));
    const listed = found.length > 0 ? await this.#buckets.list().catch(() => null) : null;
    if (candidates !== this.#candidates) return;
    for (const bucket of listed?.buckets ?? []) this.#deleted.delete(bucket);
    this.#onchange();
  }
}

/** What the user may do with whole buckets. That also depends on their settings, so the server is asked about each. */

const NOTHING = { isAdmin: false, mayDelete: false };
const EVERYTHING = { isAdmin: true, mayDelete: true };

/** Events: `change` when an answer has come. */
export class BucketRights extends EventTarget {
  #page;
  #known = new Map();
  /** The buckets whose answers are current, or on their way. */
  #asked = new Set();

  constructor(page) {
    super();
    this.#page = page;
  }

  /** Return whether the user `isAdmin` of a bucket, and `mayDelete` it. Both are false until the server has answered. */
  of(bucket) {
    const { rights } = this.#page;
    if (rights.isAdmin) return EVERYTHING;
    if (!rights.isKnown || !rights.mayChange(bucket)) return NOTHING;
    if (!this.#asked.has(bucket)) this.#ask(bucket);
    return this.#known.get(bucket) ?? NOTHING;
  }

  /** Ask again about each bucket when it is next needed. */
  expire() {
    this.#asked.clear();
  }

  async #ask(bucket) {
    this.#asked.add(bucket);
    const details = await this.#page.buckets.details(bucket).catch(() => null);
    if (details === null) return; // The banner reports an outage.
    const { is_admin: isAdmin, needs_admin_to_delete: needsAdmin } = details;
    this.#known.set(bucket, { isAdmin, mayDelete: isAdmin || !needsAdmin });
    this.dispatchEvent(new Event("change"));
  }
}

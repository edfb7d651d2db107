/** The settings of all buckets, which are the folders at the top level, and how they are shown. */

import { count, plural, size } from "../parts/format.js";

/** The pause grows with the number of buckets, so that an open page is never a burden. */
const [AGAIN_MS, AGAIN_MS_PER_BUCKET] = [5000, 30];
/** Finding the buckets also lists the files at the top level, which can be millions. */
const PAUSE_FACTOR = 50;
const NEARLY_FULL = 0.9;

/** Events: `change` when the settings have changed. */
export class BucketSettings extends EventTarget {
  /** Whether the server has told the settings. */
  isKnown = false;
  /** The buckets of which only kept versions are left. A listing of files omits them. */
  emptied = [];
  #buckets;
  /** The buckets that the user may see. */
  #listed = new Set();
  /** As in the answer of `/buckets`, the longest prefix first. */
  #settings = [];
  #dueAtMs = 0;
  #tookMs = 0;
  #latest = null;
  #isDenied = false;

  constructor(buckets) {
    super();
    this.#buckets = buckets;
  }

  /** Whether the server has told the settings, or has refused to. */
  get isAnswered() {
    return this.isKnown || this.#isDenied;
  }

  /** Return whether the server has listed a bucket. It omits the settings of forbidden ones, too. */
  covers(bucket) {
    return this.#listed.has(bucket);
  }

  /** Return the badges of a bucket. */
  badgesOf(bucket) {
    const own = this.#settings.find(({ prefix }) => bucket.startsWith(prefix));
    return own ? [retentionBadge(own), publicBadge(own), expiryBadge(own), quotaBadge(own)].filter(Boolean) : [];
  }

  /** Load the settings if they are old. Changes to them aren't part of the history. */
  refreshIfOld() {
    // Asking again after a denial would only fill the audit log.
    if (performance.now() >= this.#dueAtMs && !this.#isDenied && !document.hidden) this.refresh();
  }

  async refresh() {
    const beganMs = performance.now();
    const question = this.#buckets.list();
    this.#latest = question;
    this.#dueAtMs = Infinity;
    const found = await question.catch(() => undefined); // The banner reports an outage.
    if (question !== this.#latest) return;
    const tookMs = found ? performance.now() - beganMs : 0;
    const usualMs = Math.min(tookMs, this.#tookMs); // A single slow response may be due to an election.
    this.#tookMs = tookMs;
    const leastMs = AGAIN_MS + AGAIN_MS_PER_BUCKET * (found?.buckets?.length ?? 0);
    this.#dueAtMs = performance.now() + Math.max(leastMs, PAUSE_FACTOR * usualMs);
    if (found === undefined) return;
    this.#settings = found?.settings.sort((one, other) => other.prefix.length - one.prefix.length) ?? [];
    this.#listed = new Set(found?.buckets);
    this.emptied = found?.emptied ?? [];
    this.isKnown = found !== null;
    this.#isDenied = found === null;
    this.dispatchEvent(new Event("change"));
  }
}

/** Protection implies that versions are kept, so one badge covers both. */
function retentionBadge({ versioned, locked_days: lockedDays, object_lock: hasObjectLock, default_retention: preset }) {
  const sentences = [
    lockedDays && `Each version is protected for ${plural(lockedDays, "day")} after it is replaced.`,
    preset && `New versions are protected for ${plural(preset.days, "day")}, in ${preset.mode} mode.`,
  ].filter(Boolean);
  if (sentences.length > 0) {
    const detail = `for ${plural(lockedDays ?? preset.days, "day")}`;
    return { symbol: "shield", text: "Protected", detail, title: sentences.join(" "), level: "good" };
  }
  if (hasObjectLock) {
    const title = "Versions are kept, and S3 clients can protect them.";
    return { symbol: "shield", text: "Object Lock", title };
  }
  const title = "Replaced and deleted files are kept as versions.";
  return versioned && { symbol: "history", text: "Versioning", title };
}

function publicBadge({ public: extent }) {
  if (!extent) return null;
  const title = `Everybody can access ${extent} files in this bucket without signing in.`;
  return { symbol: "globe", text: extent === "all" ? "Public" : "Partly public", title, level: "warn" };
}

function expiryBadge({ expiring }) {
  return expiring && { symbol: "clock", text: "Expiring", title: "A lifecycle rule deletes files in this bucket." };
}

/** Show the limit that is closest to being reached. */
function quotaBadge({ quota }) {
  if (!quota) return null;
  const limits = [
    { used: quota.bytes, most: quota.bytes_max, shown: size },
    { used: quota.files, most: quota.files_max, shown: (number) => plural(number, "file") },
  ].filter(({ most }) => most !== null);
  if (limits.length === 0) return null;
  const [closest] = limits.sort((one, other) => other.used / other.most - one.used / one.most);
  const share = closest.used / closest.most;
  const uses = limits.map(({ used, most, shown }) => `${shown(used)} of ${shown(most)}`);
  return {
    symbol: "gauge",
    text: `${count(Math.floor(share * 100))}% used`,
    detail: `of ${closest.shown(closest.most)}`,
    title: `Quota for ${quota.prefix || "all files"}: ${uses.join(", and ")}.`,
    level: share >= 1 ? "bad" : share >= NEARLY_FULL ? "warn" : "",
  };
}

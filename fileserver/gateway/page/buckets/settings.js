/** The settings of all buckets, which are the folders at the top level, and how they are shown. */

import { count, plural, size } from "../parts/format.js";

const AGAIN_MS = 5000;
const NEARLY_FULL = 0.9;

/** Events: `change` when the settings have changed. */
export class BucketSettings extends EventTarget {
  /** Whether the server has told the settings. */
  isKnown = false;
  #servers;
  /** As in the answer of `/buckets`, the longest prefix first. */
  #settings = [];
  #askedAtMs = -Infinity;
  #isBusy = false;
  #isDenied = false;

  constructor(servers) {
    super();
    this.#servers = servers;
  }

  /** Return the badges of a bucket. */
  badgesOf(bucket) {
    const own = this.#settings.find(({ prefix }) => bucket.startsWith(prefix));
    return own ? [retentionBadge(own), publicBadge(own), expiryBadge(own), quotaBadge(own)].filter(Boolean) : [];
  }

  /** Load the settings if they are old. Changes to them aren't part of the history. */
  refreshIfOld() {
    const isOld = performance.now() - this.#askedAtMs > AGAIN_MS;
    // Asking again after a denial would only fill the audit log.
    if (isOld && !this.#isBusy && !this.#isDenied && !document.hidden) this.refresh();
  }

  async refresh() {
    this.#isBusy = true;
    try {
      const { ok, body } = await this.#servers.request("buckets", { as: "json", accept: [401, 403, 404] });
      this.#settings = ok ? body.settings.sort((one, other) => other.prefix.length - one.prefix.length) : [];
      [this.isKnown, this.#isDenied] = [ok, !ok];
      this.dispatchEvent(new Event("change"));
    } catch {
      // The banner reports an outage, and the next call tries again.
    }
    [this.#askedAtMs, this.#isBusy] = [performance.now(), false];
  }
}

/** Protection implies that versions are kept, so one badge covers both. */
function retentionBadge({ versioned, locked_days: lockedDays, object_lock: hasObjectLock, default_retention: preset }) {
  const sentences = [
    lockedDays && `A locked rule protects each version for ${plural(lockedDays, "day")} after it is replaced.`,
    preset && `New versions get a ${preset.mode} retention of ${plural(preset.days, "day")}.`,
  ].filter(Boolean);
  if (sentences.length > 0) {
    const detail = `for ${plural(lockedDays ?? preset.days, "day")}`;
    return { symbol: "shield", text: "Protected", detail, title: sentences.join(" "), level: "good" };
  }
  if (hasObjectLock) {
    const title = "Versions are kept, and S3 clients can give them a retention or a legal hold.";
    return { symbol: "shield", text: "Object Lock", title };
  }
  return versioned && { symbol: "history", text: "Versioned", title: "Replaced and deleted versions are kept." };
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

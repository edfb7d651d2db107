/** Puts a version's fate into words. The servers work it out; the page only displays it. */

import { day, exactTime } from "../parts/format.js";

/**
 * @typedef {object} Fate
 * @property {number|null} protectedUntilMs Infinity for ever
 * @property {boolean} isProtectedWhileCurrent the protection's days only start when the version is replaced
 * @property {boolean} hasLegalHold
 * @property {number|null} deletedAtMs when a lifecycle rule deletes the file
 */

const FOR_EVER = "9999-";

/** Return the `Fate` in the JSON of a file or a version. */
export function fateOf(json) {
  return {
    protectedUntilMs: json.protected_until?.startsWith(FOR_EVER) ? Infinity : Date.parse(json.protected_until) || null,
    isProtectedWhileCurrent: Boolean(json.protected_while_current),
    hasLegalHold: Boolean(json.legal_hold),
    deletedAtMs: Date.parse(json.lifecycle_deletes_at) || null,
  };
}

/** Return the badges that say what protects a version. Without a fate, there are none. */
export function protectionBadges(fate) {
  const badges = [];
  if (fate?.hasLegalHold) {
    const title = "Nobody can remove this version until an admin of the bucket releases the hold.";
    badges.push({ symbol: "hold", text: "Legal hold", title, level: "good" });
  }
  if (fate?.protectedUntilMs) badges.push({ symbol: "shield", text: "Protected", level: "good", ...duration(fate) });
  return badges;
}

function duration({ protectedUntilMs: untilMs, isProtectedWhileCurrent }) {
  const effect = "Replacing or deleting the file keeps it.";
  if (untilMs === Infinity) return { detail: "for ever", title: `This version is protected for ever. ${effect}` };
  const until = isProtectedWhileCurrent ? "at least until" : "until";
  // Such a time moves on with every request, so only its day is worth showing.
  const when = isProtectedWhileCurrent ? day(untilMs) : exactTime(untilMs);
  return { detail: `${until} ${day(untilMs)}`, title: `This version is protected ${until} ${when}. ${effect}` };
}

/** Return the badge that says when a lifecycle rule deletes a file, in a list of at most one. */
export function lifecycleBadges(fate) {
  if (!fate?.deletedAtMs) return [];
  const text = `A lifecycle rule deletes it on ${day(fate.deletedAtMs)}`;
  return [{ symbol: "clock", text, title: describeDeletion(fate), level: "warn" }];
}

export function describeDeletion({ deletedAtMs }) {
  return `A lifecycle rule deletes this file on ${exactTime(deletedAtMs)}.`;
}

/** Return when a file disappears, by its own expiry or by a lifecycle rule; Infinity if it doesn't. */
export function disappearsAtMs({ expiresAtMs, fate }) {
  return Math.min(expiresAtMs ?? Infinity, fate?.deletedAtMs ?? Infinity);
}

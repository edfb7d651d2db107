/**
 * Finds the files that were moved again after a move that is to be undone.
 *
 * For the server, nothing is in the way then: the target is missing, just as before the move. It would bring the file
 * back at its old path, and leave it at its newest one too.
 */

import { listChanges } from "../changes/requests.js";
import { commonPrefix, shownPath } from "../files/paths.js";

/** Return the `reasons` why such files are in the way, by their paths, and whether they `areAll` that a period moved. */
export async function findMovedOn(page, period) {
  const own = (await listChanges(page, period)).changes;
  const arrivals = own.filter(({ what, rename }) => rename && what !== "delete");
  const reasons = new Map();
  if (arrivals.length === 0) return { reasons, areAll: false };
  const last = own[0].version;
  const targets = { prefix: commonPrefix(arrivals.map(({ path }) => path)), since: last };
  const later = (await listChanges(page, targets, { from: last + 1 })).changes;
  const latest = new Map(later.toReversed().map((change) => [change.path, change]));
  for (const { path, rename: { from } } of arrivals) {
    const { what, rename, client } = latest.get(path) ?? {};
    if (what !== "delete" || !rename || rename.to === from) continue;
    reasons.set(path, `it was moved again${client ? ` by ${client}` : ""}${rename.to ? `, to ${shownPath(rename.to)}` : ""}`);
  }
  return { reasons, areAll: reasons.size === arrivals.length };
}

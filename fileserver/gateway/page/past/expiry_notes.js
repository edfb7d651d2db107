/** What an undo or a revert has to say about expiries. */

import { plural } from "../parts/format.js";

/** Add to a notice how many files may have lost or gained an expiry, and how many didn't come back. */
export function withExpiryNotes(text, { withoutExpiry, expiring = 0, expired = 0, blocked = 0 }) {
  const notes = [];
  if (withoutExpiry > 0) notes.push(`${plural(withoutExpiry, "file")} came back with no expiry, but may have had one.`);
  if (expiring > 0) notes.push(`${plural(expiring, "file")} will expire.`);
  if (expired > 0) notes.push(`Skipped ${plural(expired, "expired file")}.`);
  if (blocked > 0) notes.push(`A lock is in the way of ${plural(blocked, "file")}. Delete it, and try again.`);
  return notes.length === 0 ? text : `${text}. ${notes.join(" ")}`;
}

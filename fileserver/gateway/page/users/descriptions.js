/** A user's expiry and secrets, in words. */

import { element } from "../parts/elements.js";
import { count, day, exactTime } from "../parts/format.js";
import { ANYONE } from "./requests.js";

/** Return a badge with the user's expiry, or null if there is none. */
export function expiryBadge({ expires, is_expired: isExpired }) {
  if (!expires) return null;
  const text = `${isExpired ? "expired" : "expires"} ${when(expires)}`;
  return element("span", { class: `badge ${isExpired ? "bad" : "warn"}` }, text);
}

/** Return an element with a line for each of the user's secrets and limits. */
export function factsAbout(user) {
  const limit = user.requests_per_second > 0 && `At most ${count(user.requests_per_second)} requests/s`;
  const access = user.name === ANYONE ? ["Everybody has these permissions, without signing in"] : secretsOf(user);
  const lines = [...access, limit].filter(Boolean).map((text) => element("span", {}, text));
  return element("small", { class: "user-facts" }, lines);
}

function secretsOf(user) {
  return [
    user.has_token ? `Token ${historyOf(user.token_set, user.token_set_by, user.token_used)}` : "No token",
    user.has_key ? `S3 key ${historyOf(user.key_set, user.key_set_by, user.key_used)}` : "No S3 key",
    ...(user.old_secrets ?? []).map(({ kind, ends }) => `Old ${kind} valid until ${when(ends)}`),
    user.join_tokens && "Can add servers",
  ];
}

function historyOf(set, setter, used) {
  // Only a day's first use is recorded, and none from before cluster version 12, so a missing date isn't "never".
  const use = used ? `last used ${day(Date.parse(used))}` : "no use on record";
  return `set ${when(set)}${setter ? ` by ${setter}` : ""} · ${use}`;
}

function when(date) {
  return date ? exactTime(Date.parse(date)) : "at an unknown date";
}

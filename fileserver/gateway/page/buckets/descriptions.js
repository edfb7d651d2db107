/** Puts a bucket's settings into words, including those that only an S3 client can change. */

import { shownPath } from "../files/paths.js";
import { day, plural, size } from "../parts/format.js";
import { ANYONE } from "../users/requests.js";

const THROUGH_S3 = "Use an S3 client to change";

export function describeProtection({ locked_days: days, object_lock: hasObjectLock, default_retention: preset }) {
  const sentences = [
    days && `Nobody but the operator can remove a version for ${plural(days, "day")} after it is replaced or deleted.`,
    hasObjectLock && "S3 clients can protect single versions with Object Lock.",
    preset && `New versions are protected for ${plural(preset.days, "day")}, in ${preset.mode} mode.`,
  ];
  return sentences.filter(Boolean).join(" ") || "Off. An admin can remove kept versions.";
}

export function describePublicAccess({ public: extent, policy }) {
  const sentences = [
    extent ? `Public. Everybody can access ${extent} files without signing in.` : "Private. Only its users have access.",
  ];
  if (policy?.is_custom) sentences.push("The bucket has a custom policy, which only an S3 client can edit.");
  else if (extent && policy?.text === null) sentences.push(`The permissions of the user ${ANYONE} allow that.`);
  if (policy?.is_blocked) sentences.push(`A public access block forbids public policies. ${THROUGH_S3} it.`);
  return sentences.join(" ");
}

export function formatPolicy({ text }) {
  return JSON.stringify(JSON.parse(text), null, 2);
}

export function describeQuota({ quota }, bucket) {
  if (!quota) return "No limit.";
  const uses = [
    quota.bytes_max && `${size(quota.bytes)} of ${size(quota.bytes_max)}`,
    quota.files_max && `${plural(quota.files, "file")} of ${plural(quota.files_max, "file")}`,
  ];
  const scope = quota.prefix === "" ? "all files" : `all paths that start with ${shownPath(quota.prefix)}`;
  const shared = quota.prefix === bucket ? "" : ` This quota covers ${scope}.`;
  return `${uses.filter(Boolean).join(" and ")} used, counting kept versions and unfinished uploads.${shared}`;
}

export function describeExpiry({ lifecycle: { is_custom: isCustom, rules } }) {
  if (isCustom) return `The bucket has custom lifecycle rules. ${THROUGH_S3} them.`;
  if (rules.length === 0) return "Off. Files stay until they are deleted.";
  return `Files are deleted ${plural(rules[0].days, "day")} after they are written.`;
}

/** "tidy: for tmp/, deletes files after 7 days". */
export function describeLifecycleRule(rule) {
  const filters = [
    rule.prefix ? shownPath(rule.prefix) : "all files",
    rule.size_above >= 0 && `above ${size(rule.size_above)}`,
    rule.size_below > 0 && `below ${size(rule.size_below)}`,
  ];
  const spared = rule.newer_versions ? `, except for the newest ${rule.newer_versions}` : "";
  const actions = [
    rule.days && `deletes files after ${plural(rule.days, "day")}`,
    rule.date_us && `deletes files from ${day(rule.date_us / 1000)} on`,
    rule.noncurrent_days && `removes kept versions after ${plural(rule.noncurrent_days, "day")}${spared}`,
    rule.expires_markers && "removes leftover delete markers",
    rule.abort_days && `aborts incomplete uploads after ${plural(rule.abort_days, "day")}`,
  ];
  const state = rule.is_enabled ? "" : " (disabled)";
  return `${rule.id}${state}: for ${filters.filter(Boolean).join(" ")}, ${actions.filter(Boolean).join("; ")}`;
}

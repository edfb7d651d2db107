/** The dialogs for a bucket's public access, quota and expiry. Each gets the bucket's `details`. */

import { shownPath } from "../files/paths.js";
import { ask, confirmDanger, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural, size } from "../parts/format.js";
import { isCount, numberField, numberIn } from "../parts/numbers.js";
import { activeNet } from "../past/safety.js";
import { ANYONE } from "../users/requests.js";
import { formatPolicy } from "./descriptions.js";
import { nameOf } from "./requests.js";

const UNITS = { TB: 2 ** 40, GB: 2 ** 30, MB: 2 ** 20, KB: 2 ** 10, bytes: 1 };
/** As in S3. */
const EXPIRY_DAYS_MAX = 2 ** 31 - 1;
const SIZE_RULE = "Enter a number, such as 500 or 1.5, and choose its unit. The maximum is 8,000 TB.";

/** "3 files (1.4 MB)". The server stops counting in a large bucket. */
export function describeUsage({ files, bytes, is_complete: isComplete }) {
  const over = isComplete ? "" : "over ";
  return `${over}${plural(files, "file")} (${over}${size(bytes)})`;
}

/** "Unfinished uploads use 5.0 MB.", or nothing if there are none. */
export function describeUploads({ upload_bytes: bytes }) {
  return bytes > 0 ? `Unfinished uploads use ${size(bytes)}.` : "";
}

/** Return the caption of the button for `changePublicAccess`, or null if it has nothing to offer. */
export function publicAccessAction({ policy, public: extent }) {
  if (policy === null) return null;
  if (policy.text === null) return policy.is_blocked ? null : "Make public";
  return policy.is_custom && !extent ? "Remove the policy" : "Make private";
}

export function changePublicAccess({ buckets }, bucket, details) {
  return (details.policy.text === null ? makePublic : removePolicy)(buckets, bucket, details);
}

async function makePublic(buckets, bucket, { policy }) {
  const name = shownPath(nameOf(bucket));
  const effects = [
    `The bucket has ${describeUsage(await buckets.usage(bucket))}. Everybody who can reach this server will be ` +
      "able to download these files and all future ones, without signing in.",
    "They need to know or guess a file's name, since listing and changing files still require a key.",
  ];
  if (!(await confirmDanger(`Make ${name} public?`, "Make public", effects))) return;
  await buckets.change(bucket, { public: true }, policy.etag);
  notify(`${name} is public. Open a file to copy its URL.`);
}

async function removePolicy(buckets, bucket, details) {
  const { policy, public: extent } = details;
  const name = shownPath(nameOf(bucket));
  const action = publicAccessAction(details);
  const title = action === "Make private" ? `Make ${name} private?` : `Remove the policy of ${name}?`;
  const effects = [
    extent && "Links and web sites that read its files without a key stop working. Share links stay valid.",
    policy.is_custom && "This removes the whole policy, including what it denies. Only an S3 client can set it again.",
    policy.is_custom && element("pre", { class: "policy", tabindex: "0" }, formatPolicy(policy)),
  ];
  if (!(await confirmDanger(title, action, effects))) return;
  await buckets.change(bucket, { public: false }, policy.etag);
  const isStillPublic = (await buckets.details(bucket)).public !== null;
  if (!isStillPublic) return notify(`Removed the public access to ${name}`);
  notify(`Removed the policy, but the permissions of the user ${ANYONE} keep ${name} public.`, { isProblem: true });
}

export async function changeQuota(page, bucket, { quota, versioned }) {
  const { buckets } = page;
  const oldBytes = quota?.prefix === bucket ? quota.bytes_max : null;
  const units = Object.keys(UNITS);
  const unit = element("select", { "aria-label": "Unit" }, units.map((each) => element("option", {}, each)));
  const [value, oldUnit] = oldBytes ? asTyped(oldBytes) : [null, "GB"];
  unit.value = oldUnit;
  const amount = numberField("quota", value, { autofocus: true });
  const bytes = () => Math.round(numberIn(amount) * UNITS[unit.value]);
  const isRemoval = (pressed) => pressed === "remove";
  const run = async (pressed) => {
    if (!isRemoval(pressed) && !(await confirmQuota(page, bucket, bytes()))) return false;
    await buckets.change(bucket, { quota_bytes: isRemoval(pressed) ? 0 : bytes() });
    return true;
  };
  const pressed = await ask({
    title: `Quota of ${shownPath(nameOf(bucket))}`,
    content: [
      element("p", {}, "Writes that would exceed the quota are refused. Deleting always works."),
      versioned ? element("p", {}, "Kept versions count too, so deleting a file frees no space while it is kept.") : "",
      element("p", {}, "Unfinished S3 uploads count until they are completed or aborted, or expire."),
      element("label", { for: amount.id }, "Maximum size"),
      element("div", { class: "together" }, amount, unit),
    ],
    buttons: [
      ...(oldBytes ? [{ name: "remove", text: "Remove the quota" }] : []),
      { name: "save", text: "Save", kind: "main" },
    ],
    check: (name) => (isRemoval(name) || isCount(bytes()) ? null : SIZE_RULE),
    run,
  });
  if (pressed) notify(isRemoval(pressed) ? "Removed the quota" : `The quota is ${size(bytes())}`);
}

/** Return the number and the largest unit that give exactly this many bytes, as in `[1.1, "GB"]`. */
function asTyped(bytes) {
  const candidates = Object.entries(UNITS).map(([unit, factor]) => [Number((bytes / factor).toFixed(3)), unit]);
  const exact = candidates.filter(([number, unit]) => Math.round(number * UNITS[unit]) === bytes);
  return exact.find(([number]) => number >= 1);
}

async function confirmQuota(page, bucket, bytesMax) {
  const used = await chargedBytes(page, bucket);
  if (used <= bytesMax) return true;
  const effect = `The bucket already uses ${size(used)}, counting kept versions and unfinished uploads. No file is deleted, but writes will fail.`;
  return confirmDanger("Set a quota below the bucket's size?", "Set the quota", [effect]);
}

/** Return what counts towards a bucket's quota. The server only tracks that exactly once there is a quota. */
async function chargedBytes({ buckets, kept }, bucket) {
  const { quota } = await buckets.details(bucket);
  if (quota?.prefix === bucket) return quota.bytes;
  const [usage, { rules }] = await Promise.all([buckets.usage(bucket), kept.rules(bucket)]);
  const ownRules = rules.filter(({ prefix }) => prefix.startsWith(bucket));
  const uploadBytes = usage.upload_bytes ?? 0; // During an upgrade, a server of 0.13.0 may have answered.
  return ownRules.reduce((sum, rule) => sum + rule.kept_bytes, usage.bytes + uploadBytes);
}

export async function changeExpiry(page, bucket, details) {
  const { buckets } = page;
  const oldDays = expiryDaysOf(details);
  const field = numberField("expiry-days", oldDays, { autofocus: true });
  const days = () => numberIn(field);
  const isRemoval = (pressed) => pressed === "remove";
  const run = async (pressed) => {
    if (!isRemoval(pressed) && !(await confirmExpiry(page, bucket, details, days()))) return false;
    await buckets.change(bucket, { expiry_days: isRemoval(pressed) ? 0 : days() }, details.lifecycle.etag);
    return true;
  };
  const pressed = await ask({
    title: `Expiry in ${shownPath(nameOf(bucket))}`,
    content: [
      element("p", {}, "Every file in the bucket is deleted once it is this old. S3 calls this a lifecycle rule."),
      element("label", { for: field.id }, "Days after a file is written"),
      field,
    ],
    buttons: [
      ...(oldDays ? [{ name: "remove", text: "Remove the expiry" }] : []),
      { name: "save", text: "Save", kind: "main" },
    ],
    check: (name) => (isRemoval(name) ? null : whyInvalidExpiry(days())),
    run,
  });
  if (pressed) notify(isRemoval(pressed) ? "Removed the expiry" : `Files expire after ${plural(days(), "day")}`);
}

function expiryDaysOf({ lifecycle }) {
  return lifecycle.rules[0]?.days ?? null;
}

/** Return whether to set an expiry. Ask first if it deletes files sooner than the current one. */
async function confirmExpiry({ buckets, cluster }, bucket, details, days) {
  if (days >= (expiryDaysOf(details) ?? Infinity)) return true;
  // Another admin may have ended the versioning while the dialog was open.
  const [usage, { versioned }] = await Promise.all([buckets.usage(bucket, { days }), buckets.details(bucket)]);
  const due = usage.due_files;
  const deletion = `${plural(due, "file")} will be deleted at once or by midnight UTC`;
  let now = due > 0 ? `${deletion}.` : "No file is that old yet.";
  if (!usage.is_complete) now = `At least ${deletion}, and possibly many more.`;
  const unlessInNet = activeNet(cluster) ? ", unless the safety net still has them" : "";
  return confirmDanger(`Delete files after ${plural(days, "day")}?`, "Let files expire", [
    `This applies to all future files, and to the ${describeUsage(usage)} in the bucket. ${now}`,
    versioned
      ? "Versioning keeps the last version of an expired file, within its own limits."
      : `Versioning is off, so expired files are gone for good${unlessInNet}.`,
  ]);
}

function whyInvalidExpiry(days) {
  if (!isCount(days)) return "Enter a whole number of days, such as 90.";
  return days > EXPIRY_DAYS_MAX ? `The maximum is ${plural(EXPIRY_DAYS_MAX, "day")}.` : null;
}

/** Shows a folder's retention rule and what it costs, and lets admins change it. As in S3, it is called versioning. */

import { isBucket } from "../buckets/requests.js";
import { shownPath, starred } from "../files/paths.js";
import { ask, attempt, confirmDanger, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural, size } from "../parts/format.js";
import { isCount, numberField, numberIn } from "../parts/numbers.js";
import { ruleFor } from "./requests.js";

/** As in `rules.py`. */
const [DAYS_MAX, VERSIONS_MAX] = [11_574_074, 10 ** 9];

/** Return why versions can't be kept for so many days, or null. */
export function whyTooManyDays(days) {
  return days > DAYS_MAX ? `The maximum is ${plural(DAYS_MAX, "day")}.` : null;
}

/**
 * Return the `rule` that applies to a folder, its `own` one even if it has ended, whether it `hasInner` rules for
 * longer prefixes, whether the rules `keepAll` of its files, the `locked` rule that protects it, the rule with its
 * `objectLock`, and whether the user `isAdmin`.
 */
export async function loadRules({ kept }, folder, signal = null) {
  const { rules, isAdmin } = await kept.rules(folder, signal);
  let rule = ruleFor(folder, rules);
  // What a rule costs is only counted for its whole prefix.
  if (rule && rule.prefix !== folder) rule = ruleFor(folder, (await kept.rules(rule.prefix, signal)).rules);
  const hasInner = rules.some(({ prefix, state }) => state !== "ended" && prefix.length > folder.length);
  const covers = (prefix) => folder.startsWith(prefix);
  const locked = rules.findLast((each) => each.locked && covers(each.prefix) && !each.unlocked.some(covers));
  const objectLock = rules.find((each) => each.object_lock && covers(each.prefix));
  const hasGap = rules.some(({ prefix, state }) => state === "suspended" && prefix.length > folder.length);
  const keepAll = rule?.state === "keeping" && !hasGap;
  return { rule, locked, objectLock, own: rules.find(({ prefix }) => prefix === folder), hasInner, keepAll, isAdmin };
}

/** Say what is kept, what that costs, and what protects it. */
export function describeRules(rules, folder) {
  const { rule, locked } = rules;
  const sentences = [describeRule(rules, isBucket(folder) ? "bucket" : "folder")];
  if (rule?.state === "keeping" && locked) sentences.push(`They are protected ${describeLimits(locked)}, even from admins.`);
  if (rule?.object_lock) sentences.push("The bucket has S3 Object Lock, so versioning can't be turned off.");
  return sentences.join(" ");
}

/** Say what is kept of a "folder" or "bucket", and what that costs. */
export function describeRule({ rule, own, hasInner }, noun) {
  const cost = (of) => `${plural(of.kept_versions, "kept version")}, ${size(of.kept_bytes)}`;
  const inner = hasInner ? ", except in some parts of it" : "";
  if (!rule && own) return `Versioning was turned off. This ${noun} still has ${cost(own)}.`;
  if (!rule) return `Versioning is off for this ${noun}${inner}.`;
  const where = rule.prefix === "" ? "of all files" : `in ${shownPath(starred(rule.prefix))}`;
  // The server reports 0 to users who may read only a part of what the rule covers.
  const held = rule.prefix === own?.prefix || rule.kept_versions ? `: ${cost(rule)}` : "";
  if (rule.state === "suspended") return `Versioning ${where} is suspended${held}.`;
  return `Versions ${where} are kept ${describeLimits(rule)}${held}.`;
}

function describeLimits(rule) {
  const age = rule.days ? `for ${plural(rule.days, "day")}` : rule.versions ? "at any age" : "for ever";
  const number = rule.versions ? `, up to ${plural(rule.versions, "version")} of each file` : "";
  return age + number;
}

/** Return whether the user accepts that new limits remove what is already kept; null if there is nothing to ask. */
async function confirmLimits(kept, folder, limits, { rule, own }) {
  const isTighter = (old) => ["days", "versions"].some((key) => (limits[key] ?? Infinity) < (old[key] ?? Infinity));
  const looser = [own, rule].find((old) => old && isTighter(old));
  // Even a first rule can remove versions: those that an outer rule kept before it was turned off.
  const count = await kept.countRemovals(folder, limits);
  if (!count && (!looser || own?.kept_versions === 0)) return null;
  const before = looser ? `were kept ${describeLimits(looser)}, and ` : "";
  const change = `Versions ${before}will be kept ${describeLimits(limits)}.`;
  const effect = `${change} Saving removes ${plural(count, "kept version")} at once. This can't be undone.`;
  return confirmDanger("Remove versions for good?", "Save and remove", [effect]);
}

/** Return whether to protect versions, or to protect them for longer. */
function confirmProtection({ state }, limits) {
  const isUnrestricted = state?.servers.some(({ status }) => status?.members_restricted === false);
  const loophole = element(
    "p",
    { class: "note warn" },
    element(
      "span",
      {},
      "An admin of all files can still add a server, and lift this protection as its operator. To prevent that, run ",
      element("code", {}, "quintet-fs members restrict"),
      ".",
    ),
  );
  return confirmDanger("Protect the versions?", "Save and protect", [
    `Replaced and deleted versions will be protected ${describeLimits(limits)}, even if the disks fill up.`,
    "Until then, they count towards quotas, and their bucket can't be deleted.",
    "Afterwards, only the operator on a server's machine can shorten versioning or turn it off.",
    isUnrestricted && loophole,
  ]);
}

/** Ask for the limits of a folder's own rule, and set or end it. `protects` preselects its protection. */
export async function changeRule({ kept, cluster }, folder, rules, { protects = false } = {}) {
  const own = rules.rule?.prefix === folder ? rules.rule : undefined;
  const days = numberField("days", rules.rule?.days, { placeholder: "For ever", autofocus: true });
  const isProtected = Boolean(rules.locked || rules.objectLock);
  const versions = numberField("versions", rules.rule?.versions, { placeholder: "Any number" });
  const wasLocked = Boolean(own?.locked);
  const lock = element("input", { type: "checkbox", id: "lock", checked: wasLocked || protects, disabled: wasLocked });
  const locks = () => lock.checked && !wasLocked;
  const check = (name) => {
    if (name === "end") return null;
    if (Number.isNaN(numberIn(days))) return "Enter a number of days, such as 30, or leave the field empty.";
    if (!isCount(numberIn(versions) ?? 1)) return "Enter a whole number of versions, or leave the field empty.";
    if (numberIn(days) === 0) return "Give more than 0 days, or leave the field empty.";
    if (locks() && numberIn(days) === null) return "Protection needs a number of days.";
    if (wasLocked && (numberIn(days) ?? Infinity) < (own.days ?? Infinity)) {
      return `The versions are protected ${describeLimits(own)}, so that period can only be lengthened.`;
    }
    if (rules.locked && (numberIn(days) ?? Infinity) < (rules.locked.days ?? Infinity)) {
      return `The versions are protected ${describeLimits(rules.locked)}, so they can't be kept for less.`;
    }
    if ((lock.checked || isProtected) && numberIn(versions) !== null) {
      return "Protection keeps every version, so leave their number empty.";
    }
    if (numberIn(versions) > VERSIONS_MAX) return `The maximum is ${plural(VERSIONS_MAX, "version")}.`;
    return whyTooManyDays(numberIn(days));
  };
  const protection = "Protect the versions, so that not even admins can remove them";
  const canEnd = own && !wasLocked && !own.object_lock;
  const ending = canEnd ? [{ name: "end", text: "Turn off" }] : [];
  const pressed = await ask({
    title: `Versioning for ${shownPath(folder) || "all files"}`,
    content: [
      element("p", {}, describeRules(rules, folder)),
      element("p", { class: "hint" }, "Versioning keeps replaced and deleted files, so that you can undo changes."),
      element("label", { for: days.id }, "Days after a version is replaced or deleted"),
      days,
      element("label", { for: versions.id }, "Versions of each file"),
      versions,
      element("p", { class: "hint" }, `Versions beyond these limits are removed for good.${canEnd ? " Turning it off removes none." : ""}`),
      element("label", { class: "choice" }, lock, protection),
    ],
    buttons: [...ending, { name: "save", text: "Save", kind: "main" }],
    check,
  });
  const limits = { days: numberIn(days), versions: numberIn(versions) };
  if (!pressed) return;
  await attempt(async () => {
    if (pressed === "end") {
      await kept.endRule(folder);
      notify("Turned off versioning");
      return;
    }
    // Another admin may have lengthened or protected the rule while the dialog was open.
    const current = await loadRules({ kept }, folder);
    const acceptsLoss = await confirmLimits(kept, folder, limits, current);
    if (acceptsLoss === false) return;
    const extendsLock = current.own?.locked && (limits.days ?? Infinity) > (current.own.days ?? Infinity);
    if ((locks() || extendsLock) && !(await confirmProtection(cluster, limits))) return;
    await kept.setRule(folder, limits, locks(), acceptsLoss);
    notify(`Versioning keeps versions ${describeLimits(limits)}`);
  });
}

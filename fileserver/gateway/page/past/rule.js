/** Shows the rule that keeps a folder's versions and what it costs, and lets admins change it. */

import { shownPath } from "../files/paths.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural, size } from "../parts/format.js";
import { ruleFor } from "./requests.js";

/**
 * Return the `rule` that applies to a folder, its `own` one even if it has ended, whether it `hasInner` rules for
 * longer prefixes, and whether the user `isAdmin`.
 */
export async function loadRules({ kept }, folder, signal = null) {
  const { rules, isAdmin } = await kept.rules(folder, signal);
  let rule = ruleFor(folder, rules);
  // What a rule costs is only counted for its whole prefix.
  if (rule && rule.prefix !== folder) rule = ruleFor(folder, (await kept.rules(rule.prefix, signal)).rules);
  const hasInner = rules.some(({ prefix, state }) => state !== "ended" && prefix.length > folder.length);
  return { rule, own: rules.find(({ prefix }) => prefix === folder), hasInner, isAdmin };
}

/** Say in a sentence or two what is kept, and what that costs. */
export function describeRules({ rule, own, hasInner }) {
  const cost = (of) => `${plural(of.kept_versions, "kept version")}, ${size(of.kept_bytes)}`;
  if (!rule && own) return `This folder's rule has ended. It still has ${cost(own)}.`;
  if (!rule) return `No rule keeps this folder's versions${hasInner ? ", but some parts of it have rules" : ""}.`;
  const where = rule.prefix === "" ? "of all files" : `in ${shownPath(rule.prefix)}`;
  // The server reports 0 to users who may read only a part of what the rule covers.
  const held = rule.prefix === own?.prefix || rule.kept_versions ? `: ${cost(rule)}` : "";
  if (rule.state === "suspended") return `Keeping versions ${where} is suspended${held}.`;
  return `Versions ${where} are kept ${describeLimits(rule)}${held}.`;
}

function describeLimits(rule) {
  const age = rule.days ? `for ${plural(rule.days, "day")}` : rule.versions ? "at any age" : "for ever";
  const number = rule.versions ? `, up to ${plural(rule.versions, "version")} of each file` : "";
  return age + number;
}

/** Return whether to set new limits. Ask first if they can remove what is already kept. */
async function confirmLimits(limits, { rule, own }) {
  const isTighter = (old) => ["days", "versions"].some((key) => (limits[key] ?? Infinity) < (old[key] ?? Infinity));
  const looser = [own, rule].find((old) => old && isTighter(old));
  if (!looser || own?.kept_versions === 0) return true;
  const change = `Versions were kept ${describeLimits(looser)}, and will be kept ${describeLimits(limits)}.`;
  const pressed = await ask({
    title: "Remove versions for good?",
    content: [element("p", {}, `${change} Those beyond the new limits are removed at once. This can't be undone.`)],
    buttons: [{ name: "remove", text: "Save and remove", kind: "danger" }],
  });
  return pressed !== null;
}

/** Ask for the limits of a folder's own rule, and set or end it. */
export async function changeRule({ kept }, folder, rules) {
  const own = rules.rule?.prefix === folder ? rules.rule : undefined;
  const field = (id, value, properties) => element("input", { type: "number", id, value, ...properties });
  const days = field("days", rules.rule?.days, { min: "0", step: "any", placeholder: "For ever", autofocus: true });
  const versions = field("versions", rules.rule?.versions, { min: "1", placeholder: "Any number" });
  const limitIn = ({ value }) => (value === "" ? null : Number(value));
  const pressed = await ask({
    title: folder === "" ? "Keep versions of all files" : `Keep versions in ${shownPath(folder)}`,
    content: [
      element("p", {}, describeRules(rules)),
      element("label", { for: days.id }, "Days after a version is replaced or deleted"),
      days,
      element("label", { for: versions.id }, "Versions of each file"),
      versions,
      element("p", { class: "hint" }, "Versions beyond these limits are removed for good. Ending a rule removes none."),
    ],
    buttons: [...(own ? [{ name: "end", text: "End the rule" }] : []), { name: "save", text: "Save", kind: "main" }],
    check: () => (limitIn(days) === 0 ? "Give more than 0 days, or leave the field empty." : null),
  });
  const limits = { days: limitIn(days), versions: limitIn(versions) };
  if (!pressed || (pressed === "save" && !(await confirmLimits(limits, rules)))) return;
  await attempt(async () => {
    await (pressed === "end" ? kept.endRule(folder) : kept.setRule(folder, limits.days, limits.versions));
    notify(pressed === "end" ? "The rule has ended" : "The rule is saved");
  });
}

/** Shows the rule that keeps a folder's versions and what it costs, and lets admins change it. */

import { shownPath } from "../files/paths.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural, size } from "../parts/format.js";
import { ruleFor } from "./requests.js";

/** Return the `rule` that applies to a folder, its `own` one even if it has ended, and whether the user `isAdmin`. */
export async function loadRules({ kept }, folder, signal = null) {
  const { rules, isAdmin } = await kept.rules(folder, signal);
  let rule = ruleFor(folder, rules);
  // What a rule costs is only counted for its whole prefix.
  if (rule && rule.prefix !== folder) rule = ruleFor(folder, (await kept.rules(rule.prefix, signal)).rules);
  return { rule, own: rules.find(({ prefix }) => prefix === folder), isAdmin };
}

/** Say in a sentence or two what is kept, and what that costs. */
export function describeRules({ rule, own }) {
  const cost = (of) => `${plural(of.kept_versions, "kept version")}, ${size(of.kept_bytes)}`;
  if (!rule && own) return `This folder's rule has ended. It still has ${cost(own)}.`;
  if (!rule) return "No rule keeps this folder's versions.";
  const where = rule.prefix === "" ? "of all files" : `in ${shownPath(rule.prefix)}`;
  if (rule.state === "suspended") return `Keeping versions ${where} is suspended: ${cost(rule)}.`;
  const age = rule.days ? `for ${plural(rule.days, "day")}` : rule.versions ? "at any age" : "for ever";
  const number = rule.versions ? `, up to ${plural(rule.versions, "version")} of each file` : "";
  return `Versions ${where} are kept ${age}${number}: ${cost(rule)}.`;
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
  if (!pressed) return;
  await attempt(async () => {
    await (pressed === "end" ? kept.endRule(folder) : kept.setRule(folder, limitIn(days), limitIn(versions)));
    notify(pressed === "end" ? "The rule has ended" : "The rule is saved");
  });
}

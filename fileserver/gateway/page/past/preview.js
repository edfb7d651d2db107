/** Shows what an undo would do, before it does anything. The plan comes from the server. */

import { shownPath } from "../files/paths.js";
import { someOf } from "../files/questions.js";
import { ask } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural } from "../parts/format.js";

const EXPLAINED_MAX = 5;
const MAY_BE_ONLY_COPY = "it may be the only copy of a deleted file that doesn't come back";

/**
 * Plan to undo some periods as far as possible.
 *
 * @param {boolean} areIndependent whether each period has both halves of its moves
 * @returns the `plan`, the `periods` that carry it out, and the `spared` paths that these no longer cover
 */
export async function planAll({ kept }, wanted, areIndependent = false) {
  const periods = [...wanted];
  const plans = [];
  const spared = [];
  for (const period of periods) plans.push(await kept.planUndo(period));
  // Any written file may be the only copy of one that doesn't come back. The server only sees that within a period.
  const leavesFilesOut = plans.some((plan) => isIncomplete(plan) || plan.skipped.length > 0);
  if (periods.length > 1 && !areIndependent && leavesFilesOut) {
    for (const [index, { broughtBack, replaced, deleted, notKept, skipped, reasons }] of plans.entries()) {
      if (notKept.length === 0) continue;
      periods[index] = { ...periods[index], only_deletes: true };
      plans[index] = await kept.planUndo(periods[index]);
      const changed = new Set(changedBy(plans[index]));
      const left = [...broughtBack, ...replaced, ...deleted, ...skipped].filter((path) => !changed.has(path));
      plans[index].skipped.push(...left);
      plans[index].reasons.push(...left.map((path) => [path, MAY_BE_ONLY_COPY]), ...reasons);
      spared.push(...left);
    }
  }
  const joined = Object.keys(plans[0]).map((key) => [key, join(plans.map((plan) => plan[key]))]);
  return { periods, spared, plan: Object.fromEntries(joined) };
}

/** Add up counts, or merge lists of paths. */
function join(values) {
  return Array.isArray(values[0]) ? [...new Set(values.flat())].sort() : values.reduce((sum, each) => sum + each);
}

/** Return the paths that a plan changes. */
export function changedBy({ broughtBack, replaced, deleted, postponed }) {
  return [...broughtBack, ...replaced, ...deleted, ...postponed];
}

/** Return whether a plan leaves out files whose earlier state isn't known. */
export function isIncomplete({ unknown, unknownFolders }) {
  return unknown.length + unknownFolders.length > 0;
}

/** Show a plan, and return whether the user wants it. One that is empty or forbidden can only be closed. */
export async function confirmPlan({ rights }, plan, title, introduction) {
  const changed = changedBy(plan);
  const forbidden = changed.filter((path) => !rights.mayChange(path));
  let obstacle = null;
  if (changed.length === 0) obstacle = "There is nothing that can be undone.";
  if (forbidden.length > 0) obstacle = `You may not change ${someOf(forbidden)}. Choose a folder that you may change.`;
  const warning = obstacle ?? describeRisks(plan);
  const undo = { name: "undo", text: `Undo ${plural(changed.length, "file")}`, kind: plan.deleted.length > 0 ? "danger" : "main" };
  const pressed = await ask({
    title,
    content: [
      element("p", {}, introduction),
      element("ul", { class: "effects" }, effectsOf(plan)),
      warning ? element("p", { class: "note warn" }, warning) : "",
    ],
    buttons: [obstacle ? { name: "close", text: "Close" } : undo],
    canCancel: !obstacle,
  });
  return pressed === "undo";
}

/** Return a paragraph for each of the first files that are in the way, with its entry in `reasons`. */
export function explainSkips(paths, reasons) {
  const byPath = new Map(reasons);
  const line = (path) => (byPath.has(path) ? `${shownPath(path)}: ${byPath.get(path)}.` : shownPath(path));
  const lines = paths.slice(0, EXPLAINED_MAX).map(line);
  if (paths.length > EXPLAINED_MAX) lines.push(`and ${plural(paths.length - EXPLAINED_MAX, "other")}`);
  return lines.map((text) => element("p", { class: "hint" }, text));
}

function effectsOf({ broughtBack, replaced, deleted, postponed, skipped, reasons, unknown, unknownFolders }) {
  const item = (summary, detail) => element("li", {}, element("strong", {}, summary), element("p", { class: "hint" }, detail));
  const effect = (verb, paths, rest = "") => paths.length > 0 && item(`${verb} ${plural(paths.length, "file")}${rest}`, someOf(paths));
  const folders = unknownFolders.map((prefix) => shownPath(prefix) || "any folder").join(", ");
  return [
    effect("Brings back", broughtBack),
    effect("Returns", replaced, " to an earlier version"),
    effect("Deletes", deleted, " that these changes created"),
    effect("Continues with", postponed, " in further steps"),
    skipped.length > 0 &&
      element("li", {}, element("strong", {}, `Skips ${plural(skipped.length, "file")}`), explainSkips(skipped, reasons)),
    effect("Skips", unknown, " whose earlier state is no longer kept"),
    folders !== "" && item("May miss older changes", `They are no longer known in ${folders}.`),
  ];
}

function describeRisks({ final, postponed, expiring, withoutExpiry }) {
  const risks = [
    final.length > 0 &&
      `Versioning is off for ${plural(final.length, "file")} that this replaces or deletes, so that may be final.`,
    postponed.length > 0 && "Each step can push files out of the history before a later one has brought them back.",
    expiring > 0 && `${plural(expiring, "file")} will expire, but may have been permanent before.`,
    withoutExpiry > 0 && `${plural(withoutExpiry, "file")} will have no expiry, but may have had one.`,
  ];
  return risks.filter(Boolean).join(" ");
}

/** Every Undo button ends here, in `POST /undo`. That never overwrites a later change. */

import { commonPrefix, parentOf, shownPath } from "../files/paths.js";
import { finalityWarning, someOf } from "../files/questions.js";
import { ask, attempt, dismissNotices, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural } from "../parts/format.js";
import { withExpiryNotes } from "./expiry_notes.js";
import { confirmLoss } from "./losses.js";
import { findMovedOn } from "./moved_on.js";
import { changedBy, confirmPlan, explainSkips, isIncomplete, planAll } from "./preview.js";
import { Forgotten, InTheWay, WouldLose } from "./requests.js";
import { safetyOfRemoving } from "./safety.js";

const COUNTS = ["undone", "expired", "blocked", "withoutExpiry", "expiring"];
const PARTLY_KEPT = "Neither versioning nor the history has kept all of the earlier files. The rest can be undone:";
const IN_STEPS = "Only the history has the earlier files, and they are too much for one step:";

/** Return the period of one transaction, limited to the smallest folder that has all of these paths. */
export function periodOf(version, paths) {
  return { prefix: commonPrefix(paths), since: version, until: version };
}

/** Return a notice's button that undoes some periods in turn, and passes the total to `report`; null for none. */
export function undoAction(page, periods, report, options = {}) {
  const undo = async () => {
    const total = await undoAll(page, periods, options);
    if (total !== null) report(total);
  };
  const run = () => attempt(undo, { canRepeat: true }); // The notice with the button is gone by then.
  return periods.length > 0 ? { text: "Undo", run } : null;
}

/** Say what an undo has done, and what it has left alone. */
export function notifyUndone(text, total, action = null) {
  const done = total.undone > 0 ? text : "Nothing was changed";
  const skipped = total.skipped.length > 0 ? `. Skipped ${someOf(total.skipped)}` : "";
  const unknown = total.unknown.length > 0 ? `. No longer kept: ${someOf(total.unknown)}` : "";
  notify(withExpiryNotes(done + skipped + unknown, total), { action });
}

/**
 * Undo periods in turn. If files are in the way or no longer kept, offer to undo the rest.
 *
 * @param {boolean} options.needsKnownFolders whether to throw instead if a whole folder's past is unknown
 * @param {boolean} options.areIndependent see `planAll`
 * @param {boolean} options.hasMoves whether the periods are moves, whose files may have moved again
 * @param {(period, path) => boolean} options.concerns whether it is worth saying that a period has left a file alone
 * @returns the total, with the set of `effective` periods that have changed something; null if the user has declined
 */
export async function undoAll(page, periods, options = {}) {
  const { needsKnownFolders = false, areIndependent = false, hasMoves = false, concerns = () => true, ...agreed } = options;
  const start = hasMoves ? await withoutMovedOn(page, periods) : { periods, spared: [] };
  if (start === null) return null;
  const { spared } = start;
  const results = [];
  const effective = new Set();
  const undone = () => results.reduce((sum, each) => sum + each.undone, 0);
  let skips = agreed;
  let remaining = [...start.periods];
  while (remaining.length > 0) {
    if (undone() > 0) notify(`Undid the changes to ${plural(undone(), "file")} so far…`);
    try {
      const result = await page.kept.undo(remaining[0], skips);
      if (result.undone > 0) effective.add(remaining[0]);
      if (result.postponed > 0 && result.undone > 0) {
        // The last step names the files that are left alone.
        results.push({ ...result, skipped: [], unknown: [], expired: 0, blocked: 0 });
        continue;
      }
      const isConcerned = (path) => concerns(remaining[0], path);
      results.push({ ...result, skipped: result.skipped.filter(isConcerned), unknown: result.unknown.filter(isConcerned) });
      remaining.shift();
    } catch (error) {
      let isWanted;
      if (error instanceof InTheWay && !skips.skipsChanged) {
        results.push(error.done);
        const planned = areIndependent ? remaining.slice(0, 1) : remaining;
        const rest = await planAll(page, planned);
        remaining = [...rest.periods, ...remaining.slice(planned.length)];
        spared.push(...rest.spared);
        isWanted = await askToSkip([...new Set([...error.paths, ...rest.plan.skipped])], rest.plan.reasons, undone());
        skips = { ...skips, skipsChanged: true };
      } else if (error instanceof Forgotten && !skips.skipsUnknown && !(needsKnownFolders && error.isAboutFolders)) {
        const rest = await planAll(page, remaining, areIndependent);
        if (changedBy(rest.plan).length + undone() === 0) throw error;
        const question = error.needsSteps ? ["Undo in several steps?", IN_STEPS] : ["Only a part can be undone", PARTLY_KEPT];
        isWanted = await confirmPlan(page, rest.plan, ...question);
        remaining = rest.periods;
        spared.push(...rest.spared);
        skips = { ...skipsOf(rest.plan), skipsUnknown: true };
      } else if (error instanceof WouldLose) {
        isWanted = await confirmLoss(error, "Undo");
        skips = { ...skips, allowsLoss: true };
      } else throw error;
      if (isWanted) continue;
      if (undone() > 0) notify(`Stopped after undoing the changes to ${plural(undone(), "file")}`);
      return null;
    }
  }
  const total = totalOf(results);
  return { ...total, effective, skipped: [...new Set([...total.skipped, ...spared])].sort() };
}

/** Ask before skipping the files that have moved again. Return the other `periods` and the `spared` paths, or null. */
async function withoutMovedOn(page, periods) {
  const rest = [];
  const reasons = [];
  for (const period of periods) {
    const found = await findMovedOn(page, period);
    if (!found.areAll) rest.push(period);
    // An undo can't leave out single files of a period.
    const effect = found.areAll ? "" : ", so undoing the rest puts a copy at its old path";
    for (const [path, why] of found.reasons) reasons.push([path, why + effect]);
  }
  const spared = reasons.map(([path]) => path);
  return spared.length === 0 || (await askToSkip(spared, reasons, 0)) ? { periods: rest, spared } : null;
}

/** Return what the user has agreed to skip by confirming a plan. */
function skipsOf(plan) {
  return { skipsChanged: plan.skipped.length > 0, skipsUnknown: isIncomplete(plan) || plan.postponed.length > 0 };
}

/** Add up the results of undos. */
export function totalOf(results) {
  const sums = COUNTS.map((key) => [key, results.reduce((sum, each) => sum + each[key], 0)]);
  const paths = ["skipped", "unknown"].map((key) => [key, [...new Set(results.flatMap((each) => each[key]))].sort()]);
  return { ...Object.fromEntries([...sums, ...paths]), inverses: results.toReversed().flatMap((each) => each.inverses) };
}

async function askToSkip(paths, reasons, undone) {
  const isOne = paths.length === 1;
  const state = undone > 0 ? `The changes to ${plural(undone, "other file")} are undone.` : "Nothing was changed yet.";
  const pressed = await ask({
    title: `${plural(paths.length, "file")} ${isOne ? "is" : "are"} in the way`,
    content: [...explainSkips(paths, reasons), element("p", {}, state)],
    buttons: [{ name: "skip", text: `Skip ${isOne ? "it" : "them"} and undo the rest`, kind: "main" }],
  });
  return pressed !== null;
}

/** Undo all changes of a period after a preview. `description` says which changes those are. */
export function undoPeriod(page, period, description) {
  return attempt(async () => {
    notify("Preparing the preview…");
    const { periods, plan } = await planAll(page, [period]).finally(dismissNotices);
    if (!(await confirmPlan(page, plan, "Undo these changes?", description))) return;
    notify(`Undoing the changes to ${plural(changedBy(plan).length, "file")}…`);
    const total = await undoAll(page, periods, skipsOf(plan));
    if (total === null) return;
    const action = undoAction(page, total.inverses, (again) => notifyUndone("The changes apply again", again));
    notifyUndone(`Undid the changes to ${plural(total.undone, "file")}`, total, action);
  });
}

/** Return whether the history offers to undo a change. An expiry is nobody's mistake. */
export function mayUndo({ rights }, { path, what }) {
  return what !== "expire" && rights.mayChange(path);
}

/** Undo a change from the history with its whole transaction. The page can't see all of that, so it always asks. */
export function undoChange(page, change) {
  return attempt(async () => {
    if (!(await confirmUndo(page, change))) return;
    // The other half of a rename can be anywhere. But beyond the history, only the folders under a rule are known.
    for (const prefix of prefixesOf(change.path)) {
      try {
        const period = { prefix, since: change.version, until: change.version };
        const total = await undoAll(page, [period], { needsKnownFolders: prefix !== change.path, hasMoves: Boolean(change.rename) });
        if (total !== null) reportChange(page, change, prefix, total);
        return;
      } catch (error) {
        if (!(error instanceof Forgotten && error.isAboutFolders) || prefix === change.path) throw error;
      }
    }
  });
}

/** Return the folders that a file is in, from the top one down, and then the file. */
function prefixesOf(path) {
  return path === "" ? [""] : [...prefixesOf(parentOf(path)), path];
}

async function confirmUndo(page, { path, version, what, rename }) {
  const name = shownPath(path);
  // The undo itself reports any other obstacle, since it covers the whole transaction.
  const plan = await page.kept.planUndo({ prefix: path, since: version, until: version }).catch(() => null);
  if (plan?.unknown.includes(path)) throw new Forgotten({ unknown: { files: [path], prefixes: [] } });
  const deletes = what !== "delete" && !rename && !(await page.kept.existedBefore(path, version));
  let effect = `${name} returns to its state just before this change.`;
  if (what === "delete") effect = `${name} comes back.`;
  if (rename?.from && rename.to) effect = `${shownPath(rename.to)} moves back to ${shownPath(rename.from)}.`;
  if (deletes) effect = `This deletes ${name}, unless it existed before this change.`;
  const others =
    "Files that were changed in the same step, as in a rename, return to their earlier state too. " +
    "Any that this step created are deleted. Later changes are never overwritten.";
  const current = what === "delete" ? null : await page.files.info(path);
  const mayBeFinal = current !== null && (await safetyOfRemoving(page, [current])).final.length > 0;
  const pressed = await ask({
    title: `Undo version ${version}?`,
    content: [element("p", {}, effect), element("p", { class: "hint" }, others), mayBeFinal ? finalityWarning("this file") : ""],
    buttons: [{ name: "undo", text: deletes ? "Undo and delete" : "Undo", kind: deletes ? "danger" : "main" }],
  });
  return pressed !== null;
}

function reportChange(page, { version }, prefix, total) {
  const limit = prefix === "" ? "" : `. Changes outside ${shownPath(prefix)} are no longer known`;
  const action = undoAction(page, total.inverses, (again) => notifyUndone(`Version ${version} applies again`, again));
  notifyUndone(`Undid version ${version} in ${plural(total.undone, "file")}${limit}`, total, action);
}

/** Name the files that an action has left alone, if there are any. */
export function complain(why, paths) {
  if (paths.length > 0) notify(`${why}: ${someOf(paths)}`, { isProblem: true });
}

/** Undoes the deletions of many files, in as few periods as possible. A file that was renamed isn't deleted. */

import { pastAddress } from "../addresses.js";
import { isDeletion, listChanges } from "../changes/requests.js";
import { commonPrefix, shownPath } from "../files/paths.js";
import { someOf } from "../files/questions.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element, fill } from "../parts/elements.js";
import { ago, plural } from "../parts/format.js";
import { notifyUndone, totalOf, undoAll } from "./undo.js";

/** Files that the same person deletes within this time of each other are offered together. */
const TOGETHER_MS = 60_000;
/** Well below the limit of `POST /undo`. */
const UNDONE_AT_ONCE = 10_000;
/** How many of the cluster's latest changes count as recent. That is about what a full history holds. */
const RECENT_VERSIONS = 500_000;

/** Ask which of the recent deletions in a folder to undo, and do it. */
export async function chooseDeletionToUndo(page, folder) {
  const where = folder === "" ? "" : ` in ${shownPath(folder)}`;
  const changes = await attempt(() => recentChanges(page, folder));
  if (changes === undefined) return;
  const deletions = deletionsIn(changes, page.rights);
  if (deletions.length === 0) {
    const first = await attempt(() => page.kept.deleted(folder).next());
    if (first?.value?.length > 0) location.hash = pastAddress(folder);
    else notify(`The history knows of no deleted files${where}${page.rights.mayChange(folder) ? "" : " that you may change"}`);
    return;
  }
  const names = element("p", { role: "status" });
  const showNames = () => fill(names, someOf(deletions[choice.selectedIndex].files.map(({ path }) => path)));
  const choice = element(
    "select",
    { id: "deletion", autofocus: true, onchange: showNames },
    deletions.map(({ files, client, atMs }) =>
      element("option", {}, `${plural(files.length, "file")}, deleted ${ago(atMs)} by ${client ?? "somebody"}`),
    ),
  );
  showNames();
  const pressed = await ask({
    title: `Undo a deletion${where}?`,
    content: [
      element("label", { for: "deletion" }, "Which"),
      choice,
      names,
      element("p", { class: "hint" }, "Files that exist again are left as they are."),
    ],
    buttons: [{ name: "undo", text: "Undo", kind: "main" }],
  });
  if (!pressed) return;
  await attempt(async () => {
    const { files } = deletions[choice.selectedIndex];
    report(await undoAll(page, periodsOf(files, changes), { skipsChanged: true, concerns: concerning(files) }));
  });
}

async function recentChanges(page, folder) {
  const from = Math.max(1, (await page.kept.latestVersion(folder)) - RECENT_VERSIONS);
  return (await listChanges(page, { prefix: folder, since: 1 }, { from })).changes;
}

/** Bring back deleted files of a folder, given their last kept versions. Those that exist again stay as they are. */
export async function undoDeletionsOf(page, folder, entries) {
  const sinceMs = entries.reduce((least, { atMs }) => Math.min(least, atMs ?? 0), Infinity);
  const { changes } = await listChanges(page, { prefix: folder, since: new Date(sinceMs).toISOString() });
  const keptVersions = new Map(entries.map(({ path, version }) => [path, version]));
  const later = changes.filter((change) => isDeletion(change) && change.version > keptVersions.get(change.path));
  const files = [...new Map(later.map((change) => [change.path, change])).values()];
  const options = { skipsChanged: true, skipsUnknown: true, concerns: concerning(files) };
  const total = await undoAll(page, periodsOf(files, changes), options);
  if (total === null) return;
  // A common period can reach back beyond what the rule has kept of a file, although its own deletion is known.
  const unknown = new Set(total.unknown);
  const own = files.filter(({ path }) => unknown.has(path)).map((file) => periodOf([file]));
  const rest = await undoAll(page, own, options);
  report(rest && totalOf([{ ...total, unknown: [] }, rest]));
}

/** Return a test for whether a period has the wanted deletion of a file. It may have others too, and skips those. */
function concerning(files) {
  const versions = new Map(files.map(({ path, version }) => [path, version]));
  return ({ since, until }, path) => since <= versions.get(path) && versions.get(path) <= until;
}

function report(total) {
  if (total !== null) notifyUndone(`Undid the deletion of ${plural(total.undone, "file")}`, total);
}

/**
 * Return periods with these deletions, newest first. `changes` are all changes since the first one, newest first.
 *
 * Another deletion ends a period, unless its file exists by the time that the period is undone, and so is skipped.
 */
function periodsOf(files, changes) {
  const wanted = new Set(files.map(({ version }) => version));
  const latest = new Map(changes.toReversed().map(({ path, what }) => [path, what]));
  const existing = new Set([...latest.keys()].filter((path) => ["write", "append"].includes(latest.get(path))));
  const runs = [[]];
  let inRun = new Set();
  const endRun = () => {
    for (const path of inRun) existing.add(path);
    inRun = new Set();
    runs.push([]);
  };
  const byDate = new Map();
  for (const change of changes.filter(isDeletion)) {
    if (!byDate.has(change.date)) byDate.set(change.date, []);
    byDate.get(change.date).push(change);
  }
  for (const together of byDate.values()) {
    // A period can't split a transaction, whose changes share a date. So it has to end before all of them.
    if (together.some(({ path }) => inRun.has(path))) endRun();
    for (const change of together) {
      const isWanted = wanted.has(change.version);
      if (isWanted ? runs.at(-1).length === UNDONE_AT_ONCE : !existing.has(change.path)) endRun();
      if (!isWanted) continue;
      runs.at(-1).push(change);
      inRun.add(change.path);
    }
  }
  return runs.filter((run) => run.length > 0).map(periodOf);
}

function periodOf(deletions) {
  const prefix = commonPrefix(deletions.map(({ path }) => path));
  return { prefix, since: deletions.at(-1).version, until: deletions[0].version, only_deletes: true };
}

/** Return the files that the user may change and whose last change deleted them, newest first: `{client, atMs, files}`. */
function deletionsIn(changes, rights) {
  const last = new Map();
  for (const change of changes) if (!last.has(change.path)) last.set(change.path, change);
  const deletions = [];
  for (const { path, what, client, atMs, version, rename } of last.values()) {
    if (!isDeletion({ what, rename }) || !rights.mayChange(path)) continue;
    const newest = deletions.at(-1);
    const file = { path, version };
    if (newest?.client === client && newest.sinceMs - atMs < TOGETHER_MS) {
      newest.files.push(file);
      newest.sinceMs = atMs;
    } else deletions.push({ client, atMs, sinceMs: atMs, files: [file] });
  }
  return deletions;
}

/** Deleting many files at once, and undoing that. Files that somebody else changes meanwhile are left as they are. */

import { currentAddress, folderAddress, pastAddress } from "../addresses.js";
import { isBucket } from "../buckets/requests.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element, fill } from "../parts/elements.js";
import { ago, count, plural, size } from "../parts/format.js";
import {
  commonPrefix,
  complain,
  isRecorded,
  notifyUndone,
  periodOf,
  undoAction,
  undoDeletions,
  withoutVersioning,
} from "../past/undo.js";
import { folderOf, parentOf, shownPath } from "./paths.js";
import { confirmDeletion, finalityWarning, someOf } from "./questions.js";

/** Files that the same person deletes within this time of each other are offered together. */
const TOGETHER_MS = 60_000;
/** Well below the limit of `POST /undo`. */
const UNDONE_AT_ONCE = 10_000;
/** An undo takes back this many files atomically. */
const DELETED_AT_ONCE = 500;
const LOCKS_SKIPPED = "Not deleted, because they are held locks";

/** Delete files, and folders with everything in them, after a question. A bucket keeps its marker, and so stays. */
export async function deleteEntries(page, entries) {
  const { files } = page;
  const found = await attempt(() => filesOf(files, entries));
  if (found === undefined) return;
  const locks = found.filter(({ isLock }) => isLock).map(({ path }) => path);
  const all = found.filter(({ path, size: bytes, isLock }) => !isLock && (!isBucket(path) || bytes > 0));
  if (all.length === 0 && locks.length > 0) return complain(LOCKS_SKIPPED, locks);
  const folder = entries.length === 1 ? entries[0].path : null;
  const bytes = all.reduce((sum, each) => sum + each.size, 0);
  const text = `${plural(countFiles(all), "file")} with ${size(bytes)} will be deleted.`;
  const names = folder ? null : someOf(entries.map(({ path }) => path));
  const unkept = await attempt(() => withoutVersioning(page, all));
  if (unkept === undefined) return;
  const subject = unkept.length === all.length ? "them" : `${count(countFiles(unkept))} of them`;
  const warning = countFiles(unkept) > 0 && finalityWarning(countFiles(all) === 1 ? "this file" : subject);
  if (!(await confirmDeletion(titleFor(entries), names, text, warning))) return;
  if (currentAddress().path === folder && !isBucket(folder)) location.hash = folderAddress(parentOf(folder));
  const canUndo = await attempt(() => isRecorded(page, entries[0].path));
  const expiring = await countExpiring(files, entries).catch(() => Infinity);
  const { done, changed, periods } = await removeAll(files, all);
  const markers = done.length - countFiles(done);
  const report = (total) => {
    const undone = plural(Math.max(0, total.undone - markers), "file");
    notifyUndone(`Undid the deletion of ${undone}`, { ...total, withoutExpiry: Math.min(total.withoutExpiry, expiring) });
  };
  const action = undoAction(page, canUndo ? periods : [], report);
  notify(`Deleted ${plural(countFiles(done), "file")}${folder ? ` in ${shownPath(folder)}` : ""}`, { action });
  complain("Not deleted, because somebody has just changed them", changed);
  complain(LOCKS_SKIPPED, locks);
}

function titleFor(entries) {
  if (entries.length > 1) return `Delete ${plural(entries.length, "item")}?`;
  const [{ path }] = entries;
  return isBucket(path) ? `Delete all files in ${shownPath(path)}?` : `Delete the folder ${shownPath(path)}?`;
}

/** Count the files that have an expiry. The history records none, so only the page knows that an undo loses none. */
async function countExpiring(files, entries) {
  const chosen = new Set(entries.filter(({ isFolder }) => !isFolder).map(({ path }) => path));
  const current = await filesOf(files, entries.filter(({ isFolder }) => isFolder));
  for (const folder of new Set([...chosen].map(folderOf))) {
    for (const entry of await files.list(folder)) if (chosen.has(entry.path)) current.push(entry);
  }
  return current.filter(({ expiresAtMs }) => expiresAtMs).length;
}

/** Delete files in batches up to the first error. Return those that are `done`, the `changed` paths, and `periods`. */
export async function removeAll(files, all) {
  const [done, changed, periods] = [[], [], []];
  const pathsOf = (entries) => entries.map(({ path }) => path);
  const remove = async (batch) => {
    try {
      const removal = await files.remove(batch);
      done.push(...removal.deleted);
      changed.push(...pathsOf(removal.changed));
      if (removal.version !== null) periods.push(periodOf(removal.version, pathsOf(removal.deleted)));
    } catch (error) {
      // The batch may be too much work for one transaction, or the user may only be allowed to delete a part of it.
      if (batch.length === 1 || ![400, 403, 409, 413].includes(error.status)) throw error;
      await remove(batch.slice(0, batch.length >> 1));
      await remove(batch.slice(batch.length >> 1));
    }
  };
  await attempt(async () => {
    for (let start = 0; start < all.length; start += DELETED_AT_ONCE) {
      if (start > 0) notify(`Deleted ${count(done.length)} of ${count(all.length)}…`);
      await remove(all.slice(start, start + DELETED_AT_ONCE));
    }
  });
  return { done, changed, periods };
}

/** Return the files among some entries and below them, each once. */
async function filesOf(files, entries) {
  const byPath = new Map();
  const locks = await files.heldLocks(entries);
  for (const entry of entries) {
    const { path, isFolder } = entry;
    const found = isFolder ? await files.list(path, { isRecursive: true }) : [{ ...entry, isLock: locks.has(path) }];
    for (const file of found) byPath.set(file.path, file);
  }
  return [...byPath.values()];
}

/** Count files, except for those that stand for folders. */
export function countFiles(files) {
  return files.filter(({ path, size: bytes }) => !path.endsWith("/") || bytes > 0).length;
}

/** Ask which of the recent deletions in a folder to undo, and do it. */
export async function chooseDeletionToUndo(page, folder) {
  const where = folder === "" ? "" : ` in ${shownPath(folder)}`;
  const changes = (await attempt(() => page.files.changes(folder))) ?? [];
  const deletions = deletionsIn(changes, page.rights);
  if (deletions.length === 0) {
    const first = await attempt(() => page.kept.deleted(folder, { limit: 1 }).next());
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
  await attempt(() => undoDeletions(page, periodsOf(deletions[choice.selectedIndex].files, changes)));
}

/** Return periods with the deletions of these files. Any other deletion among the `changes` ends a period. */
function periodsOf(files, changes) {
  const wanted = new Set(files.map(({ version }) => version));
  const runs = [[]];
  for (const change of changes.filter(({ what }) => what === "delete")) {
    if (!wanted.has(change.version) || runs.at(-1).length === UNDONE_AT_ONCE) runs.push([]);
    if (wanted.has(change.version)) runs.at(-1).push(change);
  }
  return runs
    .filter((run) => run.length > 0)
    .map((run) => ({ prefix: commonPrefix(run.map(({ path }) => path)), since: run.at(-1).version, until: run[0].version }));
}

/** Return the files that the user may change and whose last change deleted them, newest first: `{client, atMs, files}`. */
function deletionsIn(changes, rights) {
  const last = new Map();
  for (const change of changes.toReversed()) {
    // S3 can delete a file that doesn't exist, which changes nothing.
    if (change.what === "delete" && ["delete", "expire"].includes(last.get(change.path)?.what)) continue;
    last.delete(change.path); // So that it moves to the end.
    last.set(change.path, change);
  }
  const deletions = [];
  for (const { path, what, client, atMs, version } of [...last.values()].reverse()) {
    if (what !== "delete" || !rights.mayChange(path)) continue;
    const newest = deletions.at(-1);
    const file = { path, version };
    if (newest?.client === client && newest.sinceMs - atMs < TOGETHER_MS) {
      newest.files.push(file);
      newest.sinceMs = atMs;
    } else deletions.push({ client, atMs, sinceMs: atMs, files: [file] });
  }
  return deletions;
}

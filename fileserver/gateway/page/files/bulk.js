/** Deleting many files at once, and undoing that. Files that somebody else changes meanwhile are left as they are. */

import { currentAddress, folderAddress } from "../addresses.js";
import { isBucket } from "../buckets/requests.js";
import { attempt, notify } from "../parts/dialogs.js";
import { count, plural, size } from "../parts/format.js";
import { isRecorded, safetyOfRemoving } from "../past/safety.js";
import { complain, notifyUndone, periodOf, undoAction } from "../past/undo.js";
import { folderOf, parentOf, shownPath } from "./paths.js";
import { confirmDeletion, finalityWarning, netHint, someOf } from "./questions.js";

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
  const safety = await attempt(() => safetyOfRemoving(page, all));
  if (safety === undefined) return;
  const finals = countFiles(safety.final);
  const subject = finals === countFiles(all) ? "them" : `${count(finals)} of them`;
  const warning = finals > 0 && finalityWarning(countFiles(all) === 1 ? "this file" : subject);
  if (!(await confirmDeletion(titleFor(entries), names, text, warning, netHint("deleted files", safety)))) return;
  if (currentAddress().path === folder && !isBucket(folder)) location.hash = folderAddress(parentOf(folder));
  const canUndo = await attempt(() => isRecorded(page, entries[0].path));
  const expiring = await countExpiring(files, entries).catch(() => Infinity);
  const { done, changed, missing, periods } = await removeAll(files, all);
  const markers = done.length - countFiles(done);
  const report = (total) => {
    const undone = plural(Math.max(0, total.undone - markers), "file");
    notifyUndone(`Undid the deletion of ${undone}`, { ...total, withoutExpiry: Math.min(total.withoutExpiry, expiring) });
  };
  const action = undoAction(page, canUndo ? periods : [], report);
  const what = `${plural(countFiles(done), "file")}${folder ? ` in ${shownPath(folder)}` : ""}`;
  notify(done.length > 0 ? `Deleted ${what}` : "Nothing was deleted", { action });
  complain("Not deleted, because somebody has just changed them", changed);
  complain("Not deleted, because somebody has just moved or removed them", missing);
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

/** Delete files in batches up to the first error. Return those `done`, `changed` and `missing` paths, and `periods`. */
export async function removeAll(files, all) {
  const [done, changed, missing, periods] = [[], [], [], []];
  const pathsOf = (entries) => entries.map(({ path }) => path);
  const remove = async (batch) => {
    try {
      const removal = await files.remove(batch);
      done.push(...removal.deleted);
      changed.push(...pathsOf(removal.changed));
      missing.push(...pathsOf(removal.missing));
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
  return { done, changed, missing, periods };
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

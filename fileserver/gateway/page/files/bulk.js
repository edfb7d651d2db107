/** Deleting and restoring many files at once. Files that somebody else changes meanwhile are left as they are. */

import { currentAddress, folderAddress, pastAddress } from "../addresses.js";
import { withExpiryNotes } from "../file/expiry.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element, fill } from "../parts/elements.js";
import { ago, plural, size } from "../parts/format.js";
import { forEach } from "./parallel.js";
import { parentOf, shownPath } from "./paths.js";
import { confirmDeletion, someOf } from "./questions.js";

/** Files that the same person deletes within this time of each other are offered together. */
const TOGETHER_MS = 60_000;

/** Delete files, and folders with everything in them, after a question. */
export async function deleteEntries(page, entries) {
  const { files, history } = page;
  const all = await attempt(() => filesOf(files, entries));
  if (all === undefined) return;
  const folder = entries.length === 1 ? entries[0].path : null;
  const title = folder ? `Delete the folder ${shownPath(folder)}?` : `Delete ${plural(entries.length, "item")}?`;
  const bytes = all.reduce((sum, each) => sum + each.size, 0);
  const text = `${plural(countFiles(all), "file")} with ${size(bytes)} will be deleted.`;
  if (!(await confirmDeletion(title, folder ? null : someOf(entries.map(({ path }) => path)), text))) return;
  if (currentAddress().path === folder) location.hash = folderAddress(parentOf(folder));
  const { done, left } = await forEach(all, "Deleted", (file) => files.remove(file.path, file.version));
  const action = history.keepsHistory && done.length > 0 && { text: "Undo", run: () => restore(page, done) };
  notify(`Deleted ${plural(countFiles(done), "file")}${folder ? ` in ${shownPath(folder)}` : ""}`, { action });
  complain("Not deleted, because somebody has just changed them", left);
}

/** Return the files among some entries and below them, each once. */
async function filesOf(files, entries) {
  const byPath = new Map();
  for (const entry of entries) {
    const found = entry.isFolder ? await files.list(entry.path, { isRecursive: true }) : [{ ...entry }];
    for (const file of found) byPath.set(file.path, file);
  }
  return [...byPath.values()];
}

/** Count files, except for those that stand for folders. */
function countFiles(files) {
  return files.filter(({ path, size: bytes }) => !path.endsWith("/") || bytes > 0).length;
}

/** Ask which of the deleted files in a folder to restore, and do it. */
export async function restoreDeleted(page, folder) {
  const where = folder === "" ? "" : ` in ${shownPath(folder)}`;
  const deletions = deletionsIn((await attempt(() => page.files.changes(folder))) ?? []);
  if (deletions.length === 0) {
    const first = await attempt(() => page.kept.deleted(folder, { limit: 1 }).next());
    if (first?.value?.length > 0) location.hash = pastAddress(folder);
    else notify(`The history knows of no deleted files${where}`);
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
    title: `Restore deleted files${where}?`,
    content: [
      element("label", { for: "deletion" }, "Which"),
      choice,
      names,
      element("p", { class: "hint" }, "Files that exist again are left as they are."),
    ],
    buttons: [{ name: "restore", text: "Restore", kind: "main" }],
  });
  if (pressed) await restore(page, deletions[choice.selectedIndex].files);
}

/** Bring back the given versions of files, unless they exist. A version is null if the log doesn't have it. */
export async function restore({ files, kept }, deleted) {
  const restored = [];
  const locks = [];
  const lost = [];
  const { left } = await forEach(deleted, "Restored", async (file) => {
    const version = file.version ?? (await files.replacedVersion(file.path)) ?? (await lastKept(kept, file.path));
    if (version === null) return lost.push(file);
    if (await kept.isLock(file.path, version)) return locks.push(file);
    const reverted = await kept.revert(file.path, version, null);
    if (reverted === null) return lost.push(file);
    restored.push({ ...file, ...reverted });
  });
  complain("Not restored, because they were locks", locks);
  complain("Not restored, because there are new files with these names", left);
  complain("Not restored, because the history no longer has their content", lost);
  if (restored.length === 0) return;
  const withoutExpiry = countFiles(restored.filter(({ isBackPermanent }) => isBackPermanent));
  const expiring = countFiles(restored.filter(({ hasExpiry }) => hasExpiry));
  notify(withExpiryNotes(`Restored ${plural(countFiles(restored), "file")}`, { withoutExpiry, expiring }));
}

async function lastKept(kept, path) {
  return (await kept.versions(path, 2)).find(({ what }) => what === "write")?.version ?? null;
}

/** Return the files whose last change was to delete them, newest first: `{client, atMs, files: [{path, version}]}`. */
function deletionsIn(changes) {
  const last = new Map();
  for (const change of changes.toReversed()) {
    const before = last.get(change.path);
    // S3 can delete a file that doesn't exist, so one deletion may follow another.
    const version = (["delete", "expire"].includes(before?.what) ? before.previous : before?.version) ?? null;
    last.delete(change.path); // So that it moves to the end.
    last.set(change.path, { ...change, previous: version });
  }
  const deletions = [];
  for (const { path, what, client, atMs, previous } of [...last.values()].reverse()) {
    if (what !== "delete") continue;
    const newest = deletions.at(-1);
    const file = { path, version: previous };
    if (newest?.client === client && newest.sinceMs - atMs < TOGETHER_MS) {
      newest.files.push(file);
      newest.sinceMs = atMs;
    } else deletions.push({ client, atMs, sinceMs: atMs, files: [file] });
  }
  return deletions;
}

function complain(why, files) {
  if (files.length > 0) notify(`${why}: ${someOf(files.map(({ path }) => path))}`, { isProblem: true });
}

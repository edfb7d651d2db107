/** Deleting and restoring many files at once. Files that somebody else changes meanwhile are left as they are. */

import { folderAddress, folderOf } from "../addresses.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element, fill } from "../parts/elements.js";
import { ago, count, plural, shownName, size } from "../parts/format.js";
import { Conflict } from "./requests.js";

const AT_ONCE = 8;
const TELL_EVERY_MS = 1000;
const NAMED_MAX = 5;
/** Files that the same person deletes within this time of each other are offered together. */
const TOGETHER_MS = 60_000;

/** Delete everything in a folder, after a question. */
export async function deleteFolder(page, folder) {
  const { files, history } = page;
  const all = history.names.withPrefix(folder);
  const bytes = all.reduce((sum, each) => sum + each.size, 0);
  const text = `${plural(all.length, "file")} with ${size(bytes)}: everything whose name begins with ${folder}`;
  const buttons = [{ name: "delete", text: "Delete", kind: "danger" }];
  const content = [element("p", {}, text)];
  if (!(await ask({ title: `Delete the folder ${shownName(folder)}?`, content, buttons }))) return;
  if (location.hash === folderAddress(folder)) location.hash = folderAddress(folderOf(folder));
  const { done, left } = await forEach(all, "Deleted", ({ name, version }) => files.remove(name, version));
  const action = history.keepsHistory && done.length > 0 && { text: "Undo", run: () => restore(page, done) };
  notify(`Deleted ${plural(done.length, "file")} in ${shownName(folder)}`, { action });
  complain("Not deleted, because somebody has just changed them", left);
}

/** Ask which of the deleted files in a folder to restore, and do it. */
export async function restoreDeleted(page, folder) {
  const where = folder === "" ? "" : ` in ${shownName(folder)}`;
  const deletions = deletionsIn((await attempt(() => page.files.changes(folder))) ?? []);
  if (deletions.length === 0) {
    notify(`The history knows of no deleted files${where}`);
    return;
  }
  const names = element("p", { role: "status" });
  const showNames = () => fill(names, someOf(deletions[choice.selectedIndex].files));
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

/** Write files as they were in the given versions, unless they exist. */
async function restore({ files }, deleted) {
  const lost = [];
  const { done, left } = await forEach(deleted, "Restored", async (file) => {
    const before = file.version === null ? null : await files.read(file.name, { version: file.version });
    if (before === null || before.gone) lost.push(file);
    else await files.write(file.name, before.bytes, null, before.expiresAtMs);
  });
  complain("Not restored, because there are new files with these names", left);
  complain("Not restored, because the history no longer has their content", lost);
  notify(`Restored ${plural(done.length - lost.length, "file")}`);
}

/** Return the files whose last change was to delete them, newest first: `{client, atMs, files: [{name, version}]}`. */
function deletionsIn(changes) {
  const last = new Map();
  for (const change of changes.toReversed()) {
    const version = last.get(change.name)?.version ?? null;
    last.delete(change.name); // So that it moves to the end.
    last.set(change.name, { ...change, before: version });
  }
  const deletions = [];
  for (const { name, what, client, atMs, before } of [...last.values()].reverse()) {
    if (what !== "delete") continue;
    const newest = deletions.at(-1);
    const file = { name, version: before };
    if (newest?.client === client && newest.sinceMs - atMs < TOGETHER_MS) {
      newest.files.push(file);
      newest.sinceMs = atMs;
    } else deletions.push({ client, atMs, sinceMs: atMs, files: [file] });
  }
  return deletions;
}

/** Do something with all files, several at a time, and show how far it is. Return which are `done` and which `left`. */
async function forEach(files, did, work) {
  const waiting = [...files];
  const [done, left] = [[], []];
  let toldAtMs = performance.now();
  const worker = async () => {
    for (let file = waiting.pop(); file !== undefined; file = waiting.pop()) {
      try {
        await work(file);
        done.push(file);
      } catch (error) {
        if (!(error instanceof Conflict)) throw error;
        left.push(file);
      }
      if (performance.now() - toldAtMs < TELL_EVERY_MS) continue;
      toldAtMs = performance.now();
      notify(`${did} ${count(done.length)} of ${plural(files.length, "file")}…`);
    }
  };
  await attempt(() => Promise.all(Array.from({ length: AT_ONCE }, worker)));
  return { done, left };
}

function complain(why, files) {
  if (files.length > 0) notify(`${why}: ${someOf(files)}`, { isProblem: true });
}

/** Return the names of a few files, and how many others there are. */
function someOf(files) {
  const names = files.slice(0, NAMED_MAX).map(({ name }) => shownName(name));
  const others = files.length > NAMED_MAX ? ` and ${plural(files.length - NAMED_MAX, "other")}` : "";
  return `${names.join(", ")}${others}`;
}

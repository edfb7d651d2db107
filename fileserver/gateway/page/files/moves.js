/** Renaming and moving files and folders. Nothing is replaced unless the user agrees. */

import { currentAddress, fileAddress, folderAddress } from "../addresses.js";
import { isBucket, refuseInvalidBuckets } from "../buckets/requests.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element, fill } from "../parts/elements.js";
import { plural } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { isRecorded, safetyOfRemoving } from "../past/safety.js";
import { complain, notifyUndone, periodOf, undoAction } from "../past/undo.js";
import { confirmLeavingSettings } from "./left_behind.js";
import { forEach } from "./parallel.js";
import { asFolder, baseName, naturalOrder, parentOf, shownPath, whyInvalidPath, whyMistyped } from "./paths.js";
import { askToReplace, pathField, someOf } from "./questions.js";

const LIST_AFTER_MS = 200;
const FOLDERS_MAX = 500;
const JOURNAL_SUFFIXES = ["-wal", "-journal"];
const BUCKET_MAY_STAY =
  "This moves the files into a new bucket. If the old bucket has kept versions, a policy or an expiry, it stays until you delete it.";

/** Ask for a new name for a file or folder, and rename it. Return its new path, or null if it kept the old one. */
export async function rename(page, entry) {
  const { path, isFolder } = entry;
  const name = baseName(path).replace(/\/$/, "");
  const field = pathField("new-name", name, 0, isFolder ? -1 : name.lastIndexOf("."));
  const planned = () => ({ ...entry, to: parentOf(path) + (isFolder ? asFolder(field.value) : field.value) });
  const pressed = await ask({
    title: `Rename ${shownPath(name)}`,
    content: [element("label", { for: field.id }, "New name"), field, isBucket(path) ? element("p", { class: "hint" }, BUCKET_MAY_STAY) : ""],
    buttons: [{ name: "rename", text: "Rename", kind: "main" }],
    check: () => {
      if (field.value === "") return "Enter a name.";
      return whyImpossible(page, planned()) ?? whyMistyped(planned().to, path);
    },
    run: () => refuseInvalidBuckets(page.files, [planned().to]),
  });
  if (!pressed || planned().to === path) return null;
  const isRenamed = await execute(page, [planned()], () => `Renamed ${shownPath(name)} to ${shownPath(field.value)}`);
  return isRenamed ? planned().to : null;
}

/** Ask for a folder, beginning at `start`, and move files and folders into it. */
export async function move(page, entries, start) {
  // A search finds both a folder and what is in it.
  const folders = entries.filter(({ isFolder }) => isFolder);
  const outer = entries.filter((entry) => !folders.some((each) => each !== entry && entry.path.startsWith(each.path)));
  const field = pathField("destination", start, start.length);
  field.placeholder = "All files";
  const planned = () => outer.map((entry) => ({ ...entry, to: asFolder(field.value) + baseName(entry.path) }));
  const what = (some) => (some.length === 1 ? shownPath(baseName(some[0].path)) : plural(some.length, "item"));
  const pressed = await ask({
    title: `Move ${what(outer)}`,
    content: [
      element("label", { for: field.id }, "To the folder"),
      field,
      folderChooser(page.files, field, new Set(folders.map(({ path }) => path))),
      element("p", { class: "hint" }, "Choose a folder, or type the path of a new one."),
    ],
    buttons: [{ name: "move", text: "Move", kind: "main" }],
    check: () => {
      const moves = planned();
      if (moves.every(({ path, to }) => path === to)) return "Choose another folder.";
      if (new Set(moves.map(({ to }) => to)).size < moves.length) return "Some of these have the same name.";
      // Its files could replace others that have yet to be moved.
      const upwards = moves.length > 1 && moves.find(({ path, to, isFolder }) => isFolder && parentOf(path) === to);
      if (upwards) return `${shownPath(upwards.path)} would be merged into the folder above it. Move it separately.`;
      return moves.map((each) => whyImpossible(page, each)).find(Boolean) ?? whyMistyped(asFolder(field.value), start);
    },
    run: () => refuseInvalidBuckets(page.files, planned().map(({ to }) => to)),
  });
  if (!pressed) return;
  const locks = await attempt(() => page.files.heldLocks(outer));
  if (locks === undefined) return;
  const moves = planned().filter(({ path, to }) => path !== to && !locks.has(path));
  complain("Not moved, because they are held locks", [...locks]);
  if (moves.length === 0) return;
  await execute(page, moves, (done) => `Moved ${what(done)} to ${shownPath(asFolder(field.value)) || "All files"}`);
}

function whyImpossible({ rights }, { path, isFolder, to }) {
  if (isFolder && to !== path && to.startsWith(path)) return "A folder can't be moved into itself.";
  if (!isFolder && path.endsWith("/")) return "A file without a name can only be moved with its folder.";
  if (!isFolder && to.endsWith("/")) return "The name of a file can't end in a slash.";
  return whyInvalidPath(to) ?? rights.whyDenied(to);
}

/** Group each file with those that are named like its SQLite journals. The server refuses to move them separately. */
function withJournals(moves) {
  const files = new Map(moves.filter(({ isFolder }) => !isFolder).map((each) => [each.path, each]));
  const journalsOf = ({ path }) => JOURNAL_SUFFIXES.map((suffix) => files.get(path + suffix)).filter(Boolean);
  const journals = new Set(moves.flatMap(journalsOf));
  const groupOf = (each) => [each, ...journalsOf(each).flatMap(groupOf)];
  return moves.filter((each) => !journals.has(each)).map(groupOf);
}

/** Return the journals, at the source and the target, that a group's move would leave where they are. */
function otherJournals([database, ...journals]) {
  const suffixes = JOURNAL_SUFFIXES.filter((suffix) => !journals.some(({ path }) => path === database.path + suffix));
  return suffixes.flatMap((suffix) => [database.path + suffix, database.to + suffix]);
}

/** Return whether the user wants some moves although their targets exist. */
async function confirmReplacing(page, moves) {
  const replaced = await Promise.all(moves.map((each) => filesReplacedBy(page.files, each)));
  const safety = await safetyOfRemoving(page, replaced.flat());
  return (await askToReplace(moves.map(({ to }) => to), safety)) === "replace";
}

/** Return the files that a move to an existing path replaces. A folder's marker has nothing to lose. */
async function filesReplacedBy(files, { path, isFolder, to }) {
  if (!isFolder) return [await files.info(to)].filter(Boolean);
  const [sources, targets] = await Promise.all([path, to].map((folder) => files.list(folder, { isRecursive: true })));
  const arriving = new Set(sources.map((source) => to + source.path.slice(path.length)));
  return targets.filter((target) => arriving.has(target.path) && (target.size > 0 || !target.path.endsWith("/")));
}

/** Move entries to their paths `to`, report the moved ones with `describe`, and return whether there were any. */
async function execute(page, moves, describe) {
  const losing = await attempt(() => confirmLeavingSettings(page.files, moves));
  if (!losing) return false;
  /** The period that undoes each move, the oldest first; null if it isn't known. */
  const periodsByMove = new Map();
  const moveOne = async (each, canReplace) => {
    const version = await page.files.move(each.path, each.to, canReplace, losing.has(each.path));
    periodsByMove.set(each, version === null ? null : periodOf(version, [each.path, each.to]));
    follow(page, each);
  };
  const moveGroup = async (group, canReplace) => {
    const version = group.length > 1 ? await page.files.moveTogether(group, otherJournals(group), canReplace) : null;
    if (version === null) {
      for (const each of group) await moveOne(each, canReplace);
      return;
    }
    const period = periodOf(version, group.flatMap(({ path, to }) => [path, to]));
    for (const each of group) {
      periodsByMove.set(each, period);
      follow(page, each);
    }
  };
  const { done: doneGroups, left } = await forEach(withJournals(moves), "Moved", (group) => moveGroup(group, false));
  const isReplacing = left.length > 0 && (await attempt(() => confirmReplacing(page, left.flat())));
  if (isReplacing) doneGroups.push(...(await forEach(left, "Moved", (group) => moveGroup(group, true))).done);
  const done = doneGroups.flat();
  if (done.length === 0) return false;
  const report = (total) => {
    const stuck = [...total.skipped, ...total.unknown];
    const isWhole = (each) => !stuck.some((path) => isPartOf(each, path));
    const back = done.filter((each) => total.effective.has(periodsByMove.get(each)) && isWhole(each));
    for (const each of back) follow(page, { ...each, path: each.to, to: each.path });
    notifyUndone(back.length > 0 ? `Moved ${plural(back.length, "item")} back` : "Undid a part of the move", total);
  };
  const periods = [...new Set(periodsByMove.values())].reverse();
  const canUndo = !periods.includes(null) && (await attempt(() => isRecorded(page, periods[0].prefix)));
  const action = undoAction(page, canUndo ? periods : [], report, { areIndependent: true, hasMoves: true });
  notify(describe(done) + (await noteOldBuckets(page, done)), { action });
  return true;
}

/** Return whether a file is the source or the target of a move, or is in one of them. */
function isPartOf({ path, to, isFolder }, file) {
  return [path, to].some((each) => (isFolder ? file.startsWith(each) : file === each));
}

/** Say which buckets are still listed although their files have moved; empty if there are none. */
async function noteOldBuckets({ buckets }, moves) {
  const moved = moves.map(({ path }) => path).filter(isBucket);
  const listed = moved.length > 0 ? await buckets.list().catch(() => null) : null;
  const staying = moved.filter((bucket) => listed?.buckets.includes(bucket));
  if (staying.length === 0) return "";
  return `. The old ${staying.length === 1 ? "bucket stays" : "buckets stay"}, with settings or kept versions: ${someOf(staying)}`;
}

/** If the page shows a file or folder that has moved, show it at its new path. */
function follow({ settings }, { path, isFolder, to }) {
  const shown = currentAddress();
  if (!["file", "files"].includes(shown.kind) || !(isFolder ? shown.path.startsWith(path) : shown.path === path))
    return;
  const now = to + shown.path.slice(path.length);
  if (shown.kind === "files") return location.replace(folderAddress(now));
  // The editor keeps its text when it closes, which is only after the address has changed.
  addEventListener("hashchange", () => settings.moveDraft(shown.path, now), { once: true });
  location.replace(fileAddress(now));
}

/** Create a list of the folders in the one that a field names. Choosing one changes the field. */
function folderChooser(files, field, excluded) {
  const list = element("ul", { class: "folders", "aria-label": "Folders" });
  let [loading, timer, shown] = [new AbortController(), null, null];
  const choice = (folder, symbol, text) => {
    const onclick = () => {
      field.value = folder;
      show();
    };
    return element("li", {}, element("button", { type: "button", class: "plain", onclick }, icon(symbol), text));
  };
  async function show() {
    clearTimeout(timer);
    loading.abort();
    loading = new AbortController();
    const folder = asFolder(field.value);
    if (folder === shown) return; // A button that is replaced can't be pressed.
    const entries = await attempt(() => files.list(folder, { signal: loading.signal }));
    if (entries === undefined) return;
    const inner = entries.filter(({ path, isFolder }) => isFolder && !excluded.has(path)).sort(naturalOrder);
    shown = folder;
    const hadFocus = list.contains(document.activeElement);
    fill(
      list,
      folder !== "" && choice(parentOf(folder), "back", "Folder above"),
      inner.slice(0, FOLDERS_MAX).map(({ path }) => choice(path, "folder", shownPath(baseName(path)))),
      inner.length > FOLDERS_MAX &&
        element("li", { class: "hint" }, `and ${plural(inner.length - FOLDERS_MAX, "other")}`),
    );
    if (hadFocus) (list.querySelector("button") ?? field).focus();
  }
  field.addEventListener("input", () => {
    loading.abort();
    clearTimeout(timer);
    timer = setTimeout(show, LIST_AFTER_MS);
  });
  show();
  return list;
}

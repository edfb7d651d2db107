/** Reverts one file to an earlier version, and offers to undo that. */

import { shownPath } from "../files/paths.js";
import { finalityWarning } from "../files/questions.js";
import { confirmDanger } from "../parts/dialogs.js";
import { size } from "../parts/format.js";
import { askingBeforeLoss } from "../past/losses.js";
import { isRecorded, safetyOfRemoving } from "../past/safety.js";
import { notifyUndone, periodOf, undoAction } from "../past/undo.js";
import { notifyBack } from "./expiry.js";

/** Replace the `current` file, which is null if there is none. Ask first unless it is kept. */
export async function revertFile(page, path, version, current) {
  const { kept } = page;
  const name = shownPath(path);
  const isHeld = Boolean(current?.expiresAtMs) && (await kept.isLock(path, current.version));
  if (isHeld || (await kept.isLock(path, version))) {
    throw new Error("A lock can't be reverted or replaced, because it belongs to a running process.");
  }
  const mayBeFinal = current !== null && (await safetyOfRemoving(page, [{ path, size: current.size }])).final.length > 0;
  if (mayBeFinal && !(await confirmRevert(name, version, current))) return;
  const canUndo = await isRecorded(page, path);
  // The user has accepted the loss of the current version, and the revert replaces no other.
  const revert = (allowsLoss) => kept.revert(path, version, current?.version ?? null, allowsLoss || mayBeFinal);
  const reverted = await askingBeforeLoss(revert);
  if (reverted === undefined) return;
  if (reverted === null) throw new Error("The content of this version is no longer kept.");
  const periods = canUndo && reverted.version !== null ? [periodOf(reverted.version, [path])] : [];
  const undo = undoAction(page, periods, (total) => notifyUndone("The revert is undone", total));
  notifyBack(page, path, `${name} is as it was in version ${version}`, reverted, undo);
}

function confirmRevert(name, version, current) {
  return confirmDanger(`Revert ${name}?`, "Revert", [
    `Version ${version} replaces the current content (${size(current.size)}). To be sure of keeping that, download it first.`,
    finalityWarning("this file"),
  ]);
}

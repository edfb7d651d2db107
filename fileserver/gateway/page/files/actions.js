/** Creating files and folders, and deleting single files. */

import { currentAddress, fileAddress, folderAddress } from "../addresses.js";
import { refuseInvalidBuckets } from "../buckets/requests.js";
import { findRename } from "../changes/requests.js";
import { notifyBack } from "../file/expiry.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { isRecorded, safetyOfRemoving } from "../past/safety.js";
import { notifyUndone, periodOf, undoAction } from "../past/undo.js";
import { asFolder, folderOf, shownPath, whyInvalidPath, whyMistyped } from "./paths.js";
import { confirmDeletion, finalityWarning, pathField } from "./questions.js";
import { Conflict } from "./requests.js";

/** Ask for the path of a new file, and open it for editing. */
export async function createFile({ files, rights }, folder) {
  const field = pathField("new-name", folder, folder.length);
  const path = () => field.value.trimEnd();
  const pressed = await ask({
    title: "New file",
    content: [
      element("label", { for: field.id }, "Name"),
      field,
      element("p", { class: "hint" }, "A slash makes a folder: ", element("code", {}, "shop/prices.json")),
    ],
    buttons: [{ name: "create", text: "Continue", kind: "main" }],
    check: () => {
      if (path() === folderOf(path())) return "Give the file a name.";
      return whyInvalidPath(path()) ?? whyMistyped(path(), folder) ?? rights.whyDenied(path());
    },
    run: async () => {
      await refuseInvalidBuckets(files, [path()]);
      await refuseExisting(files, path());
    },
  });
  if (pressed) location.hash = fileAddress(path(), "edit");
}

/** Ask for the name of a new folder, create it and open it. */
export async function createFolder({ files, rights }, parent) {
  const field = pathField("new-name", "", 0);
  const path = () => parent + asFolder(field.value.trim());
  const pressed = await ask({
    title: "New folder",
    content: [element("label", { for: field.id }, "Name"), field],
    buttons: [{ name: "create", text: "Create", kind: "main" }],
    check: () => {
      if (path() === parent) return "Give the folder a name.";
      return whyInvalidPath(path()) ?? whyMistyped(path(), parent) ?? rights.whyDenied(path());
    },
    run: async () => {
      await refuseExisting(files, path());
      await files.write(path(), "", null);
    },
  });
  if (pressed) location.hash = folderAddress(path());
}

async function refuseExisting(files, path) {
  if (await files.exists(path)) throw new Error(`${shownPath(path)} exists already. Choose another name.`);
}

/** Delete a file if it still has the version of its entry, and offer to undo that. Ask first unless it is kept. */
export async function deleteFile(page, { path, version, size }) {
  const { files, kept, settings } = page;
  const name = shownPath(path);
  await attempt(async () => {
    const isKept = (await safetyOfRemoving(page, [{ path, size }])).final.length === 0;
    const isLock = await kept.isLock(path, version);
    const warnings = [
      isLock && "This is a lock. The program that holds it loses it, and that can't be undone.",
      settings.draft(path) !== null && "Your unsaved text for this file is discarded.",
      !isKept && finalityWarning("this file"),
    ];
    if (warnings.some(Boolean) && !(await confirmDeletion(`Delete ${name}?`, ...warnings))) return;
    const canUndo = !isLock && (await isRecorded(page, path));
    // The history records no expiry, so only the page can know that an undo loses none.
    const hadExpiry = (await files.info(path))?.expiresAtMs !== null;
    const removal = await files.remove([{ path, version }]);
    if (removal.changed.length > 0) throw new Conflict(version);
    if (removal.missing.length > 0) throw new Error(`Not deleted: ${await whereIs(page, path, version)}.`);
    settings.dropDraft(path);
    if (currentAddress().path === path) location.hash = folderAddress(folderOf(path));
    const periods = canUndo && removal.version !== null ? [periodOf(removal.version, [path])] : [];
    const report = (total) => {
      if (total.undone === 0) return notifyUndone("", total);
      const expiry = { hasExpiry: total.expiring > 0, isBackPermanent: hadExpiry && total.withoutExpiry > 0 };
      notifyBack(page, path, `Undid the deletion of ${name}`, expiry);
    };
    notify(`Deleted ${name}`, { action: undoAction(page, periods, report) });
  });
}

/** Say what has become of a version of a file that no longer exists. */
async function whereIs(page, path, version) {
  const rename = await findRename(page, path, version).catch(() => null);
  if (rename === null) return `${shownPath(path)} no longer exists`;
  return `${rename.client ?? "somebody"} has moved ${shownPath(path)} to ${rename.to === null ? "another path" : shownPath(rename.to)}`;
}

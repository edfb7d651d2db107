/** Creating files and folders, and deleting single files. */

import { currentAddress, fileAddress, folderAddress } from "../addresses.js";
import { notifyBack } from "../file/expiry.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { isRecorded, notifyUndone, periodOf, undoAction, withoutVersioning } from "../past/undo.js";
import { asFolder, folderOf, shownPath, whyInvalidPath } from "./paths.js";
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
      return whyInvalidPath(path()) ?? rights.whyDenied(path());
    },
  });
  if (!pressed) return;
  await attempt(async () => {
    if (await files.exists(path())) throw new Error(`${shownPath(path())} exists already. Choose another name.`);
    location.hash = fileAddress(path(), "edit");
  });
}

/** Ask for the name of a new folder, create it and open it. */
export async function createFolder({ files }, parent) {
  const field = pathField("new-name", "", 0);
  const path = () => parent + asFolder(field.value.trim());
  const pressed = await ask({
    title: "New folder",
    content: [element("label", { for: field.id }, "Name"), field],
    buttons: [{ name: "create", text: "Create", kind: "main" }],
    check: () => (path() === parent ? "Give the folder a name." : whyInvalidPath(path())),
  });
  if (!pressed) return;
  await attempt(async () => {
    if (await files.exists(path())) throw new Error(`${shownPath(path())} exists already. Choose another name.`);
    await files.write(path(), "", null);
    location.hash = folderAddress(path());
  });
}

/** Delete a file if it still has the version of its entry, and offer to undo that. Ask first unless it is kept. */
export async function deleteFile(page, { path, version }) {
  const { files, kept, settings } = page;
  const name = shownPath(path);
  await attempt(async () => {
    const isKept = (await withoutVersioning(page, [{ path }])).length === 0;
    if (!isKept && !(await confirmDeletion(`Delete ${name}?`, finalityWarning("this file")))) return;
    const canUndo = (await isRecorded(page, path)) && !(await kept.isLock(path, version));
    // The history records no expiry, so only the page can know that an undo loses none.
    const hadExpiry = (await files.info(path))?.expiresAtMs !== null;
    const removal = await files.remove([{ path, version }]);
    if (removal.changed.length > 0) throw new Conflict(version);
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

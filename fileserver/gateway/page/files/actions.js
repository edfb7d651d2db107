/** Creating files and folders, and deleting single files. */

import { currentAddress, fileAddress, folderAddress } from "../addresses.js";
import { notifyRestored } from "../file/expiry.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { size } from "../parts/format.js";
import { asFolder, folderOf, shownPath, whyInvalidPath } from "./paths.js";
import { confirmDeletion, pathField } from "./questions.js";
import { Conflict } from "./requests.js";

/** Up to this size, a deleted file stays in the page's memory, so that it can be brought back. */
const UNDO_BYTES_MAX = 32 << 20;

/** Ask for the path of a new file, and open it for editing. */
export async function createFile({ files }, folder) {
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
    check: () => (path() === folderOf(path()) ? "Give the file a name." : whyInvalidPath(path())),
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

/** Delete a file if it still has the version of its entry, and offer to bring it back. */
export async function deleteFile(page, { path, version, size: bytes }) {
  const { files, kept, settings } = page;
  const isLarge = bytes > UNDO_BYTES_MAX;
  const warning = `It has ${size(bytes)}, so it may be impossible to bring it back.`;
  if (isLarge && !(await confirmDeletion(`Delete ${shownPath(path)}?`, warning))) return;
  await attempt(async () => {
    const canUndo = !isLarge && !(await kept.isLock(path, version));
    const before = canUndo ? await files.read(path) : null;
    if (before !== null && before.version !== version) throw new Conflict(before.version);
    const mode = await files.remove(path, version);
    settings.dropDraft(path);
    if (currentAddress().path === path) location.hash = folderAddress(folderOf(path));
    const undo = () =>
      attempt(async () => {
        // If the cluster has no history, only this page still has the content.
        const reverted = await kept.revert(path, version, null);
        if (reverted === null) await files.write(path, before.bytes, null, mode);
        notifyRestored(page, path, `Restored ${shownPath(path)}`, reverted ?? { isBackPermanent: true });
      });
    notify(`Deleted ${shownPath(path)}`, { action: before && { text: "Undo", run: undo } });
  });
}

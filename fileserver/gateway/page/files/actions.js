/** Creating and deleting single files. */

import { fileAddress, folderAddress, folderOf } from "../addresses.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { shownName, size, storedName, whyInvalidFileName } from "../parts/format.js";
import { Conflict } from "./requests.js";

/** Up to this size, a deleted file stays in the page's memory, so that it can be brought back. */
const UNDO_BYTES_MAX = 32 << 20;

/** Ask for the name of a new file, and open it for editing. */
export async function createFile({ history }, folder) {
  const field = element("input", {
    id: "new-name",
    value: folder,
    autofocus: true,
    autocomplete: "off",
    spellcheck: "false",
  });
  field.addEventListener("focus", () => field.setSelectionRange(folder.length, folder.length));
  const name = () => storedName(field.value.trim());
  const pressed = await ask({
    title: "New file",
    content: [
      element("label", { for: "new-name" }, "Name"),
      field,
      element("p", { class: "hint" }, "A slash makes a folder: ", element("code", {}, "shop/prices.json")),
    ],
    buttons: [{ name: "create", text: "Continue", kind: "main" }],
    check: () => {
      if (history.names.get(name())) return "There is a file with this name already.";
      return name() === folder && folder !== ""
        ? "Add a name after the folder."
        : whyInvalidFileName(field.value.trim());
    },
  });
  if (pressed) location.hash = fileAddress(name(), "edit");
}

/** Delete a file if it still has this version, and offer to bring it back. Return whether it was deleted. */
export async function deleteFile(page, name, version) {
  const { files, history, settings } = page;
  const entry = history.names.get(name);
  const isLarge = (entry?.size ?? 0) > UNDO_BYTES_MAX;
  if (
    isLarge &&
    !(await confirm(`Delete ${shownName(name)}?`, `It has ${size(entry.size)}, too much to bring it back later.`))
  ) {
    return false;
  }
  return attempt(async () => {
    const before = isLarge ? null : await files.read(name);
    if (before !== null && before.version !== version) throw new Conflict(before.version);
    await files.remove(name, version);
    settings.dropDraft(name);
    if (location.hash.startsWith(fileAddress(name))) location.hash = folderAddress(folderOf(name));
    const undo = () => attempt(() => files.write(name, before.bytes, null, before.expiresAtMs));
    notify(`Deleted ${shownName(name)}`, { action: before && { text: "Undo", run: undo } });
    return true;
  });
}

async function confirm(title, text) {
  const buttons = [{ name: "delete", text: "Delete", kind: "danger" }];
  return (await ask({ title, content: [element("p", {}, text)], buttons })) === "delete";
}

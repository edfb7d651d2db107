/** The actions on the folder that is shown. The rare ones are in a menu. */

import { pastAddress } from "../addresses.js";
import { createBucket } from "../buckets/creation.js";
import { deleteBucket } from "../buckets/deletion.js";
import { isBucket } from "../buckets/requests.js";
import { attempt } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { labelledButton } from "../parts/icons.js";
import { Menu, menuItem } from "../parts/menu.js";
import { createFile, createFolder } from "./actions.js";
import { chooseDeletionToUndo } from "../past/deletions.js";
import { activeNet } from "../past/safety.js";
import { deleteEntries } from "./bulk.js";
import { download } from "./downloads.js";
import { move, rename } from "./moves.js";
import { parentOf } from "./paths.js";

export class Toolbar {
  #page;
  #folder = "";
  #buttons;
  #items;
  #menu;

  constructor(page) {
    this.#page = page;
    const own = () => ({ path: this.#folder, isFolder: true });
    this.#buttons = {
      newBucket: labelledButton("plus", "New bucket", () => createBucket(page), { class: "main new-bucket" }),
      upload: labelledButton("upload", "Upload", () => page.uploads.choose(this.#folder), { "data-key": "u" }),
      undo: labelledButton("undo", "Undo a deletion", () => chooseDeletionToUndo(page, this.#folder)),
      history: labelledButton("history", "History", () => (location.hash = pastAddress(this.#folder))),
    };
    this.#items = {
      uploadFolder: menuItem("folder-up", "Upload folder", () => page.uploads.choose(this.#folder, { isFolder: true })),
      newFolder: menuItem("folder-plus", "New folder", () => createFolder(page, this.#folder)),
      newFile: menuItem("plus", "New file", () => createFile(page, this.#folder), { "data-key": "n" }),
      download: menuItem("download", "Download as a zip file", () => download(page, [own()])),
      rename: menuItem("rename", "Rename", () => rename(page, own())),
      move: menuItem("move", "Move", () => move(page, [own()], parentOf(this.#folder))),
      deleteFolder: menuItem("trash", "Delete this folder", () => deleteEntries(page, [own()])),
      deleteFiles: menuItem("trash", "Delete all files", () => deleteEntries(page, [own()])),
      deleteBucket: menuItem("trash", "Delete this bucket", () => attempt(() => deleteBucket(page, this.#folder))),
    };
    this.#menu = new Menu("More", Object.values(this.#items));
    this.element = element("div", { class: "group" }, Object.values(this.#buttons), this.#menu.element);
  }

  /** Offer what the user may do with a folder. */
  show(folder, { isEmpty, isMissing, isSearching, mayCreateBucket, mayDeleteBucket }) {
    const { rights, history, cluster } = this.#page;
    this.#folder = folder;
    const isTop = folder === "";
    const mayAdd = rights.mayAddTo(folder);
    const mayChange = !isSearching && !isTop && !isMissing && rights.mayChange(folder);
    const isOffered = {
      newBucket: mayCreateBucket && isTop,
      upload: mayAdd,
      undo: rights.mayChangeIn(folder) && !isSearching && (history.keepsHistory || activeNet(cluster) !== null),
      history: !isSearching && rights.mayReadIn(folder),
      uploadFolder: mayAdd,
      newFolder: mayAdd && !isTop,
      newFile: mayAdd,
      download: !isSearching && !isEmpty,
      rename: mayChange && rights.mayRename(folder),
      move: mayChange && rights.mayMove(folder),
      deleteFolder: mayChange && !isBucket(folder),
      deleteFiles: mayChange && isBucket(folder) && !isEmpty,
      deleteBucket: mayChange && isBucket(folder) && mayDeleteBucket,
    };
    for (const [name, control] of Object.entries({ ...this.#buttons, ...this.#items })) control.hidden = !isOffered[name];
    this.#buttons.upload.classList.toggle("main", !isTop);
    this.#menu.refresh();
  }
}

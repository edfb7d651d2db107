/** A user's permissions, `{level, prefix}` each: how they are shown, compared and edited. */

import { shownPath } from "../files/paths.js";
import { element, setText } from "../parts/elements.js";
import { icon, iconButton } from "../parts/icons.js";

/** Each level includes those before it. */
export const LEVELS = ["read", "write", "admin"];
export const ADMIN_OF_ALL = { level: "admin", prefix: "" };
const LEVEL_NAMES = { read: "Read", write: "Write", admin: "Admin" };
const MEANINGS = {
  read: "Can read",
  write: "Can read, write and delete",
  admin: "Can do everything, including managing users and retention, with",
};

/** "write shop/", "admin all files". */
export function describePermission({ level, prefix }) {
  return `${level} ${shownPath(prefix) || "all files"}`;
}

/** Return whether some permissions allow everything that another one does. */
export function covers(permissions, wanted) {
  const rank = ({ level }) => LEVELS.indexOf(level);
  return permissions.some((each) => rank(each) >= rank(wanted) && wanted.prefix.startsWith(each.prefix));
}

export class PermissionEditor {
  #rows = new Map();
  #list = element("ul", {});
  #suggestions = element("datalist", { id: "permission-folders" });
  #add = element(
    "button",
    { type: "button", class: "plain add", onclick: () => this.#addRow({ level: "read", prefix: "" }).level.focus() },
    icon("plus"),
    "Add a permission",
  );
  element = element(
    "fieldset",
    { class: "permission-editor" },
    element("legend", {}, "Permissions"),
    this.#list,
    this.#add,
    this.#suggestions,
  );

  constructor(files, permissions) {
    for (const permission of permissions) this.#addRow(permission);
    this.#suggestBuckets(files).catch(() => {}); // Folders can still be typed.
  }

  get permissions() {
    return [...this.#rows.values()].map(({ level, prefix }) => ({ level: level.value, prefix: prefix.value }));
  }

  /** Return why the permissions can't be what the user means, or null. */
  whyInvalid() {
    const prefixes = this.permissions.map(({ prefix }) => prefix);
    const mistaken = prefixes.find((prefix) => /^(s3:\/\/|\s)|[*\s]$/.test(prefix) && !this.#isOld(prefix));
    if (mistaken === undefined) return null;
    return `"${mistaken}" isn't a folder. Write it like photos/, or leave the field empty for all files.`;
  }

  #isOld(prefix) {
    return [...this.#rows.values()].some((row) => row.prefix.defaultValue === prefix);
  }

  #addRow(permission) {
    const options = LEVELS.map((value) => element("option", { value }, LEVEL_NAMES[value]));
    const level = element("select", { "aria-label": "Access" }, options);
    level.value = permission.level;
    const prefix = element("input", {
      "aria-label": "Bucket or folder",
      value: permission.prefix,
      placeholder: "All files",
      list: this.#suggestions.id,
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
    });
    const meaning = element("small", {});
    const explain = () => setText(meaning, `${MEANINGS[level.value]} ${describeScope(prefix.value)}.`);
    const remove = () => {
      this.#rows.delete(row);
      row.remove();
      this.#add.focus();
    };
    const button = iconButton("close", "Remove this permission", remove, { type: "button", class: "square plain" });
    const row = element("li", { oninput: explain }, level, prefix, button, meaning);
    explain();
    this.#rows.set(row, { level, prefix });
    this.#list.append(row);
    return { level, prefix };
  }

  async #suggestBuckets(files) {
    const { value: entries } = await files.pages("", { limit: 1000 }).next();
    const buckets = entries.filter(({ isFolder }) => isFolder);
    this.#suggestions.append(...buckets.map(({ path }) => element("option", { value: path })));
  }
}

function describeScope(prefix) {
  if (prefix === "") return "the files in every bucket";
  if (prefix.endsWith("/")) return `the files in ${prefix}`;
  return `every path that starts with ${prefix}, such as ${prefix}-old/. End with / for just one folder`;
}

/** A user's permissions, `{level, prefix}` each: how they are shown, compared and edited. */

import { asFolder, shownPath, starred } from "../files/paths.js";
import { someOf } from "../files/questions.js";
import { Combobox } from "../parts/combobox.js";
import { element, setText } from "../parts/elements.js";
import { icon, iconButton } from "../parts/icons.js";

/** Each level includes those before it. */
export const LEVELS = ["read", "write", "admin"];
export const ADMIN_OF_ALL = { level: "admin", prefix: "" };
const ALL_FILES = "All files";
const LEVEL_NAMES = { read: "Read", write: "Write", admin: "Admin" };
const MEANINGS = {
  read: "Can read",
  write: "Can read, write and delete",
  admin: "Can do everything, including managing users and versioning, with",
};

/** "write shop/", "admin all files". */
export function describePermission({ level, prefix }) {
  return `${level} ${shownPath(starred(prefix)) || "all files"}`;
}

/** Return whether some permissions allow everything that another one does. */
export function covers(permissions, wanted) {
  const rank = ({ level }) => LEVELS.indexOf(level);
  return permissions.some((each) => rank(each) >= rank(wanted) && wanted.prefix.startsWith(each.prefix));
}

/** Edits permissions. A null prefix is a row in which nothing is chosen yet. */
export class PermissionEditor {
  #rows = new Map();
  /** Null until they are known. */
  #buckets = null;
  /** The prefixes within which the user may grant access. */
  #administered;
  #list = element("ul", {});
  #add = element(
    "button",
    { type: "button", class: "plain add", onclick: () => this.#addRow({ level: "read", prefix: null }).focus() },
    icon("plus"),
    "Add a permission",
  );
  element = element(
    "fieldset",
    { class: "permission-editor" },
    element("legend", {}, "Permissions"),
    this.#list,
    this.#add,
  );

  constructor({ buckets, rights }, permissions) {
    this.#administered = rights.administered;
    for (const permission of permissions) this.#addRow(permission);
    this.#offerBuckets(buckets).catch(() => {}); // Their names can still be typed.
  }

  get permissions() {
    return [...this.#rows.values()].map(({ level, place: { input } }) => {
      const prefix = prefixIn(input);
      // The server takes a prefix that the user already has exactly as it is stored.
      return { level: level.value, prefix, typed: prefix && !isUnchanged(input) ? starred(prefix) : prefix };
    });
  }

  /** Return why the permissions can't be what the user means, or null. */
  whyInvalid() {
    const fields = [...this.#rows.values()].map(({ place }) => place.input);
    if (fields.some((field) => prefixIn(field) === null)) {
      return `Choose ${this.#choiceKinds} for each permission, or remove the empty one.`;
    }
    const mistaken = fields.find((field) => !isUnchanged(field) && /^(s3:\/\/|\s|\/*\*$)|\s$/.test(field.value));
    if (mistaken) return `"${mistaken.value}" isn't a folder. Choose a bucket, or write a folder like photos/2026/.`;
    const isForeign = fields.some((field) => !isUnchanged(field) && !this.#mayGrant(prefixIn(field)));
    return isForeign ? `You can only grant access within ${someOf(this.#administered.map(starred))}.` : null;
  }

  #mayGrant(prefix) {
    return this.#administered.some((own) => prefix.startsWith(own));
  }

  get #choiceKinds() {
    return this.#mayGrant("") ? `a bucket or ${ALL_FILES}` : "a bucket";
  }

  #addRow(permission) {
    const options = LEVELS.map((value) => element("option", { value }, LEVEL_NAMES[value]));
    const level = element("select", { "aria-label": "Access" }, options);
    level.value = permission.level;
    const place = new Combobox({
      "aria-label": "Bucket or folder",
      placeholder: "Choose a bucket",
      value: permission.prefix === "" ? ALL_FILES : permission.prefix && starred(permission.prefix),
      "data-prefix": permission.prefix,
    });
    place.offer(this.#choices());
    const meaning = element("small", {});
    const explain = () => setText(meaning, this.#describe(level.value, prefixIn(place.input)));
    const remove = () => {
      this.#rows.delete(row);
      row.remove();
      this.#add.focus();
    };
    const button = iconButton("close", "Remove this permission", remove, { type: "button", class: "square plain" });
    const row = element("li", { oninput: explain }, level, place.element, button, meaning);
    explain();
    this.#rows.set(row, { level, place, explain });
    this.#list.append(row);
    return level;
  }

  /** Return what the user may grant. All files come last, so that the first choice is never the widest one. */
  #choices() {
    const folders = new Set([...(this.#buckets ?? []), ...this.#administered.filter((own) => own.endsWith("/"))]);
    // In a permission, a%20b/ stands for the bucket "a b".
    const unambiguous = [...folders].filter((folder) => !/%[0-9A-F]{2}/.test(folder));
    return this.#mayGrant("") ? [...unambiguous, ALL_FILES] : unambiguous.filter((folder) => this.#mayGrant(folder));
  }

  async #offerBuckets(buckets) {
    this.#buckets = (await buckets.list()).buckets;
    for (const { place, explain } of this.#rows.values()) {
      place.offer(this.#choices());
      explain();
    }
  }

  #describe(level, prefix) {
    if (prefix === null) return `Choose ${this.#choiceKinds}, or type a folder.`;
    if (prefix === "") return `${MEANINGS[level]} the files in every bucket.`;
    if (!prefix.endsWith("/")) return `${MEANINGS[level]} every path that starts with ${prefix}, such as ${prefix}-old/.`;
    const isUnknown = this.#buckets?.some((bucket) => prefix.startsWith(bucket)) === false;
    return `${MEANINGS[level]} the files in ${prefix}.${isUnknown ? " There is no such bucket yet." : ""}`;
  }
}

/** Return the prefix that a field stands for, or null. photos is a folder; only photos* covers photos-private. */
function prefixIn(field) {
  if (isUnchanged(field)) return field.dataset.prefix;
  if (field.value === "") return null;
  if (/[^/]\/*\*$/.test(field.value)) return field.value.slice(0, -1);
  return field.value.toLowerCase() === ALL_FILES.toLowerCase() ? "" : asFolder(field.value);
}

/** Return whether a field still shows an existing prefix, which needn't be a folder. */
function isUnchanged(field) {
  return "prefix" in field.dataset && field.value === field.defaultValue;
}

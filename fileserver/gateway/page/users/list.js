/** The users of the cluster or of a bucket: what each may do, which secrets it has, and a menu to change that. */

import { attempt } from "../parts/dialogs.js";
import { element, fill, setText } from "../parts/elements.js";
import { count } from "../parts/format.js";
import { labelledButton } from "../parts/icons.js";
import { Menu, menuItem } from "../parts/menu.js";
import { addUser, editExpiry, editPermissions, issueKey, issueToken, removeUser, revokeAll, revokeKey } from "./actions.js";
import { expiryBadge, factsAbout } from "./descriptions.js";
import { ADMIN_OF_ALL, covers, describePermission } from "./permissions.js";
import { ANYONE } from "./requests.js";

const SHOWN_MAX = 50;
const FILTER_FROM = 8;

export class UserList {
  #page;
  #signal;
  /** Null until they have been loaded. */
  #users = null;
  #loads = 0;
  /** The rows that are shown, by the JSON of their users. */
  #rows = new Map();
  #filter = element("input", {
    type: "search",
    "aria-label": "Filter the users by name",
    placeholder: "Filter by name",
    hidden: true,
    oninput: () => this.#render(),
  });
  #folder;
  #add;
  #list = element("ul", {});
  #hint = element("p", { class: "hint" }, "Loading…");

  /**
   * @param {AbortSignal} signal aborted when the view is closed
   * @param {string} options.folder lists only the users who can reach some of it
   * @param {{text: string, run: (page, isFirst: boolean) => Promise}} options.adding the button that adds a user
   */
  constructor(page, signal, { folder = "", adding = { text: "Add a user", run: addUser } } = {}) {
    this.#page = page;
    this.#signal = signal;
    this.#folder = folder;
    const add = () => this.#act(adding.run, this.count === 0);
    this.#add = labelledButton("plus", adding.text, add, { class: "main", hidden: true });
    this.element = element(
      "section",
      { class: "users", "aria-label": "Users" },
      element("header", {}, element("h2", {}, "Users"), this.#filter, this.#add),
      this.#list,
      this.#hint,
    );
  }

  /** How many users the server has listed. */
  get count() {
    return this.#users?.length ?? 0;
  }

  async load() {
    const { users, login, rights, servers } = this.#page;
    const load = ++this.#loads;
    const found = await users.list(this.#signal);
    const own = await login.user(servers); // Only now, because the first request can make the user sign in.
    await rights.ready;
    if (load !== this.#loads) return;
    const admins = found.filter(({ name, permissions }) => name !== ANYONE && covers(permissions, ADMIN_OF_ALL));
    const onlyAdmin = admins.length === 1 ? admins[0] : null;
    const isAdministered = ({ prefix }) => rights.administered.some((each) => prefix.startsWith(each));
    this.#users = found.map((user) => ({
      ...user,
      isOwn: user.name === own.name,
      isOnlyAdmin: user === onlyAdmin,
      // A folder's admin is listed even if some of their own permissions reach beyond that folder.
      isManaged: user.name !== own.name || user.permissions.every(isAdministered),
    }));
    this.#render();
  }

  async #act(action, argument) {
    await attempt(() => action(this.#page, argument));
    await this.load().catch(() => {}); // The view reports why when it next loads them.
    if (document.activeElement === document.body) this.#add.focus();
  }

  #render() {
    const wanted = this.#filter.value.trim().toLowerCase();
    const users = this.#users.filter((user) => this.#folder === "" || reaches(user, this.#folder));
    const matching = users.filter(({ name }) => name.toLowerCase().includes(wanted));
    this.#add.hidden = false;
    this.#filter.hidden = users.length < FILTER_FROM && wanted === "";
    this.#showRows(matching.slice(0, SHOWN_MAX));
    let hint = matching.length > SHOWN_MAX ? `And ${count(matching.length - SHOWN_MAX)} more.` : "";
    if (this.#users.length === 0) hint = "There are no users, so everybody may do everything.";
    else if (users.length === 0) hint = "None of the users that you manage has access.";
    else if (matching.length === 0) hint = "No user has such a name.";
    setText(this.#hint, hint);
  }

  #showRows(users) {
    // A dialog returns the focus to the button that opened it, so rows must not be replaced behind it.
    if (document.querySelector("dialog[open]") !== null && this.#rows.size > 0) return;
    if (this.#list.querySelector(":popover-open") !== null) return; // Replacing the rows would close the menu.
    const keys = users.map((user) => JSON.stringify(user));
    if (keys.join() === [...this.#rows.keys()].join()) return;
    const focusedLabel = this.#list.contains(document.activeElement) && document.activeElement.ariaLabel;
    this.#rows = new Map(keys.map((key, at) => [key, this.#rows.get(key) ?? this.#row(users[at])]));
    fill(this.#list, [...this.#rows.values()]);
    [...this.#list.querySelectorAll("button")].find((button) => button.ariaLabel === focusedLabel)?.focus();
  }

  #row(user) {
    const item = (symbol, text, action) => menuItem(symbol, text, () => this.#act(action, user));
    const signsIn = user.name !== ANYONE;
    const hasRevocable = user.has_key || user.old_secrets?.length > 0 || Boolean(user.join_tokens);
    const items = [
      item("shield", "Permissions", editPermissions),
      signsIn && item("calendar", "Expiry", editExpiry),
      signsIn && item("key", "New S3 key", issueKey),
      signsIn && item("user", "New token", issueToken),
      signsIn && hasRevocable && item("close", "Revoke key and links", revokeKey),
      signsIn && (hasRevocable || user.has_token) && item("alert", "Revoke all secrets", revokeAll),
      !user.isOnlyAdmin && item("trash", "Remove", removeUser),
    ];
    const permissions = [
      ...user.permissions.map(describePermission),
      user.backup_keys ? "backups with keys" : user.backup && "backups",
    ].filter(Boolean);
    return element(
      "li",
      {},
      element(
        "div",
        { class: "who" },
        element("h3", {}, user.name, user.isOwn && element("span", { class: "tag" }, "you")),
        permissions.map((text) => element("span", { class: "badge" }, text)),
        permissions.length === 0 && element("span", { class: "hint" }, "no permissions"),
        expiryBadge(user),
      ),
      factsAbout(user),
      user.isManaged && new Menu("Manage", items.filter(Boolean), `Manage ${user.name}`).element,
    );
  }
}

function reaches({ permissions }, folder) {
  return permissions.some(({ prefix }) => folder.startsWith(prefix) || prefix.startsWith(folder));
}

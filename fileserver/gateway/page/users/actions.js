/** What admins can do with users, and users with their own secrets. Whatever can lock somebody out asks first. */

import { folderAddress } from "../addresses.js";
import { ask, confirmDanger, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { sentence } from "../parts/format.js";
import { whyInvalidName } from "../parts/settings.js";
import { ExpiryEditor } from "./expiry.js";
import { ADMIN_OF_ALL, PermissionEditor, covers, describePermission } from "./permissions.js";
import { ANYONE, PEOPLE_SINCE } from "./requests.js";
import { tokenCommand } from "./scripts.js";
import { showSecrets } from "./secrets.js";

const OUTSIDERS = "Everybody who isn't signed in";
const OVERLAPS = { "At once": 0, "In 1 hour": 3600, "In 1 day": 86400, "In 7 days": 7 * 86400 };
const ONLY_ADMIN = "This is the only admin of all files. Make another user one first.";
const INHERITED_EXPIRY = "If your own user expires, the new one expires no later.";
const BACKUPS = "taking backups, which only quintet-fs users change can allow again";

/** Ask for a new user, create it, and show its secrets. The first one becomes the page's own user. */
export async function addUser(page, isFirst) {
  const { users, login, rights, servers } = page;
  const properties = { autofocus: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  const field = element("input", { id: "new-user", ...properties });
  const name = () => field.value.trim();
  const editor = new PermissionEditor(page, [isFirst ? ADMIN_OF_ALL : { level: "write", prefix: null }]);
  const expiry = new ExpiryEditor();
  const wantsKey = element("input", { type: "checkbox", checked: true });
  let added = null;
  const run = async () => {
    if (isFirst && !(await confirmFirstUser(users, name()))) return false;
    if (name() === ANYONE && !(await confirmPublic(editor.permissions))) return false;
    const add = () => users.add(name(), editor.permissions, expiry.expires);
    added = await (isFirst ? login.switchTo(servers, name(), add) : add());
    return true;
  };
  const pressed = await ask({
    title: isFirst ? "Add the first user" : "Add a user",
    kind: "wide",
    content: [
      element("label", { for: field.id }, "Name"),
      field,
      editor.element,
      expiry.element,
      ...(isFirst || rights.isAdmin ? [] : [element("p", { class: "hint" }, INHERITED_EXPIRY)]),
      element("label", { class: "choice" }, wantsKey, "Create an S3 key"),
    ],
    buttons: [{ name: "add", text: "Add", kind: "main" }],
    check: () => whyInvalidUser(name()) ?? editor.whyInvalid() ?? whyInvalidForNewUser(expiry),
    run,
  });
  if (!pressed) return;
  const { token, warnings } = added;
  if (name() === ANYONE) return report(`Added ${ANYONE}`, warnings);
  if (isFirst && !login.hasUser) warnings.push("the page couldn't sign you in: copy the token, and choose Sign in");
  // The token can't be fetched again, so it is shown even if the key fails.
  const withoutKey = (error) => void warnings.push(`the S3 key wasn't created: ${error.message}`);
  const s3 = wantsKey.checked ? await accessWithNewKey(users, name()).catch(withoutKey) : null;
  await showSecrets(`Added ${name()}`, { token, s3, warnings });
}

function whyInvalidForNewUser(expiry) {
  return expiry.whyInvalid() ?? (expiry.isPast ? "The expiry is in the past. Choose a later date." : null);
}

/** Replace a user's key, and return the `S3Access`. The settings come first, so that their failure loses no key. */
async function accessWithNewKey(users, name, keepOldSeconds = 0) {
  const settings = await users.s3Settings(null, { maySignIn: false }); // The form would hide a new token.
  return { ...settings, accessKey: name, key: await users.newKey(name, keepOldSeconds) };
}

export function whyInvalidUser(name) {
  if (name === "") return "Give the user a name.";
  if (name === "." || name === "..") return "The name can't be just dots."; // Browsers resolve them in a URL.
  if (name.includes(",")) return "The name can't contain commas, since S3 clients couldn't sign with it.";
  return whyInvalidName(name);
}

async function confirmFirstUser(users, name) {
  // An older cluster stays open, which the server's warning says afterwards.
  const shutsOut = (await users.clusterVersion()) >= PEOPLE_SINCE;
  return confirmDanger("Turn on authentication?", "Add and sign in", [
    `Only admins will be able to manage this cluster. The page signs you in as ${name}, so keep the new token.`,
    "S3 clients that use made-up keys will be refused.",
    shutsOut && `${OUTSIDERS} loses access at once, except to what bucket policies make public.`,
  ]);
}

function confirmPublic(permissions) {
  const text = `Everybody will have this access without signing in: ${permissions.map(describePermission).join(", ")}.`;
  return confirmDanger("Give everybody access?", "Give access", [text]);
}

export async function editPermissions(page, user) {
  const { users, rights } = page;
  const editor = new PermissionEditor(page, user.permissions);
  const isLostAdmin = (old) => old.level === "admin" && !covers(editor.permissions, old);
  const losesAdmin = () => user.isOwn && user.permissions.some(isLostAdmin);
  const leavesNoAdmin = () => user.isOnlyAdmin && !covers(editor.permissions, ADMIN_OF_ALL);
  let changed = null;
  const run = async () => {
    const lost = user.permissions.filter((old) => !covers(editor.permissions, old)).map(describePermission);
    if (user.backup && !covers(editor.permissions, ADMIN_OF_ALL)) lost.push(BACKUPS);
    const gained = editor.permissions.filter((each) => !covers(user.permissions, each));
    if (lost.length > 0 && !(await confirmLoss(user, lost, losesAdmin()))) return false;
    if (user.name === ANYONE && gained.length > 0 && !(await confirmPublic(gained))) return false;
    changed = await users.change(user, editor.permissions);
    return true;
  };
  const pressed = await ask({
    title: `Permissions of ${user.name}`,
    kind: "wide",
    content: [editor.element],
    buttons: [{ name: "save", text: "Save", kind: "main" }],
    check: () => editor.whyInvalid() ?? (leavesNoAdmin() ? ONLY_ADMIN : null),
    run,
  });
  if (!pressed) return;
  report(`Saved the permissions of ${user.name}`, changed.warnings);
  if (losesAdmin()) location.hash = folderAddress("");
  await rights.refresh();
}

function confirmLoss({ name }, lost, losesAdmin) {
  if (losesAdmin) {
    return confirmDanger("Give up your own admin rights?", "Give them up", [
      `You are signed in as ${name}. You will lose this view at once, and only another admin can give it back.`,
    ]);
  }
  const who = name === ANYONE ? OUTSIDERS : name;
  return confirmDanger(`Take access away from ${name}?`, "Take it away", [
    `${who} loses this at once, also on open connections: ${lost.join(", ")}.`,
  ]);
}

export async function editExpiry({ users }, user) {
  const { name } = user;
  const editor = new ExpiryEditor(user.expires);
  const isChanged = () => editor.expires !== (user.expires ?? null);
  const run = async () => {
    if (!isChanged()) return true;
    if (!(await confirmExpiry(user, editor))) return false;
    await users.setExpiry(name, editor.expires);
    return true;
  };
  const effect = "From then on, the user can't sign in, and their keys and share links stop working. The permissions stay.";
  const pressed = await ask({
    title: `Expiry of ${name}`,
    content: [editor.element, element("p", { class: "hint" }, effect)],
    buttons: [{ name: "save", text: "Save", kind: "main" }],
    check: () => editor.whyInvalid(),
    run,
  });
  if (pressed && isChanged()) notify(`${editor.expires === null ? "Removed" : "Saved"} the expiry of ${name}`);
}

function confirmExpiry({ name, isOwn }, { expires, isPast }) {
  const pastDate = isPast && `That date has passed, so ${name} loses access at once, also on open connections.`;
  if (isOwn && expires !== null) {
    return confirmDanger("Set your own expiry?", "Set the expiry", [
      pastDate,
      `You are signed in as ${name}. You can't postpone or remove your own expiry; that takes another admin.`,
    ]);
  }
  return !isPast || confirmDanger(`Expire ${name} now?`, "Expire now", [pastDate]);
}

export async function issueKey({ users }, { name }) {
  // The list on the screen may not yet show a key that another admin has created.
  const hasKey = (await users.list(null, { maySignIn: false })).some((user) => user.name === name && user.has_key);
  const keepOldSeconds = hasKey ? await askForOverlap(name) : 0;
  if (keepOldSeconds === null) return;
  await showSecrets(`New S3 key for ${name}`, { s3: await accessWithNewKey(users, name, keepOldSeconds) });
}

/** Return for how many seconds the current key stays valid, or null to keep it. */
async function askForOverlap(name) {
  const options = Object.entries(OVERLAPS).map(([text, value]) => element("option", { value }, text));
  const overlap = element("select", { id: "overlap" }, options);
  const hint = "The share links that it has signed stop with it. If the key has leaked, choose At once.";
  const pressed = await ask({
    title: `Replace the S3 key of ${name}?`,
    content: [
      element("p", {}, "Both keys can be valid for a while, so that you have time to update the application."),
      element("label", { for: overlap.id }, "The current key stops working"),
      overlap,
      element("p", { class: "hint" }, hint),
    ],
    buttons: [{ name: "replace", text: "Replace the key", kind: "danger" }],
  });
  return pressed && Number(overlap.value);
}

export async function issueToken({ users, login, servers }, { name, isOwn }) {
  const title = isOwn ? "Replace your own token?" : `Replace the token of ${name}?`;
  const effects = [
    "The current token stops working at once, which signs out every browser and program that uses it.",
    isOwn && "This page stays signed in. Keep the new token, or you won't be able to sign in again.",
  ];
  if (!(await confirmDanger(title, "Replace the token", effects))) return;
  const issue = () => users.newToken(name);
  const { token } = await (isOwn ? login.switchTo(servers, name, issue) : issue());
  await showSecrets(`New token for ${name}`, { token });
}

export async function revokeKey({ users }, { name, join_tokens: mayAddServers }) {
  const effects = [
    "The S3 key, share links and old secrets stop working at once, also on open connections.",
    mayAddServers && "So do the join tokens that this user has created for new servers.",
    "The current token stays valid. If it has leaked too, choose Revoke all secrets instead.",
  ];
  if (!(await confirmDanger(`Revoke the key and links of ${name}?`, "Revoke key and links", effects))) return;
  await users.revokeKey(name);
  notify(`Revoked the key and links of ${name}`);
}

export async function revokeAll({ users, login, servers }, { name, isOwn, isOnlyAdmin, join_tokens: mayAddServers }) {
  const wayBack = isOnlyAdmin
    ? `There is no other admin, so a new token takes this command on a server's machine: ${tokenCommand(name)}`
    : "Only another admin can let you back in.";
  const effects = [
    "The token, S3 key, share links and old secrets stop working at once, also on open connections.",
    mayAddServers && "So do the join tokens that this user has created for new servers.",
    isOwn
      ? `You are signed in as ${name}, so this signs you out. ${wayBack}`
      : "The permissions stay, so New token lets the user back in.",
  ];
  const title = isOwn ? "Revoke all of your own secrets?" : `Revoke all secrets of ${name}?`;
  if (!(await confirmDanger(title, "Revoke all secrets", effects))) return;
  await users.revokeAll(name, { allowLoss: isOwn });
  if (isOwn) await login.signOut(servers);
  else notify(`Revoked all secrets of ${name}, including the token`);
}

export async function removeUser({ users, login, servers }, { name, isOwn, permissions }) {
  const others = (await users.list(null, { maySignIn: false })).filter((user) => user.name !== name);
  const exposed = others.filter((user) => [user.token_set_by, user.key_set_by].includes(name)).map((user) => user.name);
  const exposure = `${name} has set the current token or S3 key of ${exposed.join(", ")}, and may still know it.`;
  const access = permissions.map(describePermission).join(", ");
  const effects = [
    isOwn && `You are signed in as ${name}. This signs you out, and only another admin can let you back in.`,
    name === ANYONE
      ? `${OUTSIDERS} loses access at once, except to what bucket policies make public.`
      : "The user's token, S3 key and share links stop working at once. No files are deleted.",
    // In a bucket's view, Remove could be mistaken for removing the user from that bucket.
    access && `This removes the user from the whole cluster (${access}). To take away less, choose Permissions.`,
    exposed.length > 0 && element("p", { class: "note warn" }, `${exposure} Replace these secrets too.`),
  ];
  if (!(await confirmDanger(isOwn ? "Remove your own user?" : `Remove ${name}?`, "Remove", effects))) return;
  await users.remove(name);
  if (isOwn) await login.signOut(servers);
  else notify(`Removed ${name}`);
}

function report(text, warnings) {
  notify([`${text}.`, ...warnings.map((each) => sentence(`warning: ${each}`))].join(" "), { isProblem: warnings.length > 0 });
}

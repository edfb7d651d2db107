/** Requests about users and their secrets. */

import { isSafeInUrl } from "../files/paths.js";
import { queryOf } from "../files/requests.js";
import { LEVELS } from "./permissions.js";

/** The user whose permissions apply to everybody, without signing in. */
export const ANYONE = "anyone";

/** From this cluster version, the first user shuts out everybody else, and users can replace their own secrets. */
export const PEOPLE_SINCE = 12;

export class Users {
  #servers;

  constructor(servers) {
    this.#servers = servers;
  }

  /** Return the users as `/users` describes them, each with its `permissions`. */
  async list(signal, { maySignIn = true } = {}) {
    const { body } = await this.#servers.request("users", { as: "json", signal, maySignIn });
    // Bucket policies alone also make the server list `anyone`, although there is no such user.
    const users = body.users.filter((user) => user.name !== ANYONE || "token_set" in user);
    return users.map((user) => ({ ...user, permissions: permissionsOf(user) }));
  }

  async clusterVersion() {
    return (await this.#servers.request("status", { as: "json", maySignIn: false })).body.cluster_version;
  }

  /** Create a user, and return its `token` and the server's `warnings`. */
  async add(name, permissions, expires = null) {
    // Without the field, older clusters accept the user too, and a folder's admin passes on their own expiry.
    const settings = { ...listsOf(permissions), ...(expires !== null && { expires }) };
    const wasTaken = (await this.list(null, { maySignIn: false })).some((user) => user.name === name);
    const { ok, body, isInDoubt } = await this.#put(name, settings, { "If-None-Match": "*" });
    if (ok) return body;
    if (wasTaken || !isInDoubt) throw new Error(`There is already a user named ${name}. Choose another name.`);
    // An earlier attempt has created the user, and the token was lost with its response.
    return name === ANYONE ? { warnings: [] } : { ...(await this.newToken(name)), warnings: [] };
  }

  /** Replace the permissions of a user from `list`, unless they have changed. Return the server's `warnings`. */
  async change(listed, permissions) {
    const { name } = listed;
    // A dialog can be open for long, and saving it would give back what another admin has taken away.
    const current = (await this.list(null, { maySignIn: false })).find((user) => user.name === name);
    if (current !== undefined && grantsOf(current) !== grantsOf(listed)) {
      throw new Error(`Somebody has changed the permissions of ${name} in the meantime. Cancel, and open them again.`);
    }
    return this.#update(name, listsOf(permissions));
  }

  /** Set a user's expiry to a date or a period such as `90d`, or remove it with null. */
  async setExpiry(name, expires) {
    await this.#update(name, { expires });
  }

  async #update(name, settings) {
    const { ok, body } = await this.#put(name, settings, { "If-Match": "*" });
    if (!ok) throw new Error(`Somebody has removed ${name} in the meantime.`);
    return body;
  }

  async remove(name) {
    await this.#send("DELETE", name, "", { accept: [404] });
  }

  /** Return the `endpoint`, `region` and `ca` for S3 clients, and the number of `servers`. */
  async s3Settings(signal = null, { maySignIn = true } = {}) {
    return (await this.#servers.request("s3-settings", { as: "json", signal, maySignIn })).body;
  }

  /** Replace a user's S3 key, and return the new one. The old one can stay valid for some seconds. */
  async newKey(name, keepOldSeconds = 0) {
    const target = `s3-key${queryOf({ user: name, keep_old_seconds: keepOldSeconds })}`;
    return (await this.#servers.request(target, { method: "POST", as: "json", maySignIn: false })).body.key;
  }

  /** Replace a user's token, and return `{token}`. */
  async newToken(name) {
    return (await this.#send("POST", name, "/token", { as: "json" })).body;
  }

  /** Revoke all of a user's secrets except the current token. */
  async revokeKey(name) {
    await this.#send("POST", name, "/revoke?keys=true");
  }

  /** Revoke all of a user's secrets. Revoking the caller's own needs `allowLoss`. */
  async revokeAll(name, { allowLoss }) {
    // A server of 0.13.0 refuses any parameter. Without one, it would report success and leave the token valid.
    await this.#send("POST", name, `/revoke?allow_loss=${Boolean(allowLoss)}`);
  }

  #put(name, settings, condition) {
    const body = JSON.stringify(settings);
    const headers = { "Content-Type": "application/json", ...condition };
    return this.#send("PUT", name, "", { body, headers, as: "json", accept: [412] });
  }

  #send(method, name, action, options = {}) {
    // A folder's admin can name a user "team/../root", for which a proxy would ask for the key of root.
    if (!isSafeInUrl(name)) throw new Error(`A URL can't safely contain the name ${name}. Use quintet-fs users.`);
    // Whoever signs in after a 401 hasn't confirmed this change.
    return this.#servers.request(`users/${encodeURIComponent(name)}${action}`, { method, maySignIn: false, ...options });
  }
}

/** Return the prefixes for each level, as the server takes them. */
function listsOf(permissions) {
  const prefixesOf = (level) =>
    permissions.filter((each) => each.level === level).map(({ prefix, typed }) => typed ?? prefix);
  return Object.fromEntries(LEVELS.map((level) => [level, prefixesOf(level)]));
}

function grantsOf({ permissions, backup }) {
  return JSON.stringify([permissions, backup]);
}

/** The server sends names, and accepts a space in place of its escape. Other escapes stay, so that nothing changes. */
function permissionsOf(user) {
  return LEVELS.flatMap((level) => user[level].map((name) => ({ level, prefix: name.replaceAll("%20", " ") })));
}

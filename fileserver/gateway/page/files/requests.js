/** Requests about files. Every change has a condition, so nobody's work is overwritten and repetitions do no harm. */

import { changeOf } from "../changes/requests.js";
import { fateOf } from "../file/fate.js";
import { folderOf, isSafeInUrl, shownPath } from "./paths.js";

/** The most that is loaded to be shown. Downloads and uploads have no such limit. */
export const SHOWN_BYTES_MAX = 64 << 20;
/** Asks the server to omit Content-Encoding, since the browser can't decode a part of a file. */
const STORED_BYTES = { Accept: "application/x-quintet-stored" };
const COMPARED_BYTES = 8 << 20;

/**
 * @typedef {object} Entry a file or a folder; a folder has only the first two properties
 * @property {string} path
 * @property {boolean} isFolder
 * @property {number} version
 * @property {number} size in bytes
 * @property {number|null} modifiedMs null if it isn't known
 * @property {number|null} expiresAtMs null if never
 * @property {boolean} [isLock] whether it is a held lock; only a listing tells
 * @property {Fate|null} fate null until the server has been asked about a new version
 */

const LISTED_AT_ONCE = 10_000;
const RECENT_VERSIONS = 20;

/** The file has changed, or was created or deleted, since the user saw it. */
export class Conflict extends Error {
  /** @param {number|null} version the file's present version; null if there is none */
  constructor(version) {
    super(version === null ? "The file no longer exists." : "Somebody else has changed the file.");
    this.version = version;
  }
}

export class Files {
  #servers;
  #settings;

  constructor(servers, settings) {
    this.#servers = servers;
    this.#settings = settings;
  }

  /** Yield the entries of a folder in parts, or with `isRecursive` all files below it. */
  async *pages(prefix, { isRecursive = false, limit = LISTED_AT_ONCE, signal = null } = {}) {
    for (let after = ""; after !== null;) {
      const query = queryOf({ prefix, delimiter: isRecursive ? null : "/", limit, after: after || null });
      const { body } = await this.#servers.request(`files${query}`, { as: "json", signal });
      yield [...(body.folders ?? []).map((path) => ({ path, isFolder: true })), ...body.files.map(entryOf)];
      after = body.next;
    }
  }

  /** Return all that `pages` yields. */
  async list(prefix, options) {
    const pages = [];
    for await (const page of this.pages(prefix, options)) pages.push(page);
    return pages.flat();
  }

  /** Return the paths of the held locks among some entries, which may have come from a watch. */
  async heldLocks(entries) {
    const expiring = new Set(entries.filter(({ expiresAtMs }) => expiresAtMs).map(({ path }) => path));
    const locks = new Set();
    for (const folder of new Set([...expiring].map(folderOf))) {
      for (const { path, isLock } of await this.list(folder)) if (isLock && expiring.has(path)) locks.add(path);
    }
    return locks;
  }

  /** Return the entry of a file, or null if there is none. */
  async info(path) {
    const first = await this.#first(path);
    return first?.path === path ? first : null;
  }

  /** Return whether there is such a file, or such a folder if the path ends in "/". */
  async exists(path) {
    return Boolean(await (path.endsWith("/") ? this.#first(path) : this.info(path)));
  }

  async #first(prefix) {
    const { value } = await this.pages(prefix, { isRecursive: true, limit: 1 }).next();
    return value[0];
  }

  /**
   * Read a file, or up to `bytesMax` bytes from `start` on.
   *
   * @param {{version?: number, start?: number, bytesMax?: number, signal?: AbortSignal}} options
   * @returns `{version, size, modifiedMs, expiresAtMs, type, bytes}`; null if there is no such file; `{gone: true}` if
   *   that version is no longer kept
   */
  async read(path, { version = null, start = 0, bytesMax = null, signal = null } = {}) {
    const range = bytesMax === null ? {} : { Range: `bytes=${start}-${start + bytesMax - 1}` };
    const headers = { ...STORED_BYTES, ...range };
    const accept = [404, 410, 416];
    const target = fileTarget(path, { version });
    const answer = await this.#servers.request(target, { headers, as: "arrayBuffer", accept, signal });
    if (answer.status === 404) return null;
    if (answer.status === 410) return { gone: true };
    if (answer.status === 416) return this.read(path, { version, signal }); // The file is empty.
    const bytes = new Uint8Array(answer.body);
    const total = answer.headers.get("Content-Range")?.split("/")[1];
    const expiresIn = Number(answer.headers.get("Expires-In"));
    return {
      version: versionOf(answer) ?? version,
      size: total === undefined ? bytes.length : Number(total),
      modifiedMs: Date.parse(answer.headers.get("Last-Modified")) || null,
      expiresAtMs: expiresIn > 0 ? Date.now() + expiresIn * 1000 : null,
      type: answer.headers.get("Content-Type"),
      bytes,
    };
  }

  /** Return the attributes of a file, as far as the user may see them. */
  async attributes(path, signal = null) {
    const target = fileTarget(path, { limit: 1 }, "versions");
    const { ok, body } = await this.#servers.request(target, { as: "json", accept: [400, 401, 403, 404], signal });
    return (ok && body.versions[0]?.attributes) || {};
  }

  /** Return a link to a file that works without signing in. With a null `endpoint`, it leads to a server itself. */
  async share(path, seconds, endpoint) {
    const target = fileTarget(path, { expires_in: seconds, endpoint }, "share");
    return (await this.#servers.request(target, { method: "POST", as: "json" })).body.url;
  }

  /**
   * Write a file if it still has the given version, and return the new one. Null: if there is no such file.
   * A file that exists keeps its expiry, mode and other attributes.
   *
   * @param {BodyInit} content
   * @throws {Conflict}
   */
  async write(path, content, version) {
    const headers = this.writeHeaders(version);
    const answer = await this.#servers.request(fileTarget(path), {
      method: "PUT",
      headers: { ...headers, "Keep-Attributes": "true" },
      body: new Blob([content]), // A string would get the type text/plain, which the server keeps.
      accept: [404, 412],
    });
    if (answer.ok) return versionOf(answer);
    // A first try may have succeeded although its answer got lost.
    const present = await this.read(path, { bytesMax: 1 });
    if (await this.#isEqual(path, present, content)) return present.version;
    throw new Conflict(present?.version ?? null);
  }

  /** Return whether a file has exactly this content. */
  async has(path, content) {
    return this.#isEqual(path, await this.read(path, { bytesMax: 1 }), content);
  }

  /** Compare a version of a file with some content, a slice at a time. */
  async #isEqual(path, file, content) {
    const other = new Blob([content]);
    if (file === null || file.size !== other.size) return false;
    for (let start = 0; start < other.size; start += COMPARED_BYTES) {
      const { bytes } = (await this.read(path, { version: file.version, start, bytesMax: COMPARED_BYTES })) ?? {};
      const wanted = new Uint8Array(await other.slice(start, start + COMPARED_BYTES).arrayBuffer());
      if (bytes?.length !== wanted.length || bytes.some((byte, at) => byte !== wanted[at])) return false;
    }
    return true;
  }

  /** Return a version of a file as a Blob, which the browser keeps on disk if it is large; null if it isn't kept. */
  async readBlob(path, version) {
    const options = { headers: STORED_BYTES, as: "blob", accept: [404, 410] };
    const answer = await this.#servers.request(fileTarget(path, { version }), options);
    return answer.ok ? answer.body : null;
  }

  /**
   * Delete files in one transaction, if they still have the versions of their entries.
   *
   * @returns the entries that are `deleted`, those that somebody has `changed`, those that were `missing`, and the
   *   transaction's `version` or null
   */
  async remove(entries) {
    const changed = [];
    const missing = [];
    for (let deleted = entries; deleted.length > 0;) {
      const steps = deleted.map(({ path, version }) => ({ do: "delete", path, version }));
      const { ok, body } = await this.#servers.request("transaction", {
        method: "POST",
        headers: this.clientName(),
        body: JSON.stringify({ steps }),
        as: "json",
        accept: [412],
      });
      if (ok) return { deleted, changed, missing, version: body.version };
      const { path, version, detail } = JSON.parse(body);
      const failed = deleted.find((entry) => entry.path === path);
      if (failed === undefined) throw new Error(detail);
      (version > 0 ? changed : missing).push(failed);
      deleted = deleted.filter((entry) => entry !== failed);
    }
    return { deleted: [], changed, missing, version: null };
  }

  /**
   * Give a file another path, or a folder if both end in "/".
   *
   * @returns a version of the transaction; null if that isn't known
   * @throws {Conflict} something has that path already
   */
  async move(from, to, canReplace, allowsLoss) {
    const witness = from.endsWith("/") ? await this.#first(from) : undefined;
    const answer = await this.#servers.request(fileTarget(from, { allow_loss: allowsLoss || null }), {
      method: "MOVE",
      headers: { ...this.clientName(), Destination: `/${fileTarget(to)}`, Overwrite: canReplace ? "T" : "F" },
      accept: [404, 412],
    }).catch((error) => {
      // Here, 409 is about a held lock or a split database, which permission to replace files wouldn't resolve.
      throw error.status === 409 ? new Error(error.message) : error;
    });
    // After a lost response, the idempotency key repeats the success. So a refusal means that nothing has moved.
    if (answer.status === 412 && (await this.exists(from))) throw new Conflict(versionOf(answer));
    if (!answer.ok) throw new Error(`${shownPath(from)} no longer exists. Somebody has moved or deleted it.`);
    if (witness === undefined) return versionOf(answer);
    const count = Number(answer.headers.get("File-Count"));
    return this.#findMove(witness, to + witness.path.slice(from.length), count).catch(() => null);
  }

  /**
   * Move files in one transaction, and return its version; null if one of the paths that must be `absent` exists.
   *
   * @throws {Conflict} something has one of the new paths already
   */
  async moveTogether(moves, absent, canReplace) {
    const targets = canReplace ? [] : moves.map(({ to }) => to);
    const steps = [
      ...[...targets, ...absent].map((path) => ({ do: "check", path, version: 0 })),
      ...moves.map(({ path, to }) => ({ do: "rename", path, to })),
    ];
    const { ok, body } = await this.#servers.request("transaction", {
      method: "POST",
      headers: this.clientName(),
      body: JSON.stringify({ steps }),
      as: "json",
      accept: [412],
    });
    if (ok) return body.version;
    const { path, version } = JSON.parse(body);
    if (targets.includes(path)) throw new Conflict(version);
    return null;
  }

  /**
   * Return the version with which the move of a folder has brought one of its files to `to`, or null.
   *
   * The response has only the `count` of files. A move writes them all, and then deletes their old paths in that order.
   */
  async #findMove(file, to, count) {
    const versionsOf = async (path) => {
      const target = fileTarget(path, { limit: RECENT_VERSIONS }, "versions");
      const { body } = await this.#servers.request(target, { as: "json" });
      return body.versions.filter(({ version }) => version > file.version);
    };
    const [departures, arrivals] = await Promise.all([versionsOf(file.path), versionsOf(to)]);
    const departure = departures.findLast(({ deleted }) => deleted);
    return arrivals.find(({ version, deleted }) => !deleted && version + count === departure?.version)?.version ?? null;
  }

  /** Return the `settings` that a folder would lose if it moved, whether that `is_complete`, and the `added` ones. */
  async leftBehind(from, to) {
    // The move itself reports a missing permission.
    const options = { as: "json", accept: [401, 403] };
    const { ok, body } = await this.#servers.request(`left-behind${queryOf({ from, to })}`, options);
    return ok ? body : { settings: [], added: [], is_complete: false };
  }

  /**
   * Change when a file expires, and nothing else, if it still has the given version.
   *
   * @throws {Conflict}
   */
  async expire(path, version, expiresAtMs) {
    const answer = await this.#servers.request(fileTarget(path), {
      method: "PATCH",
      headers: { ...this.headers(version), "Expires-In": "0", ...expiry(expiresAtMs) },
      accept: [404, 412],
    });
    if (!answer.ok) throw new Conflict((await this.info(path))?.version ?? null);
  }

  /** Return the kept changes of all files whose paths begin with this, newest first; `from` is the first version. */
  async changes(prefix, { from = 0, signal = null } = {}) {
    const query = `log?from=${from}&prefix=${encodeURIComponent(prefix)}`;
    const { ok, body } = await this.#servers.request(query, { as: "json", accept: [410], signal });
    if (!ok) return []; // The history doesn't go back so far, or isn't kept at all.
    return body.changes.map(changeOf).reverse();
  }

  /** Return the version of a file that the history keeps only because a change has replaced it, or null. */
  async replacedVersion(path, signal = null) {
    const { body } = await this.#servers.request(`replaced${queryOf({ path })}`, { as: "json", signal });
    return body.version;
  }

  /** Return the headers of a change to a file of this version. Null: there must be no such file. */
  headers(version) {
    const condition = version === null ? { "If-None-Match": "*" } : { "If-Match": `"${version}"` };
    return { ...this.clientName(), ...condition };
  }

  /** Return the `headers` of a write that preserves the file's deadline. */
  writeHeaders(version) {
    const headers = this.headers(version);
    return version === null ? headers : { ...headers, "Expires-In": "keep" };
  }

  /** Return the header that says who makes a change. */
  clientName() {
    const name = this.#settings.clientName;
    return name ? { "Client-Name": encodeURIComponent(name) } : {};
  }
}

/** Return the URL of a file, relative to any server. Other routes about one file have the same form. */
export function fileTarget(path, parameters = {}, route = "files") {
  if (isSafeInUrl(path)) return `${route}/${encodeURIComponent(path)}${queryOf(parameters)}`;
  return `${route}/${queryOf({ name: path, ...parameters })}`;
}

/** Return the URL of a zip file with all that is in a folder, relative to any server. */
export function zipTarget(folder) {
  return `files${queryOf({ prefix: folder, format: "zip" })}`;
}

/** Return the query of a URL, without the parameters that are null. */
export function queryOf(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value !== null);
  return given.map(([key, value], at) => `${at === 0 ? "?" : "&"}${key}=${encodeURIComponent(value)}`).join("");
}

function entryOf(json) {
  const { path, version, size, modified, expires_in: expiresIn } = json;
  const expiresAtMs = expiresIn ? Date.now() + expiresIn * 1000 : null;
  const modifiedMs = Date.parse(modified) || null;
  return { path, isFolder: false, version, size, modifiedMs, expiresAtMs, isLock: Boolean(json.lock), fate: fateOf(json) };
}

function expiry(expiresAtMs) {
  if (expiresAtMs === null) return {};
  return { "Expires-In": String(Math.max(1, Math.ceil((expiresAtMs - Date.now()) / 1000))) };
}

/** Return the version in a response's ETag, or null. */
export function versionOf(answer) {
  const digits = /\d+/.exec(answer.headers.get("ETag") ?? "");
  return digits === null ? null : Number(digits[0]);
}

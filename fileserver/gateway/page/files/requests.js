/** Requests about files. Every change has a condition, so nobody's work is overwritten and repetitions do no harm. */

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

  /** Return a URL for links and images; `version` selects an earlier state. */
  url(name, version = null) {
    return this.#servers.url(path(name, version));
  }

  /**
   * Read a file, or its first bytes.
   *
   * @param {{version?: number, bytesMax?: number, signal?: AbortSignal}} options
   * @returns `{version, size, expiresAtMs, bytes}`; null if there is no such file; `{gone: true}` if that version is no
   *   longer kept
   */
  async read(name, { version = null, bytesMax = null, signal = null } = {}) {
    const headers = bytesMax === null ? {} : { Range: `bytes=0-${bytesMax - 1}` };
    const accept = [404, 410, 416];
    const answer = await this.#servers.request(path(name, version), { headers, as: "arrayBuffer", accept, signal });
    if (answer.status === 404) return null;
    if (answer.status === 410) return { gone: true };
    const bytes = new Uint8Array(answer.ok ? answer.body : 0); // 416: the file is empty.
    const total = answer.headers.get("Content-Range")?.split("/")[1];
    const expiresIn = Number(answer.headers.get("Expires-In"));
    return {
      version: versionOf(answer) ?? version,
      size: total === undefined ? bytes.length : Number(total),
      expiresAtMs: expiresIn > 0 ? Date.now() + expiresIn * 1000 : null,
      bytes,
    };
  }

  /**
   * Write a file if it still has the given version, and return the new one. Null: if there is no such file.
   *
   * @param {BodyInit} content
   * @param {number|null} expiresAtMs when the file expires; null for never
   * @throws {Conflict}
   */
  async write(name, content, version, expiresAtMs = null) {
    const answer = await this.#servers.request(path(name), {
      method: "PUT",
      headers: this.headers(version, expiresAtMs),
      body: content,
      accept: [404, 412],
    });
    if (answer.ok) return versionOf(answer);
    // A first try may have succeeded although its answer got lost.
    const present = await this.read(name);
    if (present !== null && (await isEqual(present.bytes, content))) return present.version;
    throw new Conflict(present?.version ?? null);
  }

  /** Return whether a file has exactly this content. */
  async has(name, content) {
    const present = await this.read(name);
    return present !== null && isEqual(present.bytes, content);
  }

  /** Delete a file if it still has this version. @throws {Conflict} */
  async remove(name, version) {
    const answer = await this.#servers.request(path(name), {
      method: "DELETE",
      headers: this.headers(version),
      accept: [404, 412],
    });
    if (answer.status === 412) throw new Conflict(versionOf(answer));
  }

  /** Change when a file expires, and nothing else. */
  async expire(name, expiresAtMs) {
    await this.#servers.request(path(name), {
      method: "PATCH",
      headers: { ...this.#clientName(), "Expires-In": "0", ...expiry(expiresAtMs) },
    });
  }

  /** Return the kept changes of all files whose names begin with this, newest first; `from` is the first version. */
  async changes(prefix, { from = 0, signal = null } = {}) {
    const query = `log?from=${from}&prefix=${encodeURIComponent(prefix)}`;
    const { ok, body } = await this.#servers.request(query, { as: "json", accept: [410], signal });
    if (!ok) return []; // The history doesn't go back so far, or isn't kept at all.
    return body.changes.map(({ age, ...change }) => ({ ...change, atMs: Date.now() - age * 1000 })).reverse();
  }

  /** Return the headers of a change to a file of this version. Null: there must be no such file. */
  headers(version, expiresAtMs = null) {
    const condition = version === null ? { "If-None-Match": "*" } : { "If-Match": `"${version}"` };
    return { ...this.#clientName(), ...condition, ...expiry(expiresAtMs) };
  }

  #clientName() {
    const name = this.#settings.clientName;
    return name ? { "Client-Name": encodeURIComponent(name) } : {};
  }
}

/** Return the path of a file on any server. */
export function path(name, version = null) {
  // Browsers and proxies resolve "." and ".." in a path, even percent-encoded ones, and merge slashes.
  const isPlain = !name.split("/").some((part) => ["", ".", ".."].includes(part));
  const start = isPlain ? `files/${encodeURIComponent(name)}` : `files/?name=${encodeURIComponent(name)}`;
  return version === null ? start : `${start}${isPlain ? "?" : "&"}version=${version}`;
}

function expiry(expiresAtMs) {
  if (expiresAtMs === null) return {};
  return { "Expires-In": String(Math.max(1, Math.ceil((expiresAtMs - Date.now()) / 1000))) };
}

function versionOf(answer) {
  const digits = /\d+/.exec(answer.headers.get("ETag") ?? "");
  return digits === null ? null : Number(digits[0]);
}

async function isEqual(bytes, content) {
  const other = new Uint8Array(await new Response(content).arrayBuffer());
  return bytes.length === other.length && bytes.every((byte, at) => byte === other[at]);
}

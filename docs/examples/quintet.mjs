// A small Quintet client for Node.js 20.3 or later, without dependencies. Copy it, or port it to your language.
// It handles small text files. The manual's guide "Other languages" explains the rules that it follows.

import { randomUUID } from "node:crypto";

const RETRIED_STATUSES = [307, 408, 502, 503, 504];
const FIRST_ATTEMPT_MS = 2_000;
const RETRY_PAUSE_MS = 200;
const TIMEOUT_MS_MAX = 1_800_000; // The cluster forgets a key after an hour, so retries must stop well before.
const RENEWALS_PER_LEASE = 5;
const LOCK_WAIT_SECONDS = 50; // Many proxies give up after a minute.
const WATCH_SILENCE_MS = 35_000; // A working server sends something every 15 seconds.

/** The cluster refused a request. `problem` is the JSON body of the response. */
export class RefusedError extends Error {
  constructor(status, text) {
    const problem = text.startsWith("{") ? JSON.parse(text) : { detail: text }; // A proxy may answer with HTML.
    super(`${status}: ${problem.detail}`);
    this.status = status;
    this.problem = problem;
  }
}

/** No server answered in time. A change may or may not have been applied. */
export class OutcomeUnknownError extends Error {}

/** Somebody else may hold the lock by now. */
export class LockLostError extends Error {}

export class Quintet {
  #servers;
  #credentials = {};
  #timeoutMs;

  /** `servers` is a list of URLs, such as ["http://localhost:8180", "http://localhost:8181"]. */
  constructor(servers, { user, token, timeoutMs = 30_000 } = {}) {
    this.#servers = servers.map((server) => server.replace(/\/$/, ""));
    this.#timeoutMs = Math.min(timeoutMs, TIMEOUT_MS_MAX);
    if (user !== undefined) {
      this.#credentials.Authorization = `Basic ${Buffer.from(`${user}:${token}`).toString("base64")}`;
    }
  }

  // Failover

  /**
   * Send a request that is safe to repeat, until a server answers. Errors throw, unless they are `expected`.
   * `waitMs` is how long the server may hold the request on purpose.
   */
  async request(method, target, given = {}) {
    const { headers, text, expected = [], timeoutMs = this.#timeoutMs, waitMs = 0, signal, ...unknown } = given;
    const [mistake] = Object.keys(unknown); // Ignoring `body`, for example, would write an empty file.
    if (mistake) throw new TypeError(`unknown option ${mistake}; use headers, text, expected, timeoutMs or signal`);
    const body = text === undefined ? undefined : Buffer.from(text); // A string would set the file's Content-Type.
    // Fail over instead of following a redirect, for which `fetch` would drop the credentials.
    const options = { method, body, headers: withDefaults(headers, this.#credentials), redirect: "manual" };
    new Request(this.#servers[0] + target, options); // Throw now for a bad argument, which no retry can fix.
    const deadline = performance.now() + timeoutMs + waitMs;
    let attemptMs = Math.min(FIRST_ATTEMPT_MS, timeoutMs / 4);
    let cause;
    while (performance.now() < deadline) {
      const server = this.#servers[0];
      const limitMs = waitMs + Math.max(1, Math.min(attemptMs, deadline - performance.now()));
      const timeout = AbortSignal.timeout(Math.ceil(limitMs));
      try {
        const response = await fetch(server + target, { ...options, signal: AbortSignal.any([timeout, signal ?? timeout]) });
        await throwIfRefused(response, expected);
        const bytes = Buffer.from(await response.arrayBuffer());
        return { status: response.status, headers: response.headers, version: versionOf(response), bytes };
      } catch (error) {
        signal?.throwIfAborted();
        if (isFinal(error)) throw error;
        if (timeout.aborted) attemptMs *= 2; // The whole cluster may just be slow.
        cause = error;
      }
      await this.#failOver(server);
    }
    throw new OutcomeUnknownError(`no server answered ${method} ${target}`, { cause });
  }

  /** Send a change. All attempts carry the same key, so the cluster applies at most one of them. */
  change(method, target, options = {}) {
    const headers = withDefaults(options.headers, { "Idempotency-Key": randomUUID() });
    return this.request(method, target, { ...options, headers });
  }

  async #failOver(failed) {
    // Concurrent requests fail together, and must not skip one server each.
    if (this.#servers[0] === failed) this.#servers.push(this.#servers.shift());
    await sleepUpTo(RETRY_PAUSE_MS);
  }

  // Files

  /** Return `{text, version}`, or null for a missing file. Content that isn't UTF-8 throws a TypeError. */
  async read(path) {
    const reply = await this.request("GET", urlOf("files", path), { expected: [404] });
    if (reply.status === 404) return null;
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(reply.bytes);
    return { text, version: reply.version };
  }

  /** Return `{files, version}`. A watch after that version misses no change. */
  async list(prefix) {
    const target = `/files?prefix=${encodeURIComponent(prefix)}`;
    let page = await this.#getJson(target);
    const listing = { files: page.files.map(withoutName), version: page.version };
    while (page.next !== null) {
      page = await this.#getJson(`${target}&after=${encodeURIComponent(page.next)}`);
      for (const file of page.files) listing.files.push(withoutName(file));
    }
    return listing;
  }

  async #getJson(target) {
    const reply = await this.request("GET", target);
    return JSON.parse(reply.bytes);
  }

  /** Apply all steps or none, and return the last version. A failed condition throws a RefusedError with 412. */
  async transaction(steps) {
    for (const [field, value] of steps.flatMap(Object.entries)) {
      // JSON omits such a field, so a step would lose its condition, or add 1 instead of its amount.
      if (value === undefined) throw new TypeError(`a step's ${field} is undefined; give it a value, or leave it out`);
    }
    const headers = { "Content-Type": "application/json" };
    const reply = await this.change("POST", "/transaction", { headers, text: JSON.stringify({ steps }) });
    return JSON.parse(reply.bytes).version;
  }

  /** Replace a file's text with `edit(text)`, and return that. `edit` gets null for a new file, and may run again. */
  async update(path, edit) {
    const deadline = performance.now() + this.#timeoutMs;
    while (true) {
      const old = await this.read(path);
      const text = await edit(old === null ? null : old.text);
      if (typeof text !== "string") throw new TypeError(`the new text of ${path} must be a string, not ${typeof text}`);
      const condition = old === null ? { "If-None-Match": "*" } : { "If-Match": `"${old.version}"` };
      const headers = { ...condition, "Expires-In": "keep", "Keep-Attributes": "true" };
      try {
        await this.change("PUT", urlOf("files", path), { headers, text });
        return text;
      } catch (error) {
        // Thanks to the key, 412 means that another writer won, and never that our own first attempt did.
        if (error.status !== 412 || performance.now() > deadline) throw error;
      }
      await sleepUpTo(RETRY_PAUSE_MS);
    }
  }

  // Locks

  /**
   * Wait for a lock, return the result of `work(lock)`, and release the lock. `signal` aborts the wait.
   * A LockLostError doesn't undo the transactions that `work` has already committed.
   */
  async withLock(path, work, { leaseSeconds = 10, signal } = {}) {
    const lock = await this.#acquire(path, leaseSeconds, signal);
    try {
      const result = await work(lock);
      lock.check();
      return result;
    } finally {
      await lock.release();
    }
  }

  async #acquire(path, leaseSeconds, signal) {
    // The first request doesn't wait, so that a silent server is skipped quickly.
    for (let wait = 0; ; wait = LOCK_WAIT_SECONDS) {
      const target = `${urlOf("locks", path)}&expires_in=${leaseSeconds}&wait=${wait}`;
      const options = { text: `Node.js process ${process.pid}`, waitMs: wait * 1000, signal };
      try {
        const reply = await this.change("POST", target, options);
        const lock = new Lock(this, path, JSON.parse(reply.bytes).token, leaseSeconds);
        await lock.renew(); // The lease began at an unknown moment of the wait, so start it again.
        if (lock.isHeld) return lock;
        await lock.release();
      } catch (error) {
        const isOutage = wait > 0 && error instanceof OutcomeUnknownError;
        if (error.status !== 409 && !isOutage) throw error;
      }
    }
  }

  // Watches

  /**
   * Yield each change after a version, once and in order, until `signal` aborts.
   * A RefusedError with 410 means that the history lacks that version, as in a new cluster: list the files again.
   */
  async *watch(prefix, after, { signal } = {}) {
    while (!signal?.aborted) {
      const server = this.#servers[0];
      const url = `${server}/watch?prefix=${encodeURIComponent(prefix)}`;
      const headers = { ...this.#credentials, "Last-Event-ID": String(after) };
      try {
        for await (const event of serverSentEvents(url, headers, signal)) {
          after = event.id ?? after; // The id advances even while the prefix is quiet.
          if (event.data !== undefined) yield withoutName(JSON.parse(event.data));
        }
      } catch (error) {
        if (isFinal(error)) throw error;
      }
      await this.#failOver(server);
    }
  }
}

/** One acquisition of a lock. `token` is the fencing token, which is higher for each new holder. */
class Lock {
  #client;
  #leaseMs;
  #safeUntil = Infinity; // The first renewal sets this, before anybody gets the lock.
  #timer;

  constructor(client, path, token, leaseSeconds) {
    this.path = path;
    this.token = token;
    this.#client = client;
    this.#leaseMs = leaseSeconds * 1000;
  }

  get isHeld() {
    return performance.now() < this.#safeUntil;
  }

  /** Throw if the lock is known to be lost. It can still be lost an instant later, so write with `transaction`. */
  check() {
    if (!this.isHeld) throw new LockLostError(`the lock ${this.path} was lost`);
  }

  /** Apply steps only if the lock is still held when they commit. */
  async transaction(steps) {
    const fence = { do: "check", path: this.path, version: this.token };
    try {
      return await this.#client.transaction([fence, ...steps]);
    } catch (error) {
      if (error.status !== 412 || error.problem.path !== this.path) throw error;
      this.#safeUntil = 0;
      throw new LockLostError(`the lock ${this.path} was lost, so nothing was changed`);
    }
  }

  async release() {
    this.#safeUntil = 0;
    clearTimeout(this.#timer);
    await this.#askAsHolder("DELETE", ""); // If this fails, the lock expires by itself.
  }

  /** Extend the lease, and schedule the next renewal. */
  async renew() {
    const sentAt = performance.now(); // Count from the first attempt, since the cluster may have applied that one.
    const isRenewed = await this.#askAsHolder("PATCH", `&expires_in=${this.#leaseMs / 1000}`);
    this.#safeUntil = isRenewed && this.isHeld ? sentAt + this.#leaseMs : 0;
    const pauseMs = sentAt + this.#leaseMs / RENEWALS_PER_LEASE - performance.now();
    clearTimeout(this.#timer);
    if (this.isHeld) this.#timer = setTimeout(() => this.renew(), Math.max(0, pauseMs));
  }

  /** Return whether a request succeeded. It needs no key, because it can't affect a later holder. */
  async #askAsHolder(method, query) {
    const target = `${urlOf("locks", this.path)}&token=${this.token}${query}`;
    try {
      await this.#client.request(method, target, { timeoutMs: this.#leaseMs });
      return true;
    } catch {
      return false;
    }
  }
}

/** Yield the complete events of one connection as `{id, event, data}`. Throw if the server falls silent. */
async function* serverSentEvents(url, headers, signal) {
  const connection = new AbortController();
  const close = () => connection.abort();
  signal?.addEventListener("abort", close);
  let watchdog = setTimeout(close, WATCH_SILENCE_MS);
  try {
    const response = await fetch(url, { headers, redirect: "manual", signal: connection.signal });
    await throwIfRefused(response, []);
    let unfinished = "";
    for await (const text of response.body.pipeThrough(new TextDecoderStream())) {
      clearTimeout(watchdog); // A slow consumer isn't a silent server.
      const blocks = (unfinished + text).split("\n\n");
      unfinished = blocks.pop();
      yield* blocks.map(parseEvent);
      watchdog = setTimeout(close, WATCH_SILENCE_MS);
    }
  } finally {
    clearTimeout(watchdog);
    signal?.removeEventListener("abort", close);
    close();
  }
}

function parseEvent(block) {
  const event = {};
  for (const [, field, value] of block.matchAll(/^(\w+): (.*)$/gm)) event[field] = value;
  return event;
}

async function throwIfRefused(response, expected) {
  if (!response.ok && !expected.includes(response.status)) {
    throw new RefusedError(response.status, await response.text());
  }
}

function isFinal(error) {
  return error instanceof RefusedError && !RETRIED_STATUSES.includes(error.status);
}

/** Put the path into the query, where neither `fetch` nor a proxy rewrites `..` or `//`. */
function urlOf(route, path) {
  if (typeof path !== "string") throw new TypeError(`a path must be a string, such as a listed file's path, not ${path}`);
  return `/${route}/?name=${encodeURIComponent(path)}`;
}

/** Drop `name`, which is escaped for the line protocol and would lead to another file here. */
function withoutName({ name, ...entry }) {
  return entry;
}

/** Return the number in the ETag, which is `"7"`, or `W/"7"` behind a compressing proxy. */
function versionOf(response) {
  const etag = response.headers.get("ETag");
  return etag === null ? null : Number(etag.replace(/\D/g, ""));
}

/** Add the headers that are missing. Their names are case-insensitive. */
function withDefaults(given, defaults) {
  const headers = new Headers(given);
  for (const [name, value] of Object.entries(defaults)) {
    if (!headers.has(name)) headers.set(name, value);
  }
  return headers;
}

/** Sleep for a random time, so that clients don't retry in step. */
function sleepUpTo(ms) {
  return new Promise((resolve) => setTimeout(resolve, Math.random() * ms));
}

// A small Quintet client for Node.js 20 or later, without dependencies. Copy it, or port it to your language.
// It handles small text files. The manual's guide "Other languages" explains the rules that it follows.

import { randomBytes, randomUUID } from "node:crypto";

const RETRIED_STATUSES = [307, 408, 502, 503, 504];
const FIRST_ATTEMPT_MS = 2_000;
const RETRY_PAUSE_MS = 200;
const TIMEOUT_MS_MAX = 1_800_000; // The cluster forgets a key after an hour, so retries must stop well before.
const RENEWALS_PER_LEASE = 5;
const QUEUED_PATH_BYTES_MAX = 999; // A waiter's path is 25 bytes longer than the lock's.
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

  /** Send a request that is safe to repeat, until a server answers. Errors throw, unless they are `expected`. */
  async request(method, target, { headers, text, expected = [], timeoutMs = this.#timeoutMs, ...unknown } = {}) {
    const [mistake] = Object.keys(unknown); // Ignoring `body`, for example, would write an empty file.
    if (mistake) throw new TypeError(`unknown option ${mistake}; use headers, text, expected or timeoutMs`);
    const body = text === undefined ? undefined : Buffer.from(text); // A string would set the file's Content-Type.
    // Fail over instead of following a redirect, for which `fetch` would drop the credentials.
    const options = { method, body, headers: withDefaults(headers, this.#credentials), redirect: "manual" };
    new Request(this.#servers[0] + target, options); // Throw now for a bad argument, which no retry can fix.
    const deadline = performance.now() + timeoutMs;
    let attemptMs = Math.min(FIRST_ATTEMPT_MS, timeoutMs / 4);
    let cause;
    while (performance.now() < deadline) {
      const server = this.#servers[0];
      const limitMs = Math.max(1, Math.min(attemptMs, deadline - performance.now()));
      try {
        const response = await fetch(server + target, { ...options, signal: AbortSignal.timeout(Math.ceil(limitMs)) });
        await throwIfRefused(response, expected);
        const bytes = Buffer.from(await response.arrayBuffer());
        return { status: response.status, headers: response.headers, version: versionOf(response), bytes };
      } catch (error) {
        if (isFinal(error)) throw error;
        if (error.name === "TimeoutError") attemptMs *= 2; // The whole cluster may just be slow.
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
    const reply = await this.request("GET", fileUrl(path), { expected: [404] });
    if (reply.status === 404) return null;
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(reply.bytes);
    return { text, version: reply.version };
  }

  /** Return `{files, version}`. A watch after that version misses no change. */
  async list(prefix) {
    const target = `/files?prefix=${encodeURIComponent(prefix)}`;
    let page = await this.#getJson(target);
    const listing = { files: page.files, version: page.version };
    while (page.next !== null) {
      page = await this.#getJson(`${target}&after=${encodeURIComponent(page.next)}`);
      for (const file of page.files) listing.files.push(file);
    }
    return listing;
  }

  async #getJson(target) {
    const reply = await this.request("GET", target);
    return JSON.parse(reply.bytes);
  }

  /** Apply all steps or none, and return the last version. A failed condition throws a RefusedError with 412. */
  async transaction(steps) {
    // JSON omits an undefined field, which would make the step unconditional.
    if (steps.some((step) => "version" in step && step.version === undefined)) {
      throw new TypeError("a step's version is undefined; use 0 for a file that must not exist");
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
      const condition = old === null ? { "If-None-Match": "*" } : ifMatch(old.version);
      const headers = { ...condition, "Expires-In": "keep", "Keep-Attributes": "true" };
      try {
        await this.change("PUT", fileUrl(path), { headers, text });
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
    try {
      return await this.#wait(path, leaseSeconds, signal, { queues: Buffer.byteLength(path) <= QUEUED_PATH_BYTES_MAX });
    } catch (error) {
      if (error.status !== 507) throw error;
      return this.#wait(path, leaseSeconds, signal, { queues: false }); // A quota may leave room for the lock alone.
    }
  }

  /** Wait in the lock's queue. Busy clients hand a lock on so quickly that an outsider would hardly ever find it free. */
  async #wait(path, leaseSeconds, signal, { queues }) {
    let place = null;
    try {
      while (true) {
        signal?.throwIfAborted();
        // Poll with reads, because the cluster has to log each change and remember its key.
        const isNext = !queues || (await this.#isNext(path, place));
        if (isNext && (await this.#isFree(path))) {
          const lock = await this.#take(path, leaseSeconds);
          if (lock !== null) return lock;
        }
        if (queues && !place?.isHeld) {
          await place?.release();
          place = await this.#take(`${path}.waiting-${randomBytes(8).toString("hex")}`, leaseSeconds);
        }
        await sleepUpTo(RETRY_PAUSE_MS);
      }
    } finally {
      await place?.release();
    }
  }

  /** Return whether nobody is ahead of a place in the queue. Without a place, every waiter is. */
  async #isNext(path, place) {
    const prefix = `${path}.waiting-`;
    const { files } = await this.list(prefix);
    const waiters = files.filter((file) => file.expires_in && /^[0-9a-f]{16}$/.test(file.path.slice(prefix.length)));
    return waiters.every((waiter) => place !== null && waiter.version >= place.token);
  }

  async #isFree(path) {
    const holder = await this.request("GET", fileUrl(path), { expected: [404] });
    if (holder.status === 404) return true;
    if (holder.headers.has("Expires-In")) return false;
    throw new Error(`${path} isn't a lock but a permanent file; give the lock a path of its own`);
  }

  /** Return a lock, or null if somebody else may hold it. */
  async #take(path, leaseSeconds) {
    const options = { headers: { "Expires-In": leaseSeconds }, text: `Node.js process ${process.pid}`, expected: [412] };
    const sentAt = performance.now();
    const reply = await this.change("PUT", `${fileUrl(path)}&lock`, options);
    if (reply.status !== 201) return null;
    const lock = new Lock(this, path, reply.version, leaseSeconds, sentAt);
    if (lock.isHeld) return lock;
    await lock.release(); // The retries took longer than the lease.
    return null;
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
          if (event.data !== undefined) yield JSON.parse(event.data);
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
  #safeUntil;
  #timer;

  constructor(client, path, token, leaseSeconds, sentAt) {
    this.path = path;
    this.token = token;
    this.#client = client;
    this.#leaseMs = leaseSeconds * 1000;
    this.#extend(sentAt);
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
    await this.#askAsHolder("DELETE", {}); // If this fails, the lock expires by itself.
  }

  /** Count the lease from the first attempt, since the cluster may have applied that one. */
  #extend(sentAt) {
    this.#safeUntil = sentAt + this.#leaseMs;
    const renewAt = sentAt + this.#leaseMs / RENEWALS_PER_LEASE;
    this.#timer = setTimeout(() => this.#renew(), Math.max(0, renewAt - performance.now()));
  }

  async #renew() {
    const sentAt = performance.now();
    const isRenewed = await this.#askAsHolder("PATCH", { "Expires-In": this.#leaseMs / 1000 });
    if (isRenewed && this.isHeld) this.#extend(sentAt);
    else this.#safeUntil = 0;
  }

  /** Return whether a request succeeded. It needs no key, because it can't affect a later holder. */
  async #askAsHolder(method, headers) {
    const options = { headers: { ...ifMatch(this.token), ...headers }, timeoutMs: this.#leaseMs };
    try {
      await this.#client.request(method, fileUrl(this.path), options);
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
function fileUrl(path) {
  return `/files/?name=${encodeURIComponent(path)}`;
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

function ifMatch(version) {
  return { "If-Match": `"${version}"` };
}

/** Sleep for a random time, so that clients don't retry in step. */
function sleepUpTo(ms) {
  return new Promise((resolve) => setTimeout(resolve, Math.random() * ms));
}

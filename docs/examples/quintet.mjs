// A small Quintet client for Node.js 20.3 or later, without dependencies. Copy it, or port it to your language.
// It handles small text files. The manual's guide "Other languages" explains the rules that it follows.

import { randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { setTimeout as delay } from "node:timers/promises";

const RETRIED_STATUSES = [307, 408, 502, 503, 504];
const STEPS_FOR_LOCKS = ["check", "delete", "touch"]; // The others would store data in a lock's file.
const TLS_MISMATCHES = /CERT|UNABLE_TO_VERIFY|UNKNOWN_CA|INVALID_(CA|PURPOSE)|SSL_WRONG_VERSION|SSL_PACKET_LENGTH/;
const TLS_DATE_ERRORS = ["CERT_HAS_EXPIRED", "CERT_NOT_YET_VALID"]; // These and the mismatches are Node's error codes.
const TLS_ATTEMPTS = 5; // One URL can lead to several servers, of which only one may be misconfigured.
const DEFAULT_TIMEOUT_MS = 30_000;
const FIRST_ATTEMPT_MS = 2_000;
const RETRY_PAUSE_MS = 200;
const TIMEOUT_MS_MAX = 1_800_000; // The cluster forgets a key after an hour, so retries must stop well before.
const RENEWALS_PER_LEASE = 5;
const LOCK_WAIT_SECONDS = 50; // Many proxies give up after a minute.
const LOCK_CLEANUP_MS = 3_000; // How long to try to learn the outcome of an interrupted wait.
const WATCH_SILENCE_MS = 20_000; // A working server sends something every 15 seconds.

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
  #heldLocks = new Set();

  /** `servers` is a list of URLs, such as ["http://localhost:8180", "http://localhost:8181"]. */
  constructor(servers, options) {
    const { user, token, timeoutMs = DEFAULT_TIMEOUT_MS } = checkOptions(options, ["user", "token", "timeoutMs"]);
    if (!Array.isArray(servers) || servers.length === 0 || !servers.every(isHttpUrl)) {
      throw new TypeError(`${JSON.stringify(servers)} isn't a list of URLs such as ["http://localhost:8180"]`);
    }
    if (token && !user) throw new TypeError("a token needs its user: pass { user, token }");
    if (!(timeoutMs > 0)) throw new TypeError(`timeoutMs must be a positive number or Infinity, not ${timeoutMs}`);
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
   * A slow attempt continues beside the next one, so that it can use all the time that is left.
   */
  async request(method, target, given = {}) {
    checkOptions(given, ["headers", "text", "expected", "timeoutMs", "waitMs", "signal"]);
    const { headers, text, expected = [], timeoutMs = this.#timeoutMs, waitMs = 0, signal } = given;
    const body = text === undefined ? undefined : Buffer.from(text); // A string would set the file's Content-Type.
    // Fail over instead of following a redirect, for which `fetch` would drop the credentials.
    const options = { method, body, headers: withDefaults(headers, this.#credentials), redirect: "manual" };
    new Request(this.#servers[0] + target, options); // Throw now for a bad argument, which no retry can fix.
    signal?.throwIfAborted();

    const done = new AbortController(); // Its reason is the error to throw, unless there is a reply.
    setMaxListeners(0, done.signal);
    const mismatches = new Map();
    let inDoubt = 0; // How many attempts may have reached a server.
    let reply, cause;
    const giveUp = () => done.abort(new OutcomeUnknownError(`no server answered ${method} ${target}`, { cause }));
    const attempt = async (server) => {
      try {
        inDoubt++;
        reply = await send(server + target, { ...options, signal: done.signal }, expected);
        done.abort();
        // A slow server is better than a silent one after it.
        while (this.#servers[0] !== server) this.#servers.push(this.#servers.shift());
      } catch (error) {
        if (isFinal(error)) done.abort(error);
        if (isTlsMismatch(error)) inDoubt--;
        const hopeless = this.#checkTls(mismatches, server, error, { outlastsExpiry: waitMs > 0 });
        cause = hopeless ?? error;
        if (hopeless && inDoubt === 0) done.abort(hopeless);
        else if (hopeless) giveUp();
      }
    };

    const timer = setTimeout(giveUp, Math.min(timeoutMs + waitMs, TIMEOUT_MS_MAX));
    const cancel = () => done.abort(signal.reason);
    signal?.addEventListener("abort", cancel);
    let patienceMs = Math.min(FIRST_ATTEMPT_MS, timeoutMs / 4);
    while (!done.signal.aborted) {
      const server = this.#servers[0];
      const silence = sleep(waitMs + patienceMs, done.signal).then(() => "silent");
      if ((await Promise.race([attempt(server), silence])) === "silent") patienceMs *= 2; // All may just be slow.
      if (!done.signal.aborted) await this.#failOver(server, mismatches, done.signal);
    }
    clearTimeout(timer);
    signal?.removeEventListener("abort", cancel);
    if (reply === undefined) throw done.signal.reason;
    return reply;
  }

  /** Send a change. All attempts carry the same key, so the cluster applies at most one of them. */
  change(method, target, options = {}) {
    const headers = withDefaults(options.headers, { "Idempotency-Key": randomUUID() });
    return this.request(method, target, { ...options, headers });
  }

  async #failOver(failed, mismatches, signal) {
    // Concurrent requests fail together, and must not skip one server each.
    if (this.#servers[0] === failed) this.#servers.push(this.#servers.shift());
    if (!mismatches.has(failed)) await sleepUpTo(RETRY_PAUSE_MS, signal);
  }

  /**
   * Count each server's consecutive TLS mismatches, and return an error once every server has had enough.
   * A running watch or wait outlasts an expired certificate, which a routine renewal cures.
   */
  #checkTls(mismatches, server, error, { outlastsExpiry }) {
    const isOutage = outlastsExpiry && TLS_DATE_ERRORS.includes(error?.cause?.code);
    if (isTlsMismatch(error) && !isOutage) mismatches.set(server, (mismatches.get(server) ?? 0) + 1);
    else mismatches.delete(server);
    if (!this.#servers.every((each) => mismatches.get(each) >= TLS_ATTEMPTS)) return null;
    const advice = "check the URLs, and that NODE_EXTRA_CA_CERTS names the cluster's CA";
    return new Error(`TLS failed with ${server}: ${error.cause.message.trim()}; ${advice}`, { cause: error.cause });
  }

  // Files

  /** Return `{text, version}`, or null for a missing file. Content that isn't UTF-8 throws a TypeError. */
  async read(path, unknown) {
    checkOptions(unknown);
    const reply = await this.request("GET", urlOf("files", path), { expected: [404] });
    if (reply.status === 404) {
      if (reply.headers.get("Content-Type")?.startsWith("application/problem+json")) return null;
      throw new Error(`the 404 for ${path} isn't from Quintet's HTTP port; check the URLs, and any proxy's routes`);
    }
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(reply.bytes);
    return { text, version: reply.version };
  }

  /** Return `{files, version}`. A watch after that version misses no change. */
  async list(prefix, unknown) {
    checkOptions(unknown);
    const target = `/files?${queryFor(prefix)}`;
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
  async transaction(steps, unknown) {
    checkOptions(unknown);
    for (const [field, value] of steps.flatMap(Object.entries)) {
      // JSON omits such a field, so a step would lose its condition, or add 1 instead of its amount.
      if (value === undefined) throw new TypeError(`a step's ${field} is undefined; give it a value, or leave it out`);
    }
    for (const step of steps) {
      if (!STEPS_FOR_LOCKS.includes(step.do)) this.#refuseHeldLock(step.to ?? step.path);
    }
    const headers = { "Content-Type": "application/json" };
    const reply = await this.change("POST", "/transaction", { headers, text: JSON.stringify({ steps }) });
    return JSON.parse(reply.bytes).version;
  }

  /** Replace a file's text with `edit(text)`, and return that. `edit` gets null for a new file, and may run again. */
  async update(path, edit, unknown) {
    checkOptions(unknown);
    this.#refuseHeldLock(path);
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

  /** Data in a lock's file would expire with the lease, or keep the lock taken for ever. */
  #refuseHeldLock(path) {
    if (!this.#heldLocks.has(path)) return;
    throw new TypeError(`${path} is the file of a held lock, so it can't store data; lock ${path}.lock instead`);
  }

  // Locks

  /**
   * Wait for a lock, return the result of `work(lock)`, and release the lock. `signal` aborts the wait.
   * If the lock is granted just as `signal` times out, `work` still runs. After any other abort, it doesn't.
   * A LockLostError doesn't undo the transactions that `work` has already committed.
   */
  async withLock(path, work, options) {
    const { leaseSeconds = 10, signal } = checkOptions(options, ["leaseSeconds", "signal"]);
    const lock = await this.#acquire(path, leaseSeconds, signal);
    this.#heldLocks.add(path);
    try {
      const result = await work(lock);
      lock.check();
      return result;
    } finally {
      this.#heldLocks.delete(path);
      await lock.release();
    }
  }

  async #acquire(path, leaseSeconds, signal) {
    // The first waiter of a busy lock is always close to its deadline, so releasing after a timeout would waste turns.
    const isCancelled = () => signal?.aborted && signal.reason?.name !== "TimeoutError";
    // The first request doesn't wait, so that a silent server is skipped quickly.
    for (let wait = 0; ; wait = LOCK_WAIT_SECONDS) {
      signal?.throwIfAborted();
      const sentAt = performance.now();
      const reply = await this.#requestLock(`${urlOf("locks", path)}&expires_in=${leaseSeconds}`, wait, signal);
      if (reply?.status !== 201) continue;
      const lock = new Lock(this, path, JSON.parse(reply.bytes).token, leaseSeconds);
      if (!isCancelled()) await lock.start(sentAt);
      if (!isCancelled() && lock.isHeld) return lock;
      await lock.release();
    }
  }

  /** Return the reply, even if `signal` aborts meanwhile. Return null if an outage hides it. */
  async #requestLock(target, wait, signal) {
    const done = new AbortController();
    const same = { text: `Node.js process ${process.pid}`, headers: { "Idempotency-Key": randomUUID() } };
    const post = (seconds, limits) =>
      this.request("POST", `${target}&wait=${seconds}`, { ...same, ...limits, expected: [409], signal: done.signal });
    const timeoutMs = wait > 0 ? TIMEOUT_MS_MAX : this.#timeoutMs; // A waiter outlasts an outage.
    const original = post(wait, { waitMs: wait * 1000, timeoutMs });
    try {
      return await unlessAborted(original, signal);
    } catch (error) {
      if (!signal?.aborted && !(error instanceof OutcomeUnknownError)) throw error;
      // The original may win the lock at any moment. A request that doesn't wait uses up the key, so the original
      // can't succeed later. After 422, it has finished already, and a repetition gets its response.
      const briefly = { timeoutMs: LOCK_CLEANUP_MS };
      const settled = post(0, briefly)
        .catch((refusal) => (refusal.status === 422 ? post(wait, briefly) : null))
        .catch(() => null);
      // The original stays connected, because that is the fastest way to receive a last-moment grant.
      const reply = await Promise.race([settled, original.catch(() => settled)]);
      if (reply === null && wait === 0) throw error;
      return reply;
    } finally {
      done.abort();
    }
  }

  // Watches

  /**
   * Yield each change after a version, once and in order, until `signal` aborts.
   * A RefusedError with 410 means that the history lacks that version, as in a new cluster: list the files again.
   */
  async *watch(prefix, after, options) {
    const { signal } = checkOptions(options, ["signal"]);
    const mismatches = new Map();
    let hasConnected = false;
    let patienceMs = FIRST_ATTEMPT_MS;
    while (!signal?.aborted) {
      const server = this.#servers[0];
      const url = `${server}/watch?${queryFor(prefix)}`;
      const headers = { ...this.#credentials, "Last-Event-ID": String(after) };
      try {
        for await (const event of serverSentEvents(url, headers, patienceMs, signal)) {
          hasConnected = true;
          patienceMs = FIRST_ATTEMPT_MS;
          after = event.id ?? after; // The id advances even while the prefix is quiet.
          if (event.data !== undefined) yield withoutName(JSON.parse(event.data));
        }
        mismatches.delete(server);
      } catch (error) {
        if (isFinal(error)) throw error;
        const hopeless = this.#checkTls(mismatches, server, error, { outlastsExpiry: hasConnected });
        if (hopeless) throw hopeless;
        if (error.name === "AbortError") patienceMs = Math.min(2 * patienceMs, WATCH_SILENCE_MS); // All may be slow.
      }
      if (!signal?.aborted) await this.#failOver(server, mismatches, signal);
    }
  }
}

/** One acquisition of a lock. `token` is the fencing token, which is higher for each new holder. */
class Lock {
  #client;
  #leaseMs;
  #safeUntil = Infinity; // `start` sets this, before anybody gets the lock.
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
  async transaction(steps, unknown) {
    const fence = { do: "check", path: this.path, version: this.token };
    try {
      return await this.#client.transaction([fence, ...steps], unknown);
    } catch (error) {
      if (error.status !== 412 || error.problem.path !== this.path) throw error;
      this.#safeUntil = 0;
      throw new LockLostError(`the lock ${this.path} was lost, so nothing was changed`);
    }
  }

  async release() {
    this.#safeUntil = 0;
    clearTimeout(this.#timer);
    await this.#askAsHolder("DELETE", "", DEFAULT_TIMEOUT_MS); // If this fails, the lock expires by itself.
  }

  /** Begin to renew the lease. It began at an unknown moment after `sentAt`, so a long wait needs a renewal first. */
  async start(sentAt) {
    if (performance.now() - sentAt < this.#leaseMs / 2) this.#countLeaseFrom(sentAt);
    else await this.renew(DEFAULT_TIMEOUT_MS);
  }

  /** Extend the lease, and schedule the next renewal. While the lease lasts, only a refusal loses the lock. */
  async renew(limitMs = Infinity) {
    const sentAt = performance.now(); // Count from the first attempt, since the cluster may have applied that one.
    const error = await this.#askAsHolder("PATCH", `&expires_in=${this.#leaseMs / 1000}`, limitMs);
    const hasStarted = this.#safeUntil < Infinity;
    if (!this.isHeld) return;
    if (error === null) this.#countLeaseFrom(sentAt);
    else if (hasStarted && !isFinal(error)) this.#scheduleRenewal(RETRY_PAUSE_MS);
    else this.#safeUntil = 0;
  }

  #countLeaseFrom(sentAt) {
    this.#safeUntil = sentAt + this.#leaseMs;
    this.#scheduleRenewal(sentAt + this.#leaseMs / RENEWALS_PER_LEASE - performance.now());
  }

  #scheduleRenewal(pauseMs) {
    clearTimeout(this.#timer);
    if (this.isHeld) this.#timer = setTimeout(() => this.renew(), Math.max(0, pauseMs));
  }

  /** Return a request's error, or null. The request needs no key, because it can't affect a later holder. */
  async #askAsHolder(method, query, limitMs) {
    const target = `${urlOf("locks", this.path)}&token=${this.token}${query}`;
    try {
      await this.#client.request(method, target, { timeoutMs: Math.min(this.#leaseMs, limitMs) });
      return null;
    } catch (error) {
      return error;
    }
  }
}

/** Yield the complete events of one connection as `{id, event, data}`. Throw if the server falls silent. */
async function* serverSentEvents(url, headers, patienceMs, signal) {
  const connection = new AbortController();
  const close = () => connection.abort();
  signal?.addEventListener("abort", close);
  let watchdog = setTimeout(close, patienceMs); // A working server begins with an id at once.
  try {
    const response = await fetch(url, { headers, redirect: "manual", signal: connection.signal });
    await throwIfRefused(response, []);
    yield {}; // Tell the caller that the connection works.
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

async function send(url, options, expected) {
  const response = await fetch(url, options);
  await throwIfRefused(response, expected);
  const bytes = Buffer.from(await response.arrayBuffer());
  return { status: response.status, headers: response.headers, version: versionOf(response), bytes };
}

async function throwIfRefused(response, expected) {
  if (!response.ok && !expected.includes(response.status)) {
    throw new RefusedError(response.status, await response.text());
  }
}

function isFinal(error) {
  return error instanceof RefusedError && !RETRIED_STATUSES.includes(error.status);
}

function isTlsMismatch(error) {
  return TLS_MISMATCHES.test(error?.cause?.code);
}

/** `fetch` refuses a URL with credentials, and a query or fragment would swallow each request's path. */
function isHttpUrl(server) {
  return /^https?:\/\/[^@?#]+$/i.test(server) && URL.canParse(server);
}

/** Ignoring an option would hide a mistake: `body` instead of `text`, for example, would write an empty file. */
function checkOptions(options = {}, known = []) {
  const advice = known.length > 0 ? `this method takes { ${known.join(", ")} }` : "this method takes none";
  if (typeof options !== "object" || options instanceof AbortSignal) {
    throw new TypeError(`options must be an object of names and values, not ${options}; ${advice}`);
  }
  const unknown = Object.keys(options ?? {}).find((name) => !known.includes(name));
  if (unknown) throw new TypeError(`unknown option ${unknown}; ${advice}`);
  return options;
}

/** Put the path into the query, where neither `fetch` nor a proxy rewrites `..` or `//`. */
function urlOf(route, path) {
  if (typeof path !== "string") throw new TypeError(`a path must be a string, such as a listed file's path, not ${path}`);
  return `/${route}/?name=${encodeURIComponent(path)}`;
}

/** Any other value would become a prefix such as "undefined", which selects nothing. */
function queryFor(prefix) {
  if (typeof prefix !== "string") throw new TypeError(`a prefix must be a string, or "" for all files, not ${prefix}`);
  return `prefix=${encodeURIComponent(prefix)}`;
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

/** Return the result of `promise`, or throw as soon as `signal` aborts. */
function unlessAborted(promise, signal) {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    signal?.addEventListener("abort", abort);
    promise.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}

/** Sleep for a random time, so that clients don't retry in step. */
function sleepUpTo(ms, signal) {
  return sleep(Math.random() * ms, signal);
}

/** Sleep until the time is up or `signal` aborts. */
function sleep(ms, signal) {
  return delay(ms, undefined, { signal }).catch(() => {});
}

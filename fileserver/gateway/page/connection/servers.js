/**
 * Sends requests to one server of the cluster, and goes on with another one when that fails.
 *
 * Events: `change` when `state` or `currentId` may have changed. `edit` shortly after the last of the user's own changes.
 * `denied` when a request got 403. `wait` when `isWaiting` may have changed.
 */

import { sentence } from "../parts/format.js";

const PROBE_TIMEOUT_MS = 3000;
/** As in `disclosure.py`. */
const ID_END_DIGITS = 8;
const SEARCH_AGAIN_MS = 1000;
const EDIT_PAUSE_MS = 300;
const SLOW_MS = 2000;
const BUSY_TRIES = 5;
const BUSY_MS_MAX = 5000;
/** After these, a change may have been applied. 502 comes from a proxy. */
const UNKNOWN_OUTCOMES = [502, 504];
const TEMPORARY = [503, ...UNKNOWN_OUTCOMES];
const ROUTES_WITH_KEYS = /^(files|revert|transaction|undo|versions)\b/;

/** No server can be reached. The request may have arrived before that. */
export class Unreachable extends Error {
  isTemporary = true;
  isInDoubt = true;

  constructor() {
    super("No server can be reached. Try again when the page has reconnected.");
  }
}

/** A server has refused a request. With `isInDoubt`, one of its attempts may have been applied all the same. */
export class Refused extends Error {
  constructor(status, detail, isInDoubt = false, problem = {}) {
    // The server's explanation of a 401 is about HTTP headers, which only helps programmers.
    const why = status === 401 ? "you need to sign in first" : detail;
    super(why ? sentence(why) : `The server answered with status ${status}.`);
    this.status = status;
    this.isTemporary = TEMPORARY.includes(status);
    this.isInDoubt = isInDoubt;
    this.problem = problem;
  }
}

/** Return whether the user lacks a permission. Until their rights change, asking again would only fill the audit log. */
export function isDenial(error) {
  return [401, 403].includes(error.status);
}

export class Servers extends EventTarget {
  /** `connected`, `searching` for another server, or `unreachable` if none has answered the last search. */
  state = "connected";
  /** All servers. The first is where the page came from, which may be the address of a proxy or a tunnel. */
  #all = [{ id: null, base: new URL(".", document.baseURI) }];
  #current = this.#all[0];
  /** Aborted when the current server is given up, so that requests to a frozen one go on elsewhere. */
  #givenUp = new AbortController();
  #search = null;
  #clusterId = null;
  #login;
  #editTimer = null;
  /** The requests of the changes that are taking long. */
  #slow = new Set();

  /** @param {Login} login signs the user in when a server asks for it */
  constructor(login) {
    super();
    this.#login = login;
  }

  /** The id of the server that the page talks to; null until `learn` was called. */
  get currentId() {
    return this.#current.id;
  }

  /** Whether one of the user's changes has been unanswered for a while. In an outage, that can last a minute. */
  get isWaiting() {
    return this.#slow.size > 0;
  }

  /** Return the URL of a path on the current server. */
  url(path) {
    return new URL(path, this.#current.base);
  }

  /** Return the URL for a download, a player or a frame, which can't send headers. Never show it or offer it as a link. */
  urlWithShare(path) {
    const url = this.url(path);
    const share = this.#login.shareFor(url);
    if (share !== null) url.search += `${url.search && "&"}page-share=${share}`;
    return url;
  }

  /** Return the headers that every request to a server needs. */
  headers(base, method = "GET") {
    const share = this.#login.shareFor(base);
    return {
      ...(share !== null && { "Page-Share": share }),
      // Cookies aren't sent to another host. The page's own server may be behind a proxy that needs this header itself.
      ...(base.origin !== location.origin && this.#login.authorization),
      // Behind a proxy that replaces Host, only this tells the server that a change comes from its own page.
      ...(isChange(method) && { "X-Requested-With": "quintet" }),
    };
  }

  /** Take note that the user has changed something. A series of changes causes one event. */
  #noteEdit() {
    clearTimeout(this.#editTimer);
    this.#editTimer = setTimeout(() => this.dispatchEvent(new Event("edit")), EDIT_PAUSE_MS);
  }

  /**
   * Take in which servers there are: `{id, http}`. They can change.
   *
   * @param {number} answeringId the server that says so. The first time, it is the one that this page came from.
   */
  learn(answeringId, servers) {
    const own = this.#all[0];
    const isFirst = own.id === null;
    own.id ??= answeringId;
    const status = servers.find(({ id }) => id === answeringId)?.status;
    this.#clusterId = status?.cluster_id ?? this.#clusterId;
    const others = servers.filter(({ id, http }) => id !== own.id && http !== null);
    this.#all = [own, ...others.map(({ id, http }) => ({ id, base: new URL(`${location.protocol}//${http}/`) }))];
    if (isFirst) this.dispatchEvent(new Event("change"));
  }

  /**
   * Send a request, and return the response with its whole `body`.
   *
   * It is sent again, perhaps to another server, if there is no answer or if the server is busy. An idempotency key
   * makes that safe. For older clusters, a change also needs a condition, which makes the second time fail with 412.
   * Changes of users and buckets have no key. Their response `isInDoubt` if an earlier attempt may have been applied.
   *
   * @param {object} options as for `fetch`; `as` is `json`, `text`, `arrayBuffer` or `blob`, and `accept` lists errors
   *   that the caller handles. Unless `maySignIn` is false, a 401 asks the user to sign in. `send` replaces `fetch`,
   *   for a caller that shows the progress itself.
   * @throws {Unreachable} no server answers
   * @throws {Refused} the status is an error and not in `accept`
   * @throws {DOMException} `signal` was aborted
   */
  async request(path, options = {}) {
    const request = this.#request(path, options);
    if (!isChange(options.method) || path === "session" || options.send) return request;
    const timer = setTimeout(() => {
      this.#slow.add(request);
      this.dispatchEvent(new Event("wait"));
    }, SLOW_MS);
    return request.finally(() => {
      clearTimeout(timer);
      if (this.#slow.delete(request)) this.dispatchEvent(new Event("wait"));
    });
  }

  async #request(path, { as = "text", accept = [], signal = null, maySignIn = true, send = fetch, ...options }) {
    let key = newKey(path, options.method);
    let attemptsInDoubt = 0;
    for (let tries = 1; ; tries += 1) {
      const { revision } = this.#login;
      const response = await this.#onAnyServer(async (base, givenUp) => {
        const either = signal ? AbortSignal.any([givenUp, signal]) : givenUp;
        // Chromium would join the parts of a file that it has stored with those of the next version.
        const headers = { ...this.headers(base, options.method), ...key, ...options.headers };
        const request = { ...options, headers, cache: "no-store", credentials: "include", signal: either };
        attemptsInDoubt += 1;
        const answer = await send(new URL(path, base), request);
        const { ok, status } = answer;
        return { ok, status, headers: answer.headers, body: await (ok ? answer[as]() : answer.text()) };
      }, signal);
      if (!UNKNOWN_OUTCOMES.includes(response.status)) attemptsInDoubt -= 1;
      const isInDoubt = attemptsInDoubt > 0;
      if (key !== null && response.status === 400 && problemIn(response.body).code === "unsupported_key") {
        key = null; // A revert or an undo in several transactions can't have one.
        continue;
      }
      if ((response.ok || isInDoubt) && isChange(options.method) && path !== "session") this.#noteEdit();
      if (response.status === 403 && path !== "rights") this.dispatchEvent(new Event("denied"));
      if (response.ok || accept.includes(response.status)) return { ...response, isInDoubt };
      if (response.status === 401 && maySignIn && (await this.#login.recover(this, revision))) continue;
      // After 503, nothing was changed. The key or the condition takes care of an unknown outcome.
      if (!TEMPORARY.includes(response.status) || tries >= BUSY_TRIES) {
        const problem = problemIn(response.body);
        throw new Refused(response.status, problem.detail ?? problem.title, isInDoubt, problem);
      }
      const seconds = Number(response.headers.get("Retry-After")) || 1;
      await new Promise((resolve) => setTimeout(resolve, Math.min(seconds * 1000, BUSY_MS_MAX)));
      signal?.throwIfAborted();
    }
  }

  /**
   * Run `attempt(base, givenUp)` with the address of the current server, and again with another one if it throws.
   *
   * @throws {Unreachable} no server answers
   */
  async #onAnyServer(attempt, signal = null) {
    for (let tries = 0; tries <= this.#all.length; tries += 1) {
      const givenUp = this.#givenUp;
      try {
        return await attempt(this.#current.base, givenUp.signal);
      } catch (error) {
        if (signal?.aborted) throw error;
        if (givenUp === this.#givenUp) this.#startSearch();
        await this.#search;
        if (this.state === "unreachable") break;
      }
    }
    throw new Unreachable();
  }

  /** Look for another server, because the current one can't serve. */
  leave() {
    this.#startSearch();
  }

  #startSearch() {
    this.#search ??= this.#findServer().finally(() => {
      this.#search = null;
    });
  }

  async #findServer() {
    if (this.state === "connected") this.#enter("searching");
    this.#givenUp.abort();
    this.#givenUp = new AbortController();
    try {
      const probes = this.#all.map((each, index) => probe(each, index > 0, this.#clusterId));
      this.#current = await Promise.any(probes);
      this.#enter("connected");
    } catch {
      this.#enter("unreachable");
      setTimeout(() => this.#startSearch(), SEARCH_AGAIN_MS);
    }
  }

  #enter(state) {
    this.state = state;
    this.dispatchEvent(new Event("change"));
  }
}

/** Return the header that makes a change of files safe to repeat; null for other requests. */
function newKey(path, method) {
  const changesFiles = isChange(method) && ROUTES_WITH_KEYS.test(path) && !path.includes("&dry_run=true");
  if (!changesFiles) return null;
  // `crypto.randomUUID` is missing on pages without HTTPS.
  return { "Idempotency-Key": crypto.getRandomValues(new Uint32Array(4)).join("-") };
}

function isChange(method = "GET") {
  return !["GET", "HEAD"].includes(method);
}

/**
 * Return the server if it can serve, else throw. From here, a learned address may lead to another cluster or another
 * program, so this sends no credentials. Where the status needs them, its 401 completes the end of the cluster's id.
 */
async function probe(server, isLearned, clusterId) {
  const ask = (path) => fetch(new URL(path, server.base), { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) });
  if (!(await ask("readyz")).ok) throw new Error(`server ${server.id} isn't ready`);
  if (isLearned) {
    const status = await ask(`status?id_ends_with=${clusterId?.slice(-ID_END_DIGITS)}`);
    const { cluster_id: found, predecessors = [] } = await status.json();
    if (![found, ...predecessors].includes(clusterId)) throw new Error(`${server.base} leads to another cluster`);
  }
  return server;
}

/** Return the explanation in a problem (RFC 9457), or any other short text. */
export function problemIn(body) {
  try {
    return JSON.parse(body) ?? {};
  } catch {
    return { detail: body.length < 300 ? body.trim() : "" };
  }
}

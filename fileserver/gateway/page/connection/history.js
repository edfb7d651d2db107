/**
 * Keeps the names of all files, and the latest changes, as they are now: lists them once, then follows the history.
 *
 * Events: `change` after changes, at most a few times per second. `detail` is a Set of the names that changed, or null if
 * any may have.
 */

import { Names } from "../files/names.js";
import { path } from "../files/requests.js";
import { Watch } from "./watch.js";

const LISTED_AT_ONCE = 10_000;
const KEPT_CHANGES = 1000;
const TELL_EVERY_MS = 200;
const LIST_AGAIN_MS = 5000;
/** After this many changes in a second, only the latest are received. Nobody could read more. */
const FOLLOWED_PER_SECOND = 100;
/** Changes that were skipped are made up for when no more are skipped for a while, or at the latest after a minute. */
const QUIET_MS = 3000;
const STALE_MS_MAX = 60_000;
const CHECK_EXPIRY_MS = 2000;
const CHECKED_AT_ONCE = 20;
const AGAIN_MS = 1000;

export class History extends EventTarget {
  names = new Names();
  /** The latest changes, newest first: `{version, what, name, size, atMs, client, expiresAtMs}`. */
  changes = [];
  #byVersion = new Map();
  /** Whether names are being listed. Changes have to wait until then. */
  #isListing = true;
  /** Whether the cluster can tell what has changed. */
  keepsHistory = true;
  /** Whether all names are known. */
  isComplete = false;
  #servers;
  #source = null;
  /** The last version that was received; null until the first one is known. */
  #version = null;
  /** Changes that came while the names were being listed, or since the last event. */
  #waiting = [];
  #timer = null;
  /** How many changes were skipped since the names were last listed. */
  skipped = 0;
  #staleSinceMs = 0;
  #quietTimer = null;
  #run = 0;
  /** Why the names can't be listed, if so. */
  problem = null;

  constructor(servers) {
    super();
    this.#servers = servers;
    servers.addEventListener("change", () => {
      const isElsewhere = this.#source?.url.href.startsWith(servers.url("")) === false;
      if (servers.state === "connected" && isElsewhere) this.#follow();
    });
    // Browsers allow few connections per server, and every open stream takes one.
    document.addEventListener("visibilitychange", () => (document.hidden ? this.#unfollow() : this.#follow()));
    setInterval(() => this.#checkExpiry().catch(() => {}), CHECK_EXPIRY_MS);
  }

  /** Return one of the latest changes, or undefined. */
  change(version) {
    return this.#byVersion.get(version);
  }

  /** List everything, then follow. Failures are repeated until it works. */
  async start() {
    const run = ++this.#run;
    clearTimeout(this.#quietTimer);
    this.skipped = 0;
    this.#unfollow();
    this.#isListing = true;
    try {
      await this.#load(run);
      this.problem = null;
    } catch (error) {
      if (run !== this.#run) return;
      this.problem = error.message;
      this.#tell(null);
      setTimeout(() => run === this.#run && this.start(), AGAIN_MS);
    }
  }

  async #load(run) {
    const cluster = await this.#askCluster();
    this.#version = cluster.version;
    this.keepsHistory = cluster.keepsHistory;
    this.#waiting = [];
    if (cluster.keepsHistory) {
      const from = Math.max(1, this.#version - KEPT_CHANGES + 1);
      const { body: log } = await this.#servers.request(`log?from=${from}`, { as: "json" });
      if (run !== this.#run) return;
      this.#keep(log.changes.map(withTimes).reverse());
      this.#version = this.changes[0]?.version ?? this.#version;
      this.#follow();
    }
    // The first time, names appear as they arrive. Later, the old ones stay until all new ones are there.
    const names = this.isComplete ? new Names() : this.names;
    names.clear();
    for (let after = ""; after !== null;) {
      const query = `files?limit=${LISTED_AT_ONCE}&after=${encodeURIComponent(after)}`;
      const { body: page } = await this.#servers.request(query, { as: "json" });
      if (run !== this.#run) return;
      for (const file of page.files) names.put(file.name, withTimes(file));
      after = page.next;
      if (!this.isComplete) this.#tell(null);
    }
    this.names = names;
    this.isComplete = true;
    this.#isListing = false;
    this.#listAgainSoon();
    this.#takeIn();
    this.#tell(null);
    if (!cluster.keepsHistory) this.#waitForChange(run);
  }

  async #askCluster() {
    const { body } = await this.#servers.request("cluster", { as: "json" });
    const version = Math.max(...body.servers.map(({ status }) => status?.version ?? 0));
    return { version, keepsHistory: body.keeps_history };
  }

  /** Without a history there is nothing to follow. List everything again when something has changed. */
  async #waitForChange(run) {
    let version = this.#version;
    while (version === this.#version) {
      await new Promise((resolve) => setTimeout(resolve, LIST_AGAIN_MS));
      if (run !== this.#run) return;
      if (!document.hidden) ({ version } = await this.#askCluster().catch(() => ({ version })));
    }
    this.start();
  }

  #unfollow() {
    this.#source?.close();
    this.#source = null;
  }

  #follow() {
    this.#unfollow();
    if (document.hidden || this.#version === null || !this.keepsHistory) return;
    // With a pause, a busy cluster sends only the last change of each file, once per second.
    const url = this.#servers.url(`watch?after=${this.#version}&pause=1&latest=${FOLLOWED_PER_SECOND}`);
    this.#source = new Watch(url, this.#servers.headers(url), {
      onevent: (event) => (event.what === "skipped" ? this.#skip(event) : this.#receive(event)),
      onend: (isRefused) => {
        this.#source = null;
        this.#recover(isRefused, this.#run);
      },
    });
  }

  /**
   * Go on after the stream has ended, with another server if the present one doesn't answer.
   *
   * A server that has refused it may no longer know the changes since then, or need a sign-in.
   */
  async #recover(isRefused, run) {
    await new Promise((resolve) => setTimeout(resolve, AGAIN_MS));
    await this.#servers.request("livez").catch(() => {});
    if (run !== this.#run || this.#source !== null || document.hidden) return;
    if (isRefused) this.start();
    else if (this.#servers.state === "connected") this.#follow();
    else this.#recover(false, run);
  }

  /** Take note that a file's expiry was changed, which isn't part of the history. */
  expiryChanged(name, expiresAtMs) {
    const entry = this.names.get(name);
    if (entry) this.names.put(name, { ...entry, expiresAtMs });
    this.#tell(new Set([name]));
  }

  #receive(change) {
    this.#version = change.version;
    this.#waiting.push(withTimes(change));
    this.#takeInSoon();
  }

  /** Any file may have changed. Showing the latest changes goes on; the names are listed again later. */
  #skip({ version, count }) {
    this.#version = version;
    if (this.skipped === 0) this.#staleSinceMs = Date.now();
    this.skipped += count;
    this.#listAgainSoon();
    this.#takeInSoon();
  }

  #listAgainSoon() {
    clearTimeout(this.#quietTimer);
    if (this.#isListing || this.skipped === 0) return;
    const delay = Math.min(QUIET_MS, Math.max(0, this.#staleSinceMs + STALE_MS_MAX - Date.now()));
    this.#quietTimer = setTimeout(() => this.start(), delay);
  }

  #takeInSoon() {
    if (!this.#isListing) this.#timer ??= setTimeout(() => this.#takeIn(), TELL_EVERY_MS);
  }

  #takeIn() {
    this.#timer = null;
    const changes = this.#waiting;
    this.#waiting = [];
    for (const change of changes) this.names.apply(change);
    this.#keep([...changes.reverse(), ...this.changes].slice(0, KEPT_CHANGES));
    if (this.skipped > 0) this.#tell(null);
    else if (changes.length > 0) this.#tell(new Set(changes.map(({ name }) => name)));
  }

  #keep(changes) {
    this.changes = changes;
    this.#byVersion = new Map(changes.map((change) => [change.version, change]));
  }

  /** Ask about files that should have expired: the time of a lock, for example, is extended without a new version. */
  async #checkExpiry() {
    if (document.hidden || !this.isComplete) return;
    for (const { name } of this.names.overdue(Date.now() - CHECK_EXPIRY_MS).slice(0, CHECKED_AT_ONCE)) {
      const { ok, headers } = await this.#servers.request(path(name), { method: "HEAD", accept: [404] });
      const seconds = Number(headers.get("Expires-In"));
      if (ok) this.expiryChanged(name, seconds > 0 ? Date.now() + seconds * 1000 : null);
    }
  }

  #tell(names) {
    this.dispatchEvent(new CustomEvent("change", { detail: names }));
  }
}

/** Replace the relative times of a file or a change by absolute ones. */
function withTimes({ expires_in: expiresIn, age, ...rest }) {
  const expiresAtMs = expiresIn ? Date.now() + expiresIn * 1000 : null;
  return { ...rest, expiresAtMs, atMs: Date.now() - (age ?? 0) * 1000 };
}

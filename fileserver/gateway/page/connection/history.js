/**
 * Keeps the latest changes, and follows the history.
 *
 * Events: `change`, at most a few times per second. `detail` has the new changes, oldest first, or is null if any file may
 * have changed.
 */

import { changeOf } from "../changes/requests.js";
import { isDenial } from "./servers.js";
import { Watch } from "./watch.js";

const KEPT_CHANGES = 1000;
const TELL_EVERY_MS = 200;
const POLL_MS = 5000;
/** After this many changes in a second, only the latest are received. Nobody could read more. */
const FOLLOWED_PER_SECOND = 100;
/** How long after a flood of changes the page still says that it has skipped some. */
const QUIET_MS = 10_000;
const AGAIN_MS = 1000;

export class History extends EventTarget {
  /** The latest changes, newest first: `{version, what, path, size, atMs, client, expiresAtMs}`. */
  changes = [];
  #byVersion = new Map();
  /** Whether the cluster can tell what has changed. */
  keepsHistory = true;
  /** Whether all changes from now on are noticed. */
  isReady = false;
  #servers;
  #source = null;
  /** The last version that was received; null until the first one is known. */
  #version = null;
  /** The changes since the last event, and whether others were skipped. */
  #waiting = [];
  #hasGap = false;
  #timer = null;
  /** How many changes of the present flood were skipped. */
  skipped = 0;
  #quietTimer = null;
  #run = 0;
  /** Why the history can't be read, if so. */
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
  }

  /** Return one of the latest changes, or undefined. */
  change(version) {
    return this.#byVersion.get(version);
  }

  /** Load the latest changes, then follow. Failures are repeated until it works, except for a denial. */
  async start() {
    const run = ++this.#run;
    this.#unfollow();
    try {
      await this.#load(run);
    } catch (error) {
      if (run !== this.#run) return;
      this.problem = error.message;
      this.#tell(null);
      if (!isDenial(error)) setTimeout(() => run === this.#run && this.start(), AGAIN_MS);
    }
  }

  /** Forget the changes and load them again, because the user may now see other ones. */
  restart() {
    this.#keep([]);
    [this.#waiting, this.#version, this.isReady] = [[], null, false];
    this.start();
  }

  async #load(run) {
    const cluster = await this.#askCluster();
    if (run !== this.#run) return;
    this.#version = cluster.version;
    this.keepsHistory = cluster.keepsHistory;
    this.#waiting = [];
    if (cluster.keepsHistory) {
      const from = Math.max(1, this.#version - KEPT_CHANGES + 1);
      const latest = await this.#servers.request(`log?from=${from}`, { as: "json", accept: [410] });
      // The history is shorter than that if its changes are large, or after an upgrade.
      const { body: log } = latest.ok ? latest : await this.#servers.request(`log?since=${from}`, { as: "json" });
      if (run !== this.#run) return;
      this.#keep(log.changes.map(withTimes).reverse());
      this.#version = this.changes[0]?.version ?? this.#version;
      this.#follow();
    }
    this.isReady = true;
    this.problem = null;
    this.#tell(null);
    if (!cluster.keepsHistory) this.#waitForChange(run);
  }

  async #askCluster() {
    const { ok, body } = await this.#servers.request("cluster", { as: "json", accept: [401] });
    if (!ok) {
      // Visitors from the internet can't see the cluster, but have to sign in only if they can't see any files either.
      const { body: listing } = await this.#servers.request("files?limit=1", { as: "json" });
      return { version: listing.version, keepsHistory: true };
    }
    const version = Math.max(...body.servers.map(({ status }) => status?.version ?? 0));
    return { version, keepsHistory: body.keeps_history };
  }

  /** Without a history there is nothing to follow. Begin again when something has changed. */
  async #waitForChange(run) {
    let version = this.#version;
    while (version === this.#version) {
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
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
  expiryChanged(path, expiresAtMs) {
    this.#tell([{ what: "touch", path, expiresAtMs }]);
  }

  #receive(change) {
    this.#version = change.version;
    this.#waiting.push({ ...withTimes(change), isLive: true });
    this.#takeInSoon();
  }

  #skip({ version, count }) {
    this.#version = version;
    this.skipped += count;
    this.#hasGap = true;
    clearTimeout(this.#quietTimer);
    this.#quietTimer = setTimeout(() => {
      this.skipped = 0;
      this.#tell([]);
    }, QUIET_MS);
    this.#takeInSoon();
  }

  #takeInSoon() {
    this.#timer ??= setTimeout(() => this.#takeIn(), TELL_EVERY_MS);
  }

  #takeIn() {
    const [changes, hasGap] = [this.#waiting, this.#hasGap];
    [this.#timer, this.#waiting, this.#hasGap] = [null, [], false];
    this.#keep([...changes.toReversed(), ...this.changes].slice(0, KEPT_CHANGES));
    // The history shows a rename as a write and a delete.
    const mayBeMove = changes.some(({ what }) => what === "delete");
    this.#tell(changes.map((change) => ({ ...change, mayBeMove })));
    if (hasGap) this.#tell(null);
  }

  #keep(changes) {
    this.changes = changes;
    this.#byVersion = new Map(changes.map((change) => [change.version, change]));
  }

  #tell(changes) {
    this.dispatchEvent(new CustomEvent("change", { detail: changes }));
  }
}

/** Replace the relative times of a change by absolute ones. */
function withTimes({ expires_in: expiresIn, ...rest }) {
  const expiresAtMs = expiresIn ? Date.now() + expiresIn * 1000 : null;
  return { ...changeOf(rest), expiresAtMs };
}

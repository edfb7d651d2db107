/**
 * The state of the whole cluster, asked for every other second while the page is visible.
 *
 * Events: `change` after each answer.
 */

const EVERY_MS = 2000;
const TIMEOUT_MS = 5000;
const SAMPLES_MAX = 150;
const LEADERLESS_MS_MAX = 4000;

export class Cluster extends EventTarget {
  /** The last answer of `/cluster`; null until the first one. */
  state = null;
  /** Past rates, oldest first: `{atMs, reads, changes, readMs, changeMs}`, per second and on average. */
  samples = [];
  #servers;
  #timer = null;
  #before = null;
  #unfitSinceMs = null;

  constructor(servers) {
    super();
    this.#servers = servers;
    document.addEventListener("visibilitychange", () => (document.hidden ? this.#pause() : this.#ask()));
  }

  start() {
    this.#ask();
  }

  #pause() {
    clearTimeout(this.#timer);
    this.#before = null;
  }

  async #ask() {
    clearTimeout(this.#timer);
    const timeout = AbortSignal.timeout(TIMEOUT_MS);
    try {
      await this.#update(timeout);
    } catch {
      if (timeout.aborted) this.#servers.leave();
    }
    clearTimeout(this.#timer);
    if (!document.hidden) this.#timer = setTimeout(() => this.#ask(), EVERY_MS);
  }

  async #update(signal) {
    const { body } = await this.#servers.request("cluster", { as: "json", signal, maySignIn: false });
    this.state = body;
    this.#servers.learn(body.id, body.servers);
    this.#addSample(body.servers);
    this.#leaveUnfitServer(body);
    this.dispatchEvent(new Event("change"));
  }

  /** Go on elsewhere if this server alone can't serve, for example because it is cut off from the others. */
  #leaveUnfitServer({ id, servers }) {
    const isFit = ({ status }) => status !== null && status.leader !== null && !status.failure;
    if (isFit(servers.find((server) => server.id === id)) || !servers.some(isFit)) {
      this.#unfitSinceMs = null;
      return;
    }
    this.#unfitSinceMs ??= performance.now();
    if (performance.now() - this.#unfitSinceMs > LEADERLESS_MS_MAX) this.#servers.leave();
  }

  /** Add the rates since the last answer: sums over the servers that have answered both times. */
  #addSample(servers) {
    const now = new Map(servers.filter(({ status }) => status !== null).map(({ id, status }) => [id, status]));
    const before = this.#before;
    this.#before = { atMs: performance.now(), of: now };
    if (before === null) return;
    const seconds = (this.#before.atMs - before.atMs) / 1000;
    const sum = { reads: { count: 0, seconds: 0 }, changes: { count: 0, seconds: 0 } };
    for (const [id, status] of now) {
      for (const kind of ["reads", "changes"]) {
        const earlier = before.of.get(id)?.[kind];
        // A restarted server counts from 0 again.
        if (!earlier || status[kind].count < earlier.count) continue;
        sum[kind].count += status[kind].count - earlier.count;
        sum[kind].seconds += status[kind].seconds - earlier.seconds;
      }
    }
    const average = ({ count, seconds: total }) => (count > 0 ? (total / count) * 1000 : null);
    this.samples.push({
      atMs: Date.now(),
      reads: sum.reads.count / seconds,
      changes: sum.changes.count / seconds,
      readMs: average(sum.reads),
      changeMs: average(sum.changes),
    });
    if (this.samples.length > SAMPLES_MAX) this.samples.shift();
  }
}

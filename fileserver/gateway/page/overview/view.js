/** The overview: how the cluster is, how busy it is, and what its servers do. */

import { emblem } from "../emblem.js";
import { currentHealth } from "../health.js";
import { element, fill, setText } from "../parts/elements.js";
import { milliseconds, rate } from "../parts/format.js";
import { activeNet, describeNet } from "../past/safety.js";
import { Chart } from "./chart.js";
import { ProblemList } from "./problems.js";
import { ServerTable, contents, lastBackup, overhead, standbyLags } from "./servers.js";

export class OverviewView {
  #page;
  #closed = new AbortController();
  #picture = element("div", { class: "picture" });
  #title = element("h1", {}, "Asking the servers…");
  #detail = element("p", {});
  #contents = element("p", { class: "hint" });
  #overhead = element("p", { class: "hint" });
  #net = element("p", { class: "hint" });
  #backup = element("p", { class: "hint" });
  #missingBackup = element(
    "p",
    { class: "note warn", hidden: true },
    element(
      "span",
      {},
      element("strong", {}, "No backup yet."),
      " If the servers' disks are lost, so are the files. An admin can take one with ",
      element("code", {}, "quintet-fs backup FILE"),
      ".",
    ),
  );
  #standbys = element("p", { class: "hint" });
  #hero = element(
    "section",
    { class: "hero" },
    this.#picture,
    element("div", { role: "status" }, this.#title, this.#detail),
    this.#contents,
    this.#missingBackup,
  );
  #requests = new Chart(
    "Requests per second",
    [
      { key: "reads", text: "Reads" },
      { key: "changes", text: "Changes" },
    ],
    rate,
  );
  #times = new Chart(
    "Time until the answer",
    [
      { key: "readMs", text: "Reads" },
      { key: "changeMs", text: "Changes" },
    ],
    milliseconds,
  );
  #servers = new ServerTable();
  #problems = new ProblemList();

  constructor(page) {
    this.#page = page;
    this.element = element(
      "div",
      { class: "overview", role: "region", "aria-label": "Overview", tabindex: "0" },
      element(
        "div",
        {},
        this.#hero,
        this.#problems.element,
        element("div", { class: "charts" }, this.#requests.element, this.#times.element),
        this.#servers.element,
        this.#overhead,
        this.#net,
        this.#backup,
        this.#standbys,
      ),
    );
    for (const source of [page.cluster, page.servers, page.rights]) {
      source.addEventListener("change", () => this.show(), { signal: this.#closed.signal });
    }
  }

  close() {
    this.#closed.abort();
  }

  show() {
    const { state, samples } = this.#page.cluster;
    if (state === null) return;
    const { level, title, detail, leader } = currentHealth(this.#page);
    this.#problems.show(state.servers, this.#page.rights.isAdmin);
    this.#hero.className = `hero ${level}`;
    fill(this.#picture, emblem(state.servers, leader, { hasNumbers: true }));
    setText(this.#title, title);
    setText(this.#detail, detail);
    const newest = state.servers
      .map(({ status }) => status)
      .reduce((one, other) => ((other?.version ?? -1) > (one?.version ?? -1) ? other : one));
    setText(this.#contents, newest ? contents(newest) : "");
    setText(this.#overhead, newest ? overhead(newest) : "");
    const net = activeNet(this.#page.cluster);
    setText(this.#net, net ? describeNet(net) : "");
    setText(this.#backup, newest ? lastBackup(newest) : "");
    this.#missingBackup.hidden = newest?.last_backup !== null;
    setText(this.#standbys, newest ? standbyLags(newest) : "");
    this.#requests.show(samples);
    this.#times.show(samples);
    this.#servers.show(state.servers, leader, this.#page.servers.currentId);
  }
}

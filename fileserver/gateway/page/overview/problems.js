/** The problems that the servers report. Only admins see them, since nobody else can follow the advice. */

import { element, fill } from "../parts/elements.js";

export class ProblemList {
  #page;
  #onAdmin;
  #isAdmin = false;
  /** The credentials for which `#isAdmin` is known, or being asked. */
  #askedFor = null;
  #shown = "";
  #items = element("ul", {});
  element = element(
    "section",
    { class: "problems", "aria-label": "Problems", hidden: true },
    element("h2", {}, "Problems"),
    this.#items,
  );

  /** `onAdmin` is called when the user has turned out to be an admin. */
  constructor(page, onAdmin) {
    this.#page = page;
    this.#onAdmin = onAdmin;
  }

  /** Show each problem once, the critical ones first, and return their number. */
  show(servers, leader) {
    const reported = servers.flatMap(({ status }) => status?.problems ?? []);
    if (reported.length > 0 && leader !== null) this.#askWhetherAdmin();
    const problems = this.#isAdmin ? [...new Map(reported.map((each) => [each.message, each])).values()] : [];
    problems.sort((one, other) => (other.severity === "critical") - (one.severity === "critical"));
    const text = JSON.stringify(problems);
    // Filling the list again would drop the selection of somebody who copies a command.
    if (text !== this.#shown) fill(this.#items, problems.map(item));
    this.#shown = text;
    this.element.hidden = problems.length === 0;
    return problems.length;
  }

  async #askWhetherAdmin() {
    const { login, servers } = this.#page;
    if (this.#askedFor === login.authorization) return;
    this.#askedFor = login.authorization;
    try {
      // A visitor who hasn't signed in isn't asked to.
      const { ok, body } = await servers.request("rules", { as: "json", accept: [401, 403] });
      this.#isAdmin = ok && body.is_admin;
    } catch {
      this.#askedFor = null;
    }
    if (this.#isAdmin) this.#onAdmin();
  }
}

function item({ severity, message, advice }) {
  return element(
    "li",
    { class: severity === "critical" ? "bad" : "warn" },
    element("strong", {}, `${message[0].toUpperCase()}${message.slice(1)}.`),
    " ",
    advice.split("`").map((part, at) => (at % 2 ? element("code", {}, part) : part)),
  );
}

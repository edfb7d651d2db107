/** The problems that the servers report. Only admins see them, since nobody else can follow the advice. */

import { problemsOf } from "../health.js";
import { element, fill } from "../parts/elements.js";
import { sentence } from "../parts/format.js";

export class ProblemList {
  #shown = "";
  #items = element("ul", {});
  element = element(
    "section",
    { class: "problems", "aria-label": "Problems", hidden: true },
    element("h2", {}, "Problems"),
    this.#items,
  );

  show(servers, isAdmin) {
    const problems = isAdmin ? problemsOf(servers) : [];
    const text = JSON.stringify(problems);
    // Filling the list again would drop the selection of somebody who copies a command.
    if (text !== this.#shown) fill(this.#items, problems.map(item));
    this.#shown = text;
    this.element.hidden = problems.length === 0;
  }
}

function item({ severity, message, advice }) {
  return element(
    "li",
    { class: severity === "critical" ? "bad" : "warn" },
    element("strong", {}, sentence(message)),
    " ",
    advice.split("`").map((part, at) => (at % 2 ? element("code", {}, part) : part)),
  );
}

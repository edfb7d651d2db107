/** The banner above every view, which appears when the cluster can't serve or has a problem. */

import { currentHealth, problemsOf } from "./health.js";
import { element, setText } from "./parts/elements.js";
import { plural, sentence } from "./parts/format.js";
import { icon } from "./parts/icons.js";

export function createBanner(page) {
  const title = element("strong", {});
  const detail = element("span", {});
  const link = element("a", { href: "#/overview" }, "Details");
  const content = element("div", {}, icon("alert"), element("p", {}, title, " ", detail), link);
  const banner = document.getElementById("banner");

  const show = () => {
    const health = currentHealth(page);
    if (health === null || health.level === "good") return content.remove();
    if (!content.isConnected) banner.append(content);
    content.className = health.level;
    setText(title, `${health.title}.`);
    setText(detail, health.isReported && page.rights.isAdmin ? worstProblem(page.cluster.state) : health.detail);
  };
  for (const source of [page.cluster, page.servers, page.rights]) source.addEventListener("change", show);
}

function worstProblem({ servers }) {
  const [worst, ...others] = problemsOf(servers);
  const more = others.length > 0 ? ` The overview lists ${plural(others.length, "more problem")}.` : "";
  return sentence(worst.message) + more;
}

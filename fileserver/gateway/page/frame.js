/** The bar at the top: the views, the connection, and the user's name. */

import { emblem } from "./emblem.js";
import { currentHealth, isOutage } from "./health.js";
import { attempt } from "./parts/dialogs.js";
import { element, fill, setText } from "./parts/elements.js";
import { icon } from "./parts/icons.js";
import { showKeys } from "./shortcuts.js";
import { askForName } from "./user.js";

/** Fill the bar, and return an object whose `mark(View, name)` says which view is open, and which file or folder. */
export function createFrame(page, { OverviewView, FilesView, ChangesView, AdminView }) {
  const links = new Map(
    [
      [FilesView, "#/files/", "bucket", "Buckets"],
      [OverviewView, "#/overview", "overview", "Overview"],
      [ChangesView, "#/changes", "changes", "Changes"],
      [AdminView, "#/admin", "user", "Admin"],
    ].map(([View, href, symbol, text]) => [View, element("a", { href }, icon(symbol), element("span", {}, text))]),
  );
  const home = element("a", { href: "#/overview", class: "home", "aria-label": "Quintet: overview" });
  const connection = element("p", { id: "connection", role: "status" });
  const user = element("button", { class: "plain user", onclick: () => attempt(() => askForName(page)) });
  const askToSignIn = () => attempt(() => page.login.signIn(page.servers, { again: true }));
  const signIn = element("button", { class: "main sign-in", onclick: askToSignIn }, "Sign in");
  fill(
    document.getElementById("top"),
    home,
    element("nav", { "aria-label": "Views" }, ...links.values()),
    connection,
    user,
    signIn,
    element(
      "button",
      {
        class: "plain help",
        "aria-label": "Keyboard shortcuts",
        title: "Keyboard shortcuts",
        onclick: () => showKeys(page.settings),
      },
      icon("keyboard"),
    ),
  );

  let title = "";
  const showHealth = () => {
    const { state } = page.cluster;
    const health = currentHealth(page);
    fill(home, emblem(state?.servers, health?.leader), element("span", {}, state?.cluster ?? "Quintet"));
    const isBad = health?.level === "bad";
    document.title = `${isBad ? "⚠ " : ""}${title} · ${state?.cluster ?? "Quintet"}`;
  };
  const showConnection = () => {
    const { level, text } = describeConnection(page);
    connection.className = level;
    setText(connection, text);
  };
  const showUser = () => {
    const { clientName } = page.settings;
    fill(user, icon("user"), element("span", {}, clientName || "Add your name"));
    user.setAttribute("aria-label", clientName ? `Your name: ${clientName}. Change it` : "Add your name");
  };
  const showRights = () => {
    const { rights } = page;
    links.get(AdminView).hidden = !rights.isAdmin;
    signIn.hidden = !rights.isSignedOut;
    user.hidden = rights.isSignedOut && !rights.mayChangeIn(""); // A name only labels changes.
  };
  page.rights.addEventListener("change", showRights);
  for (const source of [page.cluster, page.servers]) {
    source.addEventListener("change", showConnection);
    source.addEventListener("change", showHealth);
  }
  page.settings.addEventListener("change", showUser);
  showHealth();
  showConnection();
  showUser();
  showRights();

  return {
    mark(View, name) {
      title = name || links.get(View).textContent;
      for (const [of, link] of links) {
        if (of === View) link.setAttribute("aria-current", "page");
        else link.removeAttribute("aria-current");
      }
      showHealth();
    },
  };
}

function describeConnection(page) {
  const { state, currentId } = page.servers;
  if (isOutage(page)) return { level: "bad", text: "Unavailable" };
  if (state === "searching") return { level: "warn", text: "Looking for another server…" };
  if (currentId === null) return { level: "", text: "Connecting…" };
  return { level: "good", text: `Connected to server ${currentId}` };
}

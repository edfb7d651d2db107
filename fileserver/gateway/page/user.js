/** The dialog for the user's name, and for a signed-in user's own expiry and secrets. */

import { someOf } from "./files/questions.js";
import { ask } from "./parts/dialogs.js";
import { element, fill } from "./parts/elements.js";
import { whyInvalidName } from "./parts/settings.js";
import { issueKey, issueToken } from "./users/actions.js";
import { expiryBadge, factsAbout } from "./users/descriptions.js";
import { PEOPLE_SINCE } from "./users/requests.js";

export async function askForName(page) {
  const { settings, login, servers } = page;
  const user = await login.user(servers);
  if (user.name !== null) {
    const drafts = user.canSignOut ? settings.draftPaths : [];
    const warnings = drafts.length > 0 ? [`Signing out discards your unsaved text for ${someOf(drafts)}.`] : [];
    const account = element("div", { class: "account" });
    // Signing out mustn't wait for these details, or fail with them.
    describeAccount(page, user).then(
      (parts) => fill(account, parts),
      (error) => fill(account, element("p", { class: "hint" }, `Your expiry and secrets can't be shown. ${error.message}`)),
    );
    const pressed = await ask({
      title: "You are signed in",
      content: [
        element("p", {}, `Your changes are recorded as those of ${user.name}.`),
        account,
        ...warnings.map((text) => element("p", { class: "note warn" }, text)),
      ],
      buttons: [
        user.canSignOut ? { name: "sign-out", text: "Sign out" } : { name: "sign-in", text: "Sign in as another user" },
      ],
    });
    if (pressed === "sign-out") await login.signOut(servers);
    else if (pressed === "token") await issueToken(page, { name: user.name, isOwn: true });
    else if (pressed === "key") await issueKey(page, user);
    else if (pressed) await login.signIn(servers, { again: true });
    return;
  }
  const field = element("input", {
    id: "client-name",
    value: settings.clientName,
    autofocus: true,
    autocomplete: "nickname",
    spellcheck: "false",
  });
  const pressed = await ask({
    title: "Your name",
    content: [
      element("p", {}, "Your changes are recorded under this name, so that others see who made them."),
      element("label", { for: "client-name" }, "Name"),
      field,
    ],
    buttons: [
      { name: "sign-in", text: "Sign in instead" },
      { name: "save", text: "Save", kind: "main" },
    ],
    check: () => whyInvalidName(field.value.trim()),
  });
  if (pressed === "sign-in") await login.signIn(servers, { again: true });
  else if (pressed) settings.clientName = field.value.trim();
}

/** Return the elements that show the user's expiry and secrets, with a button for each secret that they may replace. */
async function describeAccount({ users, rights }, { name, canSignOut }) {
  const [listed, version] = await Promise.all([users.list(null, { maySignIn: false }), users.clusterVersion()]);
  const own = listed.find((user) => user.name === name);
  if (own === undefined) return []; // A certificate can name somebody who isn't a user.
  // A sign-in that can't be ended is usually a certificate's, which doesn't prove that the user has the token.
  const mayReplace = rights.isAdmin || (canSignOut && version >= PEOPLE_SINCE);
  return [
    expiryBadge(own),
    factsAbout(own),
    mayReplace &&
      element(
        "div",
        { class: "together" },
        element("button", { value: "token" }, "New token"),
        own.has_key && element("button", { value: "key" }, "New S3 key"),
      ),
  ];
}

/** The dialog for the user's name. */

import { someOf } from "./files/questions.js";
import { ask } from "./parts/dialogs.js";
import { element } from "./parts/elements.js";
import { whyInvalidName } from "./parts/settings.js";

export async function askForName({ settings, login, servers }) {
  const user = await login.user(servers);
  if (user.name !== null) {
    const drafts = user.canSignOut ? settings.draftPaths : [];
    const warnings = drafts.length > 0 ? [`Signing out discards your unsaved text for ${someOf(drafts)}.`] : [];
    const pressed = await ask({
      title: "You are signed in",
      content: [
        element("p", {}, `Your changes are recorded as those of ${user.name}.`),
        ...warnings.map((text) => element("p", { class: "note warn" }, text)),
      ],
      buttons: [
        user.canSignOut ? { name: "sign-out", text: "Sign out" } : { name: "sign-in", text: "Sign in as another user" },
      ],
    });
    if (pressed === "sign-out") await login.signOut(servers);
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

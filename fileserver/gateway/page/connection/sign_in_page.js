/** The page for signing in. A visitor's view stays behind it, unseen, so that unsaved work outlasts it. */

import { emblem } from "../emblem.js";
import { element, setText } from "../parts/elements.js";

/**
 * Show the page until the user has signed in or declined, and return whether they have signed in.
 *
 * @param {string} options.prompt
 * @param {string} options.name the user to suggest
 * @param {string} options.declining the caption of the button that leaves the page
 * @param {({user, token}) => Promise<boolean>} options.signIn returns whether the server accepts the credentials
 * @param {Promise} options.signedInElsewhere resolved when another tab has signed in
 */
export async function showSignInPage({ prompt, name, declining, signIn, signedInElsewhere }) {
  let finish;
  const outcome = new Promise((resolve) => (finish = resolve));
  signedInElsewhere.then(() => finish(true));
  const user = field("user", { value: name, autocomplete: "username", autocapitalize: "off", spellcheck: "false" });
  const token = field("token", { type: "password", autocomplete: "current-password" });
  const problem = element("p", { class: "problem", role: "alert" });
  /** The credentials that were submitted last, until they have been checked. */
  let wanted = null;

  const check = async (credentials) => {
    if (!credentials.user || !credentials.token) throw new Error("Enter your user name and your token.");
    if (!(await signIn(credentials))) throw new Error("There is no such user, or the token is wrong.");
    finish(true);
  };
  // One check runs at a time, and a correction that is submitted meanwhile follows it.
  const checkWanted = async () => {
    const credentials = wanted;
    try {
      await check(credentials);
    } catch (error) {
      const isCorrected = wanted.user !== credentials.user || wanted.token !== credentials.token;
      if (isCorrected && form.isConnected) return checkWanted();
      setText(problem, error.message);
    }
    wanted = null;
  };
  const onsubmit = (event) => {
    event.preventDefault();
    setText(problem, "");
    const isChecking = wanted !== null;
    wanted = { user: user.value.trim(), token: token.value.trim() };
    if (!isChecking) checkWanted();
  };
  const form = element(
    "form",
    { onsubmit },
    emblem(),
    element("h1", { id: "sign-in-title" }, "Sign in to Quintet"),
    element("p", {}, prompt),
    element("label", { for: user.id }, "User"),
    user,
    element("label", { for: token.id }, "Token"),
    token,
    problem,
    element("button", { class: "main" }, "Sign in"),
    element("button", { type: "button", class: "plain", onclick: () => finish(false) }, declining),
  );

  const uncover = cover(form, () => finish(false));
  user.focus();
  user.select();
  try {
    return await outcome;
  } finally {
    uncover();
  }
}

/** Show a form instead of everything else, and return the function that brings the rest back. */
function cover(form, oncancel) {
  const focused = document.activeElement;
  // Behind a modal dialog, only another one can take input.
  const isModal = document.querySelector("dialog[open]") !== null;
  const page = element(isModal ? "dialog" : "main", { id: "sign-in", "aria-labelledby": "sign-in-title", oncancel }, form);
  document.body.append(page);
  if (isModal) page.showModal();
  return () => {
    page.remove();
    focused.focus();
  };
}

function field(id, properties) {
  return element("input", { id, required: true, ...properties });
}

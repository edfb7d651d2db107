/**
 * Signs the user in when a server asks for it. The server keeps the token in a cookie that scripts can't read.
 *
 * Browsers don't send that cookie to servers on other hosts. For these, the token stays in memory until the page closes.
 *
 * Events: `switch` when the user has signed in unprompted, so that no refused request is waiting to be repeated.
 * `sign-out` when the user has signed out, in any tab.
 */

import { shellWord } from "../users/scripts.js";
import { showSignInPage } from "./sign_in_page.js";

export class Login extends EventTarget {
  /** The header that signs the user in without the cookie; empty until the form has been used. */
  authorization = {};
  #settings;
  /** The outcome of the sign-in page, while that is shown: many requests may need it at the same time. */
  #question = null;
  #isDeclined = false;
  /** The user and the token of `authorization`. */
  #credentials = null;
  /** Settled once `switchTo` has ended. */
  #switching = null;
  #signOuts = new BroadcastChannel(`quintet sign-out ${location.pathname}`);

  constructor(settings) {
    super();
    this.#settings = settings;
    this.#signOuts.addEventListener("message", () => this.dispatchEvent(new Event("sign-out")));
  }

  /** Ask for a user and a token. Return whether the user has signed in. They are asked once, unless `again` is true. */
  async signIn(servers, { again = false } = {}) {
    if (this.#isDeclined && !again) return false;
    this.#question ??= this.#ask(servers, again).finally(() => {
      this.#question = null;
    });
    const isSignedIn = await this.#question;
    this.#isDeclined = !isSignedIn;
    if (isSignedIn && again) this.dispatchEvent(new Event("switch"));
    return isSignedIn;
  }

  /** Get a valid sign-in after a request with the `refused` authorization got 401. Return whether there is one now. */
  async recover(servers, refused) {
    await this.#switching;
    if (refused === this.authorization) return this.signIn(servers);
    // A wrong token is answered late, and that answer has deleted the cookie of the newer sign-in.
    return (await this.#openSession(servers, this.#credentials)) || this.signIn(servers);
  }

  /** Run a request that ends the current sign-in and returns `{token}`, and sign in with that. Return its result. */
  switchTo(servers, user, request) {
    const signIn = async (result) => {
      // The caller must get the token in any case. If this fails, the next request asks for it.
      await this.#openSession(servers, { user, token: result.token }).catch(() => {});
      return result;
    };
    const explainLoss = (error) => {
      if (!(error.isInDoubt && [401, 403].includes(error.status))) throw error;
      throw new Error(
        `The response with the new token of ${user} was lost. For another token, ask an admin, ` +
          `or run this on a server's machine: sudo quintet-fs users token ${shellWord(user)}`,
      );
    };
    const switching = request().then(signIn, explainLoss);
    this.#switching = switching.catch(() => {});
    return switching;
  }

  /** Return whether the server accepts a user and a token. */
  async #openSession(servers, credentials) {
    const body = JSON.stringify(credentials);
    if (!(await servers.request("session", { method: "POST", body, accept: [400, 401] })).ok) return false;
    if (credentials === this.#credentials) return true;
    const bytes = new TextEncoder().encode(`${credentials.user}:${credentials.token}`);
    this.#credentials = credentials;
    this.authorization = { Authorization: `Basic ${btoa(String.fromCharCode(...bytes))}` };
    this.#settings.clientName = credentials.user;
    return true;
  }

  #ask(servers, isVoluntary) {
    return showSignInPage({
      prompt: isVoluntary ? "Use the token that an admin gave you." : "This cluster shows its files only to its users.",
      name: this.#settings.clientName,
      declining: isVoluntary ? "Cancel" : "Continue without signing in",
      signIn: (credentials) => this.#openSession(servers, credentials),
    });
  }

  /** Return the name of the user who has signed in, or null, and whether signing out is possible: a browser's
   * certificate stays. */
  async user(servers) {
    const { body } = await servers.request("session", { as: "json" });
    return { name: body.user, canSignOut: body.can_sign_out || "Authorization" in this.authorization };
  }

  /** Show the name of a user who has signed in without the form: by a certificate. */
  async greet(servers) {
    const { name } = await this.user(servers);
    if (name !== null) this.#settings.clientName = name;
  }

  async signOut(servers) {
    await servers.request("session", { method: "DELETE" });
    this.authorization = {};
    this.#credentials = null;
    this.#settings.clientName = "";
    this.#signOuts.postMessage(null);
    this.dispatchEvent(new Event("sign-out"));
  }
}

/**
 * Signs the user in when a server asks for it, and notices when that sign-in has ended.
 *
 * The server encrypts the token into a cookie that scripts can't read, and gives the page the key: its share. Browsers
 * don't send that cookie to servers on other hosts. For these, the token stays in memory until the page closes.
 *
 * Events:
 * - `switch` when a visitor has signed in unprompted, so that no refused request is waiting to be repeated.
 * - `suspend` when the servers no longer accept the sign-in, and `resume` if the same user then signs in again.
 * - `end` when the user has signed out or been replaced, in any tab. This object is of no use afterwards.
 */

import { sentence } from "../parts/format.js";
import { tokenCommand } from "../users/scripts.js";
import { problemIn } from "./servers.js";
import { showSignInPage } from "./sign_in_page.js";

const NEVER = new Promise(() => {});

export class Login extends EventTarget {
  /** The header that signs the user in without the cookie; empty until the form has been used. */
  authorization = {};
  /** Counts the sign-ins, which tells whether a refused request had the current one. */
  revision = 0;
  #settings;
  /** The `{user, shares}` for whom this tab loads data, with a share for each host name; null for a visitor. */
  #own;
  /** The user whom the browser itself signs in, for example with a certificate. */
  #browsersUser = null;
  /** The outcome of the sign-in page, while that is shown: many requests may need it at the same time. */
  #question = null;
  #closeQuestion = () => {};
  #isDeclined = false;
  #hasEnded = false;
  /** Settled once `switchTo` has ended. */
  #switching = null;

  constructor(settings) {
    super();
    this.#settings = settings;
    this.#own = settings.signIn;
    // A page that the Back button restores has missed the storage's events.
    for (const type of ["storage", "pageshow"]) addEventListener(type, () => this.#followOtherTabs());
  }

  /** Whether this tab's user has signed in with the form. The servers may no longer accept that. */
  get hasUser() {
    return this.#own !== null;
  }

  /** Return what makes the cookie of a URL's host usable, or null. */
  shareFor(url) {
    return this.#own?.shares[url.hostname] ?? null;
  }

  /** Ask for a user and a token. Return whether the user has signed in. They are asked once, unless `again` is true. */
  async signIn(servers, { again = false } = {}) {
    if (this.#hasEnded) return NEVER;
    if (this.#isDeclined && !again) return false;
    this.#question ??= this.#ask(servers, again).finally(() => {
      this.#question = null;
    });
    const isSignedIn = await this.#question;
    this.#isDeclined = !isSignedIn;
    if (isSignedIn && again) this.dispatchEvent(new Event("switch"));
    return isSignedIn;
  }

  /** Get a valid sign-in after that of the `refused` revision got 401. Return whether there is one now. */
  async recover(servers, refused) {
    await this.#switching;
    this.#followOtherTabs();
    return (refused !== this.revision && !this.#hasEnded) || this.signIn(servers);
  }

  /** Run a request that ends the current sign-in and returns `{token}`, and sign in with that. Return its result. */
  switchTo(servers, user, request) {
    const signIn = async (result) => {
      // The caller must get the token in any case. If this fails, the user has to enter it.
      await this.#openSession(servers, { user, token: result.token }).catch(() => {});
      if (!this.hasUser) this.#isDeclined = true; // The form would cover the only copy of the first user's token.
      return result;
    };
    const explainLoss = (error) => {
      if (!(error.isInDoubt && [401, 403].includes(error.status))) throw error;
      throw new Error(
        `The response with the new token of ${user} was lost. For another token, ask an admin, ` +
          `or run this on a server's machine: ${tokenCommand(user)}`,
      );
    };
    const switching = request().then(signIn, explainLoss);
    this.#switching = switching.catch(() => {});
    return switching;
  }

  /** Return whether the server accepts a user and a token. Throws its reason if the user has expired. */
  async #openSession(servers, { user, token }) {
    const body = JSON.stringify({ user, token });
    const { ok, headers, body: answer } = await servers.request("session", { method: "POST", body, accept: [400, 401] });
    if (!ok) {
      const { code, detail } = problemIn(answer);
      if (code === "user_expired") throw new Error(sentence(detail));
      return false;
    }
    if (this.hasUser) await deleteCookie(servers); // Each sign-in has its own.
    const shares = this.#own?.user === user ? this.#own.shares : {};
    this.#own = { user, shares: { ...shares, [servers.url("").hostname]: headers.get("Page-Share") } };
    const bytes = new TextEncoder().encode(`${user}:${token}`);
    this.authorization = { Authorization: `Basic ${btoa(String.fromCharCode(...bytes))}` };
    this.revision += 1;
    this.#settings.signIn = this.#own;
    this.#settings.clientName = user;
    return true;
  }

  async #ask(servers, isVoluntary) {
    const { hasUser } = this;
    const previous = this.#own?.user ?? this.#browsersUser;
    const signIn = async (credentials) => {
      if (!(await this.#openSession(servers, credentials))) return false;
      if (previous !== null && previous !== credentials.user) this.#dropDraftsAndEnd();
      return true;
    };
    if (hasUser) this.dispatchEvent(new Event("suspend"));
    const isSignedIn = await showSignInPage({
      prompt: this.#prompt(isVoluntary),
      name: this.#settings.clientName,
      declining: isVoluntary ? "Cancel" : "Continue without signing in",
      signIn,
      signedInElsewhere: new Promise((resolve) => (this.#closeQuestion = resolve)),
    });
    if (hasUser && !isSignedIn) await this.signOut(servers);
    if (this.#hasEnded) return NEVER; // One user's waiting requests must not be repeated for the next.
    if (hasUser) this.dispatchEvent(new Event("resume"));
    return isSignedIn;
  }

  #prompt(isVoluntary) {
    if (!this.hasUser) {
      return isVoluntary ? "Use the token that an admin gave you." : "This cluster shows its files only to its users.";
    }
    const hasDrafts = this.#settings.draftPaths.length > 0;
    return `Sign in again to continue.${hasDrafts ? " Unsaved text is discarded unless the same user signs in." : ""}`;
  }

  /** Return the name of the user who has signed in, or null, and whether signing out is possible: a browser's
   * certificate stays. */
  async user(servers) {
    const { body } = await servers.request("session", { as: "json" });
    return { name: body.user, canSignOut: body.can_sign_out || "Authorization" in this.authorization };
  }

  /** Ask the server who is signed in. Where visitors have access, no 401 reveals that the cookie has expired. */
  async check(servers) {
    const { revision, hasUser } = this;
    const { name } = await this.user(servers);
    if (revision !== this.revision) return;
    if (hasUser) {
      if (name !== this.#own?.user) await this.recover(servers, revision);
    } else if (name !== null) {
      this.#browsersUser = name;
      this.#settings.clientName = name;
    }
  }

  async signOut(servers) {
    await deleteCookie(servers);
    this.#settings.signIn = null;
    this.#settings.clientName = "";
    this.#dropDraftsAndEnd();
  }

  /** Take over what another tab has done to the stored sign-in. */
  #followOtherTabs() {
    const stored = this.#settings.signIn;
    if (this.#hasEnded || JSON.stringify(stored) === JSON.stringify(this.#own)) return;
    const previous = this.#own?.user ?? this.#browsersUser;
    if (stored === null) return this.#dropDraftsAndEnd();
    // The other tab has dropped the previous user's drafts, so any that are stored now are the new user's.
    if (previous !== null && previous !== stored.user) return this.#end();
    this.#own = stored;
    this.revision += 1;
    this.#isDeclined = false;
    this.#settings.clientName = stored.user;
    if (this.#question !== null) this.#closeQuestion();
    else this.dispatchEvent(new Event(previous === null ? "switch" : "resume"));
  }

  #dropDraftsAndEnd() {
    this.#settings.dropAllDrafts();
    this.#end();
  }

  #end() {
    this.#hasEnded = true;
    this.#own = null;
    this.authorization = {};
    this.#settings.stopKeepingDrafts();
    this.dispatchEvent(new Event("end"));
  }
}

/** This only tidies up, so it may fail: a cookie is useless once its share is gone. */
function deleteCookie(servers) {
  return servers.request("session", { method: "DELETE", maySignIn: false }).catch(() => {});
}

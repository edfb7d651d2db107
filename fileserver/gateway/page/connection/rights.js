/**
 * What the user may do, so that the page offers nothing else. The servers decide in any case.
 *
 * Events: `change` when the answers have changed, and then `narrow` if the user may see less than before.
 */

import { parentOf } from "../files/paths.js";

const AGAIN_MS = 30_000;
/** This bounds how long a tab shows what its user has lost access to. */
const SIGNED_IN_AGAIN_MS = 3000;
const RETRY_MS = 1000;
const UNKNOWN = { read: [], write: [], admin: [], is_admin: false };
const LOCKED_OUT = { read: [], write: [], admin: [], is_admin: false, is_signed_out: true };

export class Rights extends EventTarget {
  /** Settled once the first answer has come, or has failed to. */
  ready;
  #servers;
  #login;
  #known = UNKNOWN;
  #latest = null;
  #isAsking = false;

  constructor(servers, login, settings) {
    super();
    this.#servers = servers;
    this.#login = login;
    this.refresh();
    settings.addEventListener("change", () => this.refresh()); // Signing in sets the name.
    const poll = () => document.hidden || this.#isAsking || this.refresh();
    servers.addEventListener("denied", poll);
    document.addEventListener("visibilitychange", poll);
    setInterval(poll, AGAIN_MS);
    setInterval(() => login.hasUser && poll(), SIGNED_IN_AGAIN_MS);
  }

  /** Whether a server has answered. Until then, no change is offered. */
  get isKnown() {
    return this.#known !== UNKNOWN;
  }

  /** Whether the user is an admin of all files. */
  get isAdmin() {
    return this.#known.is_admin;
  }

  /** Whether the cluster has users, and the visitor isn't signed in as one. */
  get isSignedOut() {
    return Boolean(this.#known.is_signed_out);
  }

  /** Whether an admin has to create an S3 key before the user can share links. */
  get needsKey() {
    return Boolean(this.#known.needs_key);
  }

  /** Return whether the user may read anything in a folder. */
  mayReadIn(folder) {
    return this.#known.read.some((prefix) => folder.startsWith(prefix) || prefix.startsWith(folder));
  }

  /** Return whether the user may read everything in a folder. */
  mayRead(folder) {
    return this.#known.read.some((prefix) => folder.startsWith(prefix));
  }

  /** Return whether the user may change a file, or everything in a folder. */
  mayChange(path) {
    return this.#known.write.some((prefix) => path.startsWith(prefix));
  }

  /** Return whether the user may change anything in a folder. */
  mayChangeIn(folder) {
    return this.mayChange(folder) || this.#known.write.some((prefix) => prefix.startsWith(folder));
  }

  /** Return whether the user may create files directly in a folder, at least under some names. */
  mayAddTo(folder) {
    const isDirectlyIn = (prefix) => prefix.startsWith(folder) && !prefix.includes("/", folder.length);
    return this.mayChange(folder) || this.#known.write.some(isDirectlyIn);
  }

  /** Return whether the user may change a file or folder, and also some other place to which it could be moved. */
  mayMove(path) {
    return this.mayChange(path) && this.#known.write.some((prefix) => !prefix.startsWith(path));
  }

  /** Return whether the user may give a file or folder another name. */
  mayRename(path) {
    return this.mayMove(path) && this.mayAddTo(parentOf(path));
  }

  /** The prefixes of which the user is an admin. */
  get administered() {
    return this.#known.admin;
  }

  /** The folders that the user's permissions to write name. They needn't exist yet. */
  get ownFolders() {
    return this.#known.write.filter((prefix) => prefix.endsWith("/"));
  }

  /** Return why the user can't write to a path, or null. */
  whyDenied(path) {
    if (this.mayChange(path)) return null;
    return `You may only write to paths that start with ${this.#known.write.join(" or ")}`;
  }

  /** Ask the server again, and return `ready`. */
  refresh() {
    const question = this.#servers.request("rights", { as: "json", accept: [401] });
    this.#latest = question;
    this.#isAsking = true;
    const answered = question.finally(() => {
      if (question === this.#latest) this.#isAsking = false;
    });
    this.ready = answered.then(
      ({ status, body }) => {
        if (question === this.#latest) this.#takeIn(status === 401 ? LOCKED_OUT : body);
      },
      () => {
        if (!this.isKnown && question === this.#latest) setTimeout(() => this.refresh(), RETRY_MS);
      },
    );
    return this.ready;
  }

  #takeIn(rights) {
    if (rights.is_signed_out && this.#login.hasUser) {
      this.#login.check(this.#servers).catch(() => {}); // The next answer leads here again.
      return;
    }
    const before = this.#known;
    if (JSON.stringify(rights) === JSON.stringify(before)) return;
    this.#known = rights;
    this.dispatchEvent(new Event("change"));
    const isStillReadable = (old) => rights.read.some((prefix) => old.startsWith(prefix));
    const isNarrower = (before.is_admin && !rights.is_admin) || !before.read.every(isStillReadable);
    if (isNarrower) this.dispatchEvent(new Event("narrow"));
  }
}

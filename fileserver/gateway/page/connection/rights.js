/**
 * What the user may do, so that the page offers nothing else. The servers decide in any case.
 *
 * Events: `change` when the answers have changed.
 */

const AGAIN_MS = 30_000;
const LOCKED_OUT = { write: [], is_admin: false, is_signed_out: true };

export class Rights extends EventTarget {
  /** Settled once the first answer has come, or has failed to. */
  ready;
  #servers;
  /** Servers before release 0.5.0 don't say, so everything is offered until one does. */
  #known = { write: [""], is_admin: false };
  #latest = null;

  constructor(servers, settings) {
    super();
    this.#servers = servers;
    this.refresh();
    settings.addEventListener("change", () => this.refresh()); // Signing in sets the name.
    setInterval(() => document.hidden || this.refresh(), AGAIN_MS);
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

  /** Return whether the user may change a file, or everything in a folder. */
  mayChange(path) {
    return this.#known.write.some((prefix) => path.startsWith(prefix));
  }

  /** Return whether the user may change anything in a folder. */
  mayChangeIn(folder) {
    return this.mayChange(folder) || this.#known.write.some((prefix) => prefix.startsWith(folder));
  }

  /** Ask the server again, and return `ready`. */
  refresh() {
    const question = this.#servers.request("rights", { as: "json", accept: [401, 404] });
    this.#latest = question;
    this.ready = question.then(
      ({ status, body }) => {
        if (status === 404 || question !== this.#latest) return;
        const rights = status === 401 ? LOCKED_OUT : body;
        if (JSON.stringify(rights) === JSON.stringify(this.#known)) return;
        this.#known = rights;
        this.dispatchEvent(new Event("change"));
      },
      () => {},
    );
    return this.ready;
  }
}

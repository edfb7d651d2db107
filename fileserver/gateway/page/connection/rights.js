/**
 * What the user may do, so that the page offers nothing else. The servers decide in any case.
 *
 * Events: `change` when the answers have changed.
 */

const AGAIN_MS = 30_000;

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
    this.#ask();
    settings.addEventListener("change", () => this.#ask()); // Signing in sets the name.
    setInterval(() => document.hidden || this.#ask(), AGAIN_MS);
  }

  /** Whether the user is an admin of all files. */
  get isAdmin() {
    return this.#known.is_admin;
  }

  /** Return whether the user may change a file, or everything in a folder. */
  mayChange(path) {
    return this.#known.write.some((prefix) => path.startsWith(prefix));
  }

  /** Return whether the user may change anything in a folder. */
  mayChangeIn(folder) {
    return this.mayChange(folder) || this.#known.write.some((prefix) => prefix.startsWith(folder));
  }

  #ask() {
    const question = this.#servers.request("rights", { as: "json", accept: [401, 404] });
    this.#latest = question;
    this.ready = question.then(
      ({ ok, body }) => {
        if (!ok || question !== this.#latest || JSON.stringify(body) === JSON.stringify(this.#known)) return;
        this.#known = body;
        this.dispatchEvent(new Event("change"));
      },
      () => {},
    );
  }
}

/** The view for admins: the users, the busiest clients and folders, the locks, what is public, and the quotas. */

import { isDenial } from "../connection/servers.js";
import { shownPath, starred } from "../files/paths.js";
import { element, setText } from "../parts/elements.js";
import { count, rate, size } from "../parts/format.js";
import { UserList } from "../users/list.js";
import { Table } from "./table.js";

const AGAIN_MS = 2000;
/** The pauses grow with the lists, so that an open page is never a burden. */
const [AGAIN_MS_PER_USER, AGAIN_MS_PER_SETTING] = [30, 5];

const who = ({ user, name }) => user || (name ? `(${name})` : "–");
const prefixOf = (prefix) => shownPath(prefix) || "all files";
const share = (used, most, shown) => (most === null ? shown(used) : `${shown(used)} of ${shown(most)}`);

export class AdminView {
  #servers;
  #users;
  #sections;
  #usersDueAtMs = 0;
  #closed = new AbortController();
  #note = element("p", { class: "note warn", role: "status", hidden: true });
  /** By their keys in the server's answer. */
  #tables = {
    clients: new Table("Clients", "No client has been active in the last ten seconds.", {
      User: who,
      Address: (each) => each.address,
      Protocol: (each) => each.protocol,
      Servers: (each) => each.servers.join(", "),
      "Requests/s": (each) => rate(each.requests_per_second),
      "Traffic/s": (each) => size(Math.round(each.bytes_per_second)),
      "Refused/s": (each) => rate(each.refusals_per_second),
      Watches: (each) => count(each.watches),
      Mounts: (each) => count(each.mounts),
      Locks: (each) => count(each.locks),
    }),
    locks: new Table("Locks", "No client holds a lock. Protection is shown on each file, under Buckets.", {
      File: (each) => shownPath(each.path),
      User: who,
      Address: (each) => each.address || "–",
      Lock: (each) => each.mode,
      Wanted: (each) => (each.is_wanted ? "yes" : "no"),
      "Lease ends in": (each) => `${Math.round(each.expires_in)} s`,
    }),
    folders: new Table("Busiest folders", "No file has been used in the last ten seconds.", {
      Folder: (each) => shownPath(each.folder) || "(top level)",
      "Requests/s": (each) => rate(each.requests_per_second),
    }),
    public: new Table("Public prefixes", "No bucket's policy makes files public.", {
      Prefix: (each) => prefixOf(each.prefix),
      "Everybody may": (each) => each.level,
    }),
    quotas: new Table("Quotas", "There are no quotas.", {
      Prefix: (each) => prefixOf(starred(each.prefix)),
      Size: (each) => share(each.bytes, each.bytes_max, size),
      Files: (each) => share(each.files, each.files_max, count),
    }),
  };

  constructor(page) {
    this.#servers = page.servers;
    this.#users = new UserList(page, this.#closed.signal);
    this.#sections = [this.#users, ...Object.values(this.#tables)].map((part) => part.element);
    this.element = element(
      "div",
      { class: "overview admin", role: "region", "aria-label": "Admin", tabindex: "0" },
      element("div", {}, element("h1", { class: "unseen" }, "Admin"), this.#note, this.#sections),
    );
    this.#follow();
  }

  close() {
    this.#closed.abort();
  }

  show() {}

  async #follow() {
    const { signal } = this.#closed;
    while (!signal.aborted) {
      let settings = 0;
      try {
        if (!document.hidden) settings = await this.#load(signal);
      } catch (error) {
        this.#say(error.message);
        if (isDenial(error)) {
          for (const section of this.#sections) section.hidden = true;
          return;
        }
      }
      await new Promise((resolve) => setTimeout(resolve, AGAIN_MS + AGAIN_MS_PER_SETTING * settings));
    }
  }

  /** Update the view, and return how many quotas and public prefixes there are. */
  async #load(signal) {
    const request = this.#servers.request("admin?without_users", { as: "json", signal });
    const [{ body: answer }] = await Promise.all([request, this.#loadUsers()]);
    for (const [key, table] of Object.entries(this.#tables)) table.show(answer[key]);
    this.#say(answer.missing.map(({ server, why }) => `Server ${server} is left out: ${why}.`).join(" "));
    return answer.quotas.length + answer.public.length;
  }

  async #loadUsers() {
    if (performance.now() < this.#usersDueAtMs) return;
    await this.#users.load();
    this.#usersDueAtMs = performance.now() + AGAIN_MS_PER_USER * this.#users.count;
  }

  #say(text) {
    setText(this.#note, text);
    this.#note.hidden = text === "";
  }
}

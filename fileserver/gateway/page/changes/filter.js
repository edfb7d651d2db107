/** The fields that select changes by user, folder and time, as an undo does. */

import { asFolder, shownPath } from "../files/paths.js";
import { element, fill } from "../parts/elements.js";
import { exactTime } from "../parts/format.js";

const TYPED = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

export class ChangeFilter {
  #suggestions = element("datalist", { id: "change-authors" });
  #user = element("input", { ...TYPED, placeholder: "Everybody", list: this.#suggestions.id });
  #folder = element("input", { ...TYPED, placeholder: "All files" });
  #from = element("input", { type: "datetime-local", step: "1" });
  #until = element("input", { type: "datetime-local", step: "1" });

  /** `button` submits the form. */
  constructor(button, { oninput, onsubmit }) {
    const submit = (event) => {
      event.preventDefault();
      onsubmit();
    };
    const fields = { User: this.#user, Folder: this.#folder, From: this.#from, Until: this.#until };
    this.element = element(
      "form",
      { class: "change-filter", "aria-label": "Filter the changes", oninput, onsubmit: submit },
      Object.entries(fields).map(([text, field]) => element("label", {}, text, field)),
      button,
      this.#suggestions,
    );
  }

  /** The `user`, the `folder`, and the times `fromMs` and `untilMs`. All but the folder are null if they are empty. */
  get value() {
    return {
      user: this.#user.value.trim() || null,
      folder: asFolder(this.#folder.value.trim()),
      fromMs: this.#from.value ? Date.parse(this.#from.value) : null,
      // Times are shown to the second, so a change with the chosen time has to be included.
      untilMs: this.#until.value ? Date.parse(this.#until.value) + 999 : null,
    };
  }

  get isEmpty() {
    return Object.values(this.value).every((each) => !each);
  }

  /** Return the changes that pass the filter. */
  select(changes) {
    const { user, folder, fromMs, untilMs } = this.value;
    const isInPeriod = (atMs) => atMs >= (fromMs ?? 0) && atMs <= (untilMs ?? Infinity);
    return changes.filter(({ client, path, atMs }) => (!user || client === user) && path.startsWith(folder) && isInPeriod(atMs));
  }

  /** Return the `Period` for an undo. Without a time to begin at, it begins at the version `oldest`. */
  period(oldest) {
    const { user, folder, fromMs, untilMs } = this.value;
    const since = fromMs === null ? oldest : new Date(fromMs).toISOString();
    const until = untilMs === null || untilMs > Date.now() ? null : new Date(untilMs).toISOString();
    return { prefix: folder, since, until, by: user };
  }

  /** Say which changes an undo takes back. Without a time to begin at, it begins at `oldestMs`. */
  describe(oldestMs) {
    const { user, folder, fromMs, untilMs } = this.value;
    const end = untilMs === null ? "now" : exactTime(untilMs);
    const where = folder === "" ? "to all files" : `in ${shownPath(folder)}`;
    return `The changes by ${user ?? "everybody"} ${where}, from ${exactTime(fromMs ?? oldestMs)} until ${end}.`;
  }

  /** Suggest the authors of some changes. */
  suggestUsers(changes) {
    const known = new Set([...this.#suggestions.options].map(({ value }) => value));
    const all = new Set([...known, ...changes.map(({ client }) => client).filter(Boolean)]);
    if (all.size > known.size) fill(this.#suggestions, [...all].sort().map((value) => element("option", { value })));
  }
}

/** Edits a text. What isn't saved yet survives reloading, lost connections and changes by others. */

import { attempt, dismissNotices, notify } from "../parts/dialogs.js";
import { element, fill } from "../parts/elements.js";
import { shownPath } from "../files/paths.js";
import { icon } from "../parts/icons.js";
import { Conflict } from "../files/requests.js";
import { conflictView } from "./conflict.js";
import { lineEnd, textOf } from "./kinds.js";

const KEEP_AFTER_MS = 300;

export class Editor {
  #page;
  #path;
  #onclose;
  /** The text that the user began with, with its own line ends. */
  #base = "";
  /** The version that will be replaced; null if the file doesn't exist yet, undefined until the first `show`. */
  #version = undefined;
  #timer = null;
  #isSaving = false;
  #closed = new AbortController();
  #field = element("textarea", {
    "aria-label": "Text",
    spellcheck: "false",
    autocapitalize: "off",
    oninput: () => this.#typed(),
  });
  #note = element("div", { role: "status" });
  #save = element("button", { class: "main", onclick: () => this.#saveText() }, icon("check"), "Save");
  #writing = element(
    "div",
    { class: "writing" },
    this.#note,
    this.#field,
    element(
      "div",
      { class: "buttons" },
      element("span", { class: "hint keys-hint" }, "Ctrl S saves"),
      element("button", { onclick: () => this.#discard() }, "Discard"),
      this.#save,
    ),
  );

  /** @param {({isSaved: boolean}?) => void} onclose called when the user has finished editing */
  constructor(page, path, onclose) {
    this.#page = page;
    this.#path = path;
    this.#onclose = onclose;
    // Reloading doesn't wait for the timer.
    addEventListener("pagehide", () => this.#keep(), { signal: this.#closed.signal });
    this.element = element("div", { class: "editor", onkeydown: (event) => this.#key(event) }, this.#writing);
  }

  /** Begin with a file, or take notice that it has changed. Null: there is no such file. */
  async show(file) {
    const version = file?.version ?? null;
    if (this.#version === undefined) {
      await this.#begin(file);
    } else if (version !== this.#version && !this.#isSaving) {
      if (this.#isChanged()) this.#warn(version);
      else this.#edit(textOf(file?.bytes ?? new Uint8Array()) ?? "", version);
    }
  }

  close() {
    this.#closed.abort();
    this.#keep();
  }

  async #begin(file) {
    this.#version = null;
    const text = file === null ? "" : textOf(file.bytes);
    const draft = this.#page.settings.draft(this.#path);
    if (draft === null) {
      this.#edit(text, file?.version ?? null);
      if (text === null)
        fill(this.#note, element("p", { class: "note warn" }, "This file isn't text. Saving replaces all of it."));
    } else {
      const isCurrent = draft.version === (file?.version ?? null);
      const old =
        isCurrent || draft.version === null
          ? null
          : await this.#page.files.read(this.#path, { version: draft.version });
      this.#edit(isCurrent ? text : old?.bytes ? textOf(old.bytes) : null, draft.version);
      this.#field.value = draft.text;
      if (!isCurrent) this.#warn(file?.version ?? null);
    }
    this.#field.focus({ preventScroll: true });
    this.#field.setSelectionRange(0, 0);
  }

  /** Edit a text that belongs to a version of the file. The text is null if it is no longer known. */
  #edit(text, version) {
    this.#base = text;
    this.#version = version;
    this.#field.value = text ?? "";
    const isMixed = text !== null && lineEnd(text) === null;
    fill(
      this.#note,
      isMixed &&
        element("p", { class: "note" }, "The lines of this file end in different ways. Saving makes them alike."),
    );
  }

  /** The text as it will be saved: with the line ends that the file had. */
  get #text() {
    return lineEnd(this.#base ?? "") === "\r\n" ? this.#field.value.replaceAll("\n", "\r\n") : this.#field.value;
  }

  #isChanged() {
    return this.#field.value !== this.#base?.replace(/\r\n?/g, "\n");
  }

  #typed() {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#keep(), KEEP_AFTER_MS);
  }

  #keep() {
    clearTimeout(this.#timer);
    if (this.#version === undefined) return;
    const { settings } = this.#page;
    if (this.#isChanged()) settings.keepDraft(this.#path, this.#field.value, this.#version);
    else settings.dropDraft(this.#path);
  }

  #warn(version) {
    const change = this.#page.history.changes.find((each) => each.path === this.#path);
    const who = change?.client ?? "Somebody";
    const what = version === null ? "deleted" : "changed";
    fill(
      this.#note,
      element(
        "p",
        { class: "note warn" },
        icon("alert"),
        `${who} has ${what} this file since you began. `,
        version !== null && element("button", { onclick: () => this.#compare(version) }, "Compare"),
      ),
    );
    if (version === null) this.#version = null;
  }

  async #saveText() {
    if (this.#isSaving) return;
    dismissNotices();
    this.#keep();
    this.#isSaving = true;
    this.#save.disabled = true;
    try {
      const text = this.#text;
      this.#version = await this.#page.files.write(this.#path, text, this.#version);
      this.#base = text;
      this.#keep();
      notify(`Saved ${shownPath(this.#path)}`);
      // The user may have gone on typing during the request.
      if (!this.#isChanged()) this.#onclose({ isSaved: true });
    } catch (error) {
      if (error instanceof Conflict && error.version !== null) await this.#compare(error.version);
      else if (error instanceof Conflict) this.#warn(null);
      else notify(`Not saved yet. ${error.message} Your text stays here.`, { isProblem: true });
    } finally {
      this.#isSaving = false;
      this.#save.disabled = false;
    }
  }

  /** Show the user's text and the present one side by side, and go on with what the user decides. */
  async #compare(version) {
    this.#keep();
    await attempt(async () => {
      const present = await this.#page.files.read(this.#path);
      if (present === null) return this.#warn(null);
      const change = this.#page.history.change(version);
      const view = conflictView({
        base: this.#base,
        mine: this.#text,
        theirs: textOf(present.bytes),
        title: `version ${present.version}${change?.client ? ` by ${change.client}` : ""}`,
        choose: (text, isFinal) => this.#resolve(text, isFinal, present),
      });
      fill(this.element, view);
      view.querySelector("button.main")?.focus();
    });
  }

  /** Go on with a text that takes the present file into account; null: leave that as it is. */
  #resolve(text, isFinal, present) {
    fill(this.element, this.#writing);
    if (text === null) return this.#discard();
    this.#edit(textOf(present.bytes), present.version);
    this.#field.value = text.replace(/\r\n?/g, "\n");
    this.#keep();
    if (isFinal) return this.#saveText();
    fill(this.#note, element("p", { class: "note" }, "This has the changes of both. Check it, then save."));
    this.#field.focus();
  }

  #discard() {
    const [text, version] = [this.#field.value, this.#version];
    const wasChanged = this.#isChanged();
    this.#field.value = this.#base?.replace(/\r\n?/g, "\n") ?? "";
    this.#page.settings.dropDraft(this.#path);
    this.#version = undefined;
    this.#onclose();
    if (!wasChanged) return;
    const undo = () => {
      this.#page.settings.keepDraft(this.#path, text, version);
      location.hash = `${location.hash.replace(/\?.*/, "")}?edit`;
    };
    notify("Your changes were discarded.", { action: { text: "Undo", run: undo } });
  }

  #key(event) {
    if (event.key === "s" && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      this.#saveText();
    } else if (event.key === "Escape") {
      event.stopPropagation();
      this.#keep();
      this.#onclose();
    }
  }
}

/** Edits a text. What isn't saved yet survives reloading, lost connections and changes by others. */

import { fileAddress } from "../addresses.js";
import { findRename } from "../changes/requests.js";
import { attempt, dismissNotices, notify } from "../parts/dialogs.js";
import { element, fill, setText } from "../parts/elements.js";
import { shownPath } from "../files/paths.js";
import { icon } from "../parts/icons.js";
import { keyName } from "../parts/keys.js";
import { Conflict } from "../files/requests.js";
import { safetyOfOverwriting } from "../past/safety.js";
import { conflictView } from "./conflict.js";
import { UTF_8, decode, describeEncoding, encode } from "./encodings.js";
import { notifyBack } from "./expiry.js";
import { ENDING_NAMES, endingsIn, normalized, restoreEndings } from "./line_endings.js";
import { askAbout, findMistake, firstConflict } from "./mistakes.js";
import { NumberedField } from "./numbered_field.js";

const KEEP_AFTER_MS = 300;

export class Editor {
  #page;
  #path;
  #onclose;
  #onsave;
  /** The stored text, with its own line endings; null if it is binary or no longer known. */
  #original = "";
  /** The same text as the field would hold it. */
  #base = "";
  #encoding = UTF_8;
  /** The line ending for new lines. */
  #ending = "\n";
  /** The version that will be replaced; null if the file doesn't exist yet, undefined until the first `show`. */
  #version = undefined;
  #timer = null;
  #isSaving = false;
  /** Whether the user has asked for a save that hasn't started yet. */
  #isSaveWanted = false;
  #closesAfterSave = false;
  #hadConflicts = false;
  /** Whether the file was deleted or expired, so that a save would bring it back. */
  #isGone = false;
  /** Once the file is gone, a promise of where it has moved to, as from `findRename`. */
  #rename = null;
  /** Whether a newer version has replaced the one that is being edited. */
  #isOutdated = false;
  /** The `{text, version}` that this editor last loaded or stored as a draft. Any other draft is another tab's. */
  #draft = null;
  /** The `{bytes, stored}` of the last save that failed. The servers may still apply it. */
  #unconfirmed = null;
  /** The file that `show` was given last. */
  #latest = null;
  #closed = new AbortController();
  #field;
  #note = element("div", { role: "status" });
  #format = element("span", { class: "hint" });
  #finality = element("p", { class: "hint finality", hidden: true }, "Versioning is off, so saving may be final.");
  #progress = element("span", { class: "hint", hidden: true }, "Saving…");
  #leave = element("button", { onclick: () => this.#discard() }, "Done");
  #buttons = element(
    "div",
    { class: "buttons" },
    this.#format,
    this.#progress,
    element("span", { class: "hint keys-hint" }, "Ctrl S saves · Esc closes"),
    this.#leave,
    element("button", { class: "main", onclick: () => this.#save({ closes: true }) }, icon("check"), "Save"),
  );
  #writing;

  /**
   * @param {() => void} listeners.onclose called when the user has finished editing
   * @param {(version: number, bytes: Uint8Array) => void} listeners.onsave called after each save
   */
  constructor(page, path, { onclose, onsave }) {
    this.#page = page;
    this.#path = path;
    this.#onclose = onclose;
    this.#onsave = onsave;
    this.#field = new NumberedField(path, () => this.#typed());
    this.#writing = element("div", { class: "writing" }, this.#note, this.#field.element, this.#finality, this.#buttons);
    const { signal } = this.#closed;
    // Reloading doesn't wait for the timer.
    addEventListener("pagehide", () => this.#keep(), { signal });
    addEventListener("beforeunload", (event) => this.#beforeUnload(event), { signal });
    addEventListener("keydown", (event) => this.#saveKey(event), { signal });
    page.history.addEventListener("change", (event) => this.#noteExpiry(event.detail), { signal });
    const onkeydown = (event) => this.#escapeKey(event);
    this.element = element("div", { class: "editor", tabindex: "-1", onkeydown }, this.#writing);
  }

  /** Begin with a file, or take notice that it has changed. Null: there is no such file. */
  async show(file) {
    const version = file?.version ?? null;
    this.#latest = file;
    if (this.#version === undefined) {
      await this.#begin(file);
    } else if (version !== this.#version && !this.#isSaving && !this.#confirmLateSave()) {
      // The user is about to replace what is selected, and the same positions would cover other text in a new version.
      const isEditing = this.#isChanged() || this.#field.hasSelection;
      if (isEditing || file === null) this.#warn(version);
      else this.#edit(file);
    }
  }

  close() {
    this.#closed.abort();
    this.#keep();
    if (!this.#isSuperseded() || this.#isSaving) return;
    const action = { text: "Use this tab's text", run: this.#resumer() };
    notify(`Another tab has a newer draft of ${shownPath(this.#path)}, which was kept.`, { action });
  }

  async #begin(file) {
    const draft = this.#page.settings.draft(this.#path);
    this.#draft = draft;
    this.#edit(file);
    if (file !== null) this.#isKept(file).then((isKept) => (this.#finality.hidden = isKept));
    // The drafts of release 0.7.0 and earlier include the BOM.
    if (draft !== null) this.#field.value = draft.text.replace(/^\ufeff/, "");
    this.#showState();
    this.#jumpToConflict();
    if (draft === null || draft.version === this.#version) return;
    // A draft that equals the file comes from a save that the servers have applied without confirming it.
    if (file !== null && !this.#isChanged()) this.#dropDraft();
    else await this.#resumeOutdated(draft, file);
  }

  /** Return whether a rule or the safety net is known to keep the version that a save replaces. */
  async #isKept({ size, expiresAtMs }) {
    const safety = await safetyOfOverwriting(this.#page, [{ path: this.#path, size, expiresAtMs }]).catch(() => null);
    return safety?.final.length === 0;
  }

  /** Continue a draft of an earlier version. Merging needs that version's text, if it is still kept. */
  async #resumeOutdated({ version, oldPath = this.#path }, file) {
    const current = this.#version;
    this.#setBase(null, version);
    this.#warn(current);
    if (version === null) return;
    const old = await this.#page.files.read(oldPath, { version }).catch(() => null);
    if (!old?.bytes || this.#base !== null) return;
    const rename = await this.#rename;
    if (rename !== null) {
      this.#adopt(old.bytes, version);
      this.#rename = rename;
    } else if (this.#isGone) {
      this.#adopt(old.bytes, null);
      this.#isGone = true;
    } else if (areEqual(old.bytes, file.bytes)) {
      // Only the version has changed, as in a rename.
      this.#adopt(file.bytes, file.version);
      fill(this.#note);
    } else {
      this.#adopt(old.bytes, version);
      this.#isOutdated = true;
    }
  }

  /** Replace the field's text with that of a file. Null: there is no such file. */
  #edit(file) {
    this.#adopt(file?.bytes ?? new Uint8Array(), file?.version ?? null);
    this.#field.update(this.#base ?? "");
    const warning = "This file isn't text. Saving replaces all of it.";
    fill(this.#note, this.#base === null && element("p", { class: "note warn" }, warning));
  }

  /** Base the next save on a version of the file, including its encoding and line endings. */
  #adopt(bytes, version) {
    const { text = null, encoding = this.#encoding } = decode(bytes) ?? {};
    const endings = endingsIn(text ?? "");
    this.#setBase(text, version);
    this.#encoding = encoding;
    this.#ending = endings[0] ?? this.#ending;
    const endingName = endings.length > 1 ? "mixed line endings" : ENDING_NAMES[this.#ending];
    setText(this.#format, `${describeEncoding(encoding)} · ${endingName}`);
  }

  #setBase(text, version) {
    this.#original = text;
    this.#base = text === null ? null : normalized(text);
    this.#version = version;
    this.#isGone = false;
    this.#isOutdated = false;
    this.#rename = null;
  }

  #jumpToConflict() {
    const position = firstConflict(this.#field.value);
    this.#hadConflicts ||= position !== null;
    this.#field.jumpTo(position ?? this.#field.position);
  }

  #isChanged() {
    return this.#field.value !== this.#base;
  }

  #typed() {
    this.#showState();
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#keep(), KEEP_AFTER_MS);
  }

  #showState() {
    setText(this.#leave, this.#isChanged() ? "Discard" : "Done");
    this.#leave.disabled = this.#isSaving;
    this.#progress.hidden = !this.#isSaving;
    this.#format.hidden = this.#isSaving;
  }

  #keep() {
    clearTimeout(this.#timer);
    if (this.#version === undefined) return;
    if (!this.#isChanged()) return this.#dropDraft();
    const { settings } = this.#page;
    const draft = { text: this.#field.value, version: this.#version };
    // Tabs share one draft per file. The last one typed wins, so closing a forgotten tab can't overwrite later work.
    if (isSameDraft(draft, this.#draft) && settings.draft(this.#path) !== null) return;
    settings.keepDraft(this.#path, draft.text, draft.version);
    this.#draft = draft;
  }

  #dropDraft() {
    if (this.#ownsDraft()) this.#page.settings.dropDraft(this.#path);
    this.#draft = null;
  }

  #ownsDraft() {
    return isSameDraft(this.#draft, this.#page.settings.draft(this.#path));
  }

  /** Return whether another tab has replaced this editor's draft. */
  #isSuperseded() {
    return this.#draft !== null && !this.#ownsDraft();
  }

  /** Return a function that reopens the editor with the current text. */
  #resumer() {
    const text = this.#field.value;
    const version = this.#version;
    return () => {
      this.#page.settings.keepDraft(this.#path, text, version);
      location.hash = fileAddress(this.#path, "edit");
    };
  }

  /** The page's own check has already run, and has missed anything that was typed since the last draft. */
  #beforeUnload(event) {
    this.#keep();
    if (this.#page.settings.hasUnstoredDraft || this.#isSuperseded()) event.preventDefault();
  }

  /** A read may find the file gone before the history says that it has expired. */
  #noteExpiry(changes) {
    const isExplained = changes === null || changes.some(({ path }) => path === this.#path);
    const isStillGone = this.#isGone && !this.#isOutdated && !this.#isSaving;
    if (isExplained && isStillGone && this.#lastChange()?.what === "expire") this.#warn(null);
  }

  #lastChange() {
    return this.#page.history.changes.find((each) => each.path === this.#path);
  }

  #warn(version) {
    this.#isOutdated = version !== null;
    const change = this.#lastChange();
    const who = change?.client ?? "Somebody";
    let text = `${who} has changed this file since you began. `;
    if (version === null) {
      const what = change?.what === "expire" ? "This file has expired" : `${who} has deleted this file`;
      text = `${what} since you began. Saving creates it again, with no expiry.`;
      if (this.#version !== null) this.#rename = this.#findRename(this.#version);
      this.#version = null;
      this.#isGone = true;
    } else this.#rename = null;
    fill(
      this.#note,
      element(
        "p",
        { class: "note warn" },
        icon("alert"),
        text,
        version !== null && element("button", { onclick: () => this.#compare(version) }, "Compare"),
      ),
    );
  }

  /** Find out whether a file that is gone was renamed. If so, say that instead, and return the rename. */
  async #findRename(version) {
    const rename = await findRename(this.#page, this.#path, version).catch(() => null);
    if (rename === null || !this.#isGone || this.#isOutdated) return null;
    const { to, client } = rename;
    const effect = to === null ? "Saving creates a copy here." : "Saving changes it there.";
    const text = `${client ?? "Somebody"} has renamed this file${to === null ? "" : ` to ${shownPath(to)}`} since you began. ${effect}`;
    fill(this.#note, element("p", { class: "note warn" }, icon("alert"), text));
    if (to === null) return null;
    this.#version = version; // The draft leads to the rename again after a reload.
    this.#isGone = false;
    this.#keep();
    return rename;
  }

  /** Save under the file's new name, and go on there. If it has changed as well, that editor offers to compare. */
  async #writeRenamed(to, bytes) {
    const { files, settings } = this.#page;
    const present = await files.read(to);
    const isUnchanged = present !== null && this.#original !== null && areEqual(present.bytes, encode(this.#original, this.#encoding));
    if (isUnchanged) {
      await files.write(to, bytes, present.version);
      notify(`Saved ${shownPath(to)}`, { subject: to });
    } else notify(`Not saved yet, because ${shownPath(to)} has also been changed`, { isProblem: true, subject: to });
    const isDone = isUnchanged && this.#field.value === normalized(decode(bytes).text);
    // The editor keeps its text when it closes, which is only after the address has changed.
    const moveDraft = () => (isDone ? settings.dropDraft(this.#path) : settings.moveDraft(this.#path, to));
    if (this.#closed.signal.aborted) return moveDraft();
    addEventListener("hashchange", moveDraft, { once: true });
    location.replace(isDone && this.#closesAfterSave ? fileAddress(to) : fileAddress(to, "edit"));
  }

  /** Save the text. If a save is in progress, save again after it. */
  async #save({ closes }) {
    this.#closesAfterSave = closes;
    this.#isSaveWanted = true;
    if (this.#isSaving) return;
    this.#isSaving = true;
    this.#showState();
    dismissNotices();
    this.#keep();
    let isSaved;
    do {
      this.#isSaveWanted = false;
      isSaved = await this.#saveOnce();
    } while (isSaved && this.#isSaveWanted && this.#isChanged());
    this.#isSaving = false;
    this.#showState();
    // The user may have kept typing during the request, or opened something else.
    const isFinished = isSaved && !this.#isChanged() && !this.#closed.signal.aborted;
    if (isFinished && this.#closesAfterSave) this.#onclose();
  }

  /** Return whether the text is now stored. */
  async #saveOnce() {
    // An identical version would wake every watcher, and push a real one out of the kept versions.
    if (this.#version !== null && !this.#isOutdated && !this.#isChanged()) {
      notify(`No changes to save in ${shownPath(this.#path)}`);
      return true;
    }
    const text = this.#field.value;
    return (await this.#confirm(text)) && (await this.#write(text));
  }

  /** Return whether to save a text. Ask first if it looks broken. */
  async #confirm(text) {
    const mistake = findMistake(this.#path, text, this.#base, this.#hadConflicts);
    if (mistake === null) return true;
    const answer = await askAbout(mistake, text);
    if (answer === "jump") this.#field.jumpTo(mistake.position);
    else this.#field.focus();
    return answer === "save";
  }

  /** Write a text in the file's own format, and return whether that succeeded. */
  async #write(text) {
    try {
      const stored = restoreEndings(text, this.#original ?? "", this.#ending);
      const bytes = encode(stored, this.#encoding);
      const rename = await this.#rename;
      if (rename !== null) {
        await this.#writeRenamed(rename.to, bytes);
        return false;
      }
      this.#unconfirmed = { bytes, stored };
      this.#noteSaved(await this.#page.files.write(this.#path, bytes, this.#version));
      return true;
    } catch (error) {
      if (this.#confirmLateSave()) return true;
      if (error instanceof Conflict && error.version !== null) await this.#compare(error.version);
      else if (error instanceof Conflict) this.#warn(null);
      else this.#showFailure(error);
      return false;
    }
  }

  /** Go on from the version that the `#unconfirmed` text has got. */
  #noteSaved(version) {
    const { bytes, stored } = this.#unconfirmed;
    const wasGone = this.#isGone;
    this.#unconfirmed = null;
    this.#setBase(stored, version);
    this.#hadConflicts = firstConflict(this.#base) !== null;
    this.#keep();
    this.#showState();
    fill(this.#note);
    const notice = `Saved ${shownPath(this.#path)}`;
    notify(notice, { subject: this.#path });
    if (wasGone) notifyBack(this.#page, this.#path, notice, { isBackPermanent: true });
    this.#onsave(version, bytes);
  }

  /** If a newer version has the text of a save that seemed to fail, report that save. Return whether it has. */
  #confirmLateSave() {
    const [sent, file] = [this.#unconfirmed, this.#latest];
    const isApplied = sent !== null && file !== null && file.version > this.#version && areEqual(sent.bytes, file.bytes);
    if (isApplied) this.#noteSaved(file.version);
    return isApplied;
  }

  /** Show why a save failed, until the text is saved. */
  #showFailure(error) {
    const state = error.isInDoubt ? "Not saved yet, or not confirmed." : "Not saved yet.";
    const text = `${state} ${error.message} Your text stays here.`;
    if (this.#closed.signal.aborted) notify(text, { isProblem: true, subject: this.#path });
    else fill(this.#note, element("p", { class: "note warn", role: "alert" }, icon("alert"), text));
  }

  /** Show the user's text and the present one side by side, and go on with what the user decides. */
  async #compare(version) {
    this.#keep();
    await attempt(async () => {
      const present = await this.#page.files.read(this.#path);
      if (present === null) return this.#warn(null);
      const isKept = await this.#isKept(present);
      const change = this.#page.history.change(version);
      const theirs = decode(present.bytes);
      const view = conflictView({
        base: this.#base,
        mine: this.#field.value,
        theirs: theirs && normalized(theirs.text),
        title: `version ${present.version}${change?.client ? ` by ${change.client}` : ""}`,
        isKept,
        choose: (text, isFinal) => this.#resolve(text, isFinal, present),
      });
      fill(this.element, view);
      this.element.focus(); // The user may still be typing, and a space would press a focused button.
    });
  }

  /** Go on with a text that takes the present file into account; null: leave that as it is. */
  #resolve(text, isFinal, present) {
    fill(this.element, this.#writing);
    if (text === null) return this.#discard();
    this.#adopt(present.bytes, present.version);
    this.#field.update(text);
    this.#keep();
    this.#showState();
    const advice =
      firstConflict(text) === null
        ? "Both sets of changes are combined. Check the result, then save."
        : "Resolve each conflict between <<<<<<< and >>>>>>>, remove the markers, then save.";
    fill(this.#note, !isFinal && element("p", { class: "note" }, advice));
    this.#jumpToConflict();
    if (isFinal) this.#save({ closes: this.#closesAfterSave });
  }

  #discard() {
    const undo = this.#resumer();
    const wasChanged = this.#isChanged();
    this.#field.value = this.#base ?? "";
    this.#dropDraft();
    this.#version = undefined;
    this.#onclose();
    if (!wasChanged) return;
    notify("Your changes were discarded.", { action: { text: "Undo", run: undo } });
  }

  /** Handle Ctrl+S wherever the focus is, or the browser would offer to save the web page. */
  #saveKey(event) {
    const withControl = (event.ctrlKey || event.metaKey) && !event.altKey;
    if (!withControl || keyName(event) !== "s") return;
    event.preventDefault();
    const isAsking = !this.#writing.isConnected || document.querySelector("dialog[open]") !== null;
    if (isAsking || event.repeat) return;
    this.#field.focus();
    this.#save({ closes: false });
  }

  #escapeKey(event) {
    if (event.key !== "Escape" || event.isComposing) return;
    event.stopPropagation();
    this.#keep();
    this.#onclose();
  }
}

function isSameDraft(draft, other) {
  return draft !== null && other !== null && draft.text === other.text && draft.version === other.version;
}

function areEqual(bytes, otherBytes) {
  return bytes.length === otherBytes.length && bytes.every((byte, at) => byte === otherBytes[at]);
}

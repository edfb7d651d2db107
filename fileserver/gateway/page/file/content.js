/** Shows a file's content: text, an image, a PDF, audio, video, or bytes. */

import { fileAddress } from "../addresses.js";
import { SHOWN_BYTES_MAX } from "../files/requests.js";
import { attempt } from "../parts/dialogs.js";
import { element, fill } from "../parts/elements.js";
import { ago, size } from "../parts/format.js";
import { imageType, mediaType, textOf } from "./kinds.js";
import { normalized } from "./line_endings.js";
import { mediaView, stopPlayers } from "./media.js";
import { picture } from "./picture.js";

const HEX_BYTES = 16 * 1024;
const HEX_COLUMNS = 16;

export class Content {
  element = element("div", { class: "content" });
  #page;
  #path;
  /** The version whose image, PDF, audio or video is shown or being loaded. */
  #previewed = null;
  #loading = new AbortController();

  constructor(page, path) {
    this.#page = page;
    this.#path = path;
  }

  /** Show what was read of the file. */
  show(file) {
    const [media, image] = [mediaType(file.bytes), imageType(this.#path, file.bytes)];
    if (media === null && image === null) return this.#showBytes(file);
    if (this.#previewed === file.version) return;
    this.close();
    this.#previewed = file.version;
    if (media === null) return this.#showImage(file, image);
    const failed = () => this.#showBytes(file, element("p", { class: "note" }, "This browser can't play the file."));
    fill(this.element, this.#draftNote(), mediaView(this.#page.servers, this.#path, file.version, media, failed));
  }

  /** Show an image. Only its beginning may have been read, which is of no use. */
  async #showImage(file, type) {
    const { signal } = this.#loading;
    const say = (...parts) => signal.aborted || fill(this.element, element("p", { class: "note" }, parts));
    if (file.size > SHOWN_BYTES_MAX) return say(`Images of more than ${size(SHOWN_BYTES_MAX)} aren't shown. Download it.`);
    let whole = file;
    if (file.bytes.length < file.size) {
      fill(this.element, element("p", { class: "hint" }, `Loading ${size(file.size)}…`));
      try {
        whole = await this.#page.files.read(this.#path, { version: file.version, signal });
      } catch (error) {
        return say(error.message, element("button", { onclick: () => this.#showImage(file, type) }, "Try again"));
      }
      if (!whole?.bytes) return say("This version has just been replaced or deleted.");
    }
    const failed = () => {
      if (signal.aborted) return;
      if (textOf(file.bytes, false) !== null) this.#showBytes(file);
      else say("This browser can't show the image. Download it to open it in another program.");
    };
    if (!signal.aborted) fill(this.element, this.#draftNote(), this.#imageView(type, whole.bytes, failed));
  }

  #showBytes(file, note = null) {
    const { bytes, size: total } = file;
    const isWhole = bytes.length === total;
    const text = textOf(bytes, isWhole);
    this.close();
    // The servers may have applied a save without confirming it.
    const isDraftSaved = isWhole && text !== null && this.#page.settings.draft(this.#path)?.text === normalized(text);
    if (isDraftSaved) this.#page.settings.dropDraft(this.#path);
    fill(
      this.element,
      this.#draftNote(),
      note,
      !isWhole && this.#moreNote(bytes.length, total),
      text === null ? bytesView(bytes, total) : textView(text),
    );
  }

  /** Stop loading, and free what the browser keeps for a player. */
  close() {
    this.#previewed = null;
    this.#loading.abort();
    this.#loading = new AbortController();
    stopPlayers(this.element);
  }

  #draftNote() {
    const draft = this.#page.settings.draft(this.#path);
    if (draft === null) return null;
    const link = element("a", { href: fileAddress(this.#path, "edit") }, "Continue");
    return element("p", { class: "note" }, `You have changes from ${ago(draft.atMs)} that aren't saved yet. `, link);
  }

  #moreNote(shown, total) {
    const load = () => attempt(async () => this.show(await this.#page.files.read(this.#path)));
    const button = total <= SHOWN_BYTES_MAX && element("button", { onclick: load }, "Load everything");
    return element("p", { class: "note" }, `These are the first ${size(shown)} of ${size(total)}. `, button);
  }

  #imageView(type, bytes, onerror) {
    const dimensions = element("figcaption", {});
    const image = picture(type, bytes, this.#path);
    image.addEventListener("error", onerror);
    image.addEventListener("load", () => {
      dimensions.textContent = `${image.naturalWidth} × ${image.naturalHeight} pixels`;
    });
    return element("figure", {}, image, dimensions);
  }
}

/** Show text. */
function textView(text) {
  if (text === "") return element("p", { class: "hint" }, "This file is empty.");
  return element("pre", { class: "text", tabindex: "0", "aria-label": "Content" }, text);
}

/** Show bytes as numbers and characters. */
function bytesView(bytes, total) {
  const rows = [];
  const shown = Math.min(bytes.length, HEX_BYTES);
  for (let at = 0; at < shown; at += HEX_COLUMNS) {
    const row = bytes.subarray(at, Math.min(at + HEX_COLUMNS, shown));
    const hex = Array.from(row, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const characters = Array.from(row, (byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
    rows.push(`${at.toString(16).padStart(6, "0")}  ${hex.padEnd(3 * HEX_COLUMNS)} ${characters}`);
  }
  return element(
    "div",
    {},
    element(
      "p",
      { class: "hint" },
      `Binary data${shown < total ? `: the first ${size(shown)} of ${size(total)}` : ""}`,
    ),
    element("pre", { class: "bytes", tabindex: "0", "aria-label": "Content as numbers" }, rows.join("\n")),
  );
}

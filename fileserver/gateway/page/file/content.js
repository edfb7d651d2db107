/** Shows a file's content: text, an image, a PDF, audio, video, or bytes. */

import { fileAddress } from "../addresses.js";
import { SHOWN_BYTES_MAX } from "../files/requests.js";
import { attempt } from "../parts/dialogs.js";
import { element, fill } from "../parts/elements.js";
import { ago, size } from "../parts/format.js";
import { imageType, mediaType, textOf } from "./kinds.js";
import { mediaView, stopPlayers } from "./media.js";
import { picture } from "./picture.js";

const HEX_BYTES = 16 * 1024;
const HEX_COLUMNS = 16;

export class Content {
  element = element("div", { class: "content" });
  #page;
  #path;
  /** The version whose PDF, audio or video is shown. */
  #playing = null;

  constructor(page, path) {
    this.#page = page;
    this.#path = path;
  }

  /** Show what was read of the file. */
  show(file) {
    const type = mediaType(file.bytes);
    if (type === null) return this.#showBytes(file);
    if (this.#playing === file.version) return;
    const failed = () => this.#showBytes(file, element("p", { class: "note" }, "This browser can't play the file."));
    this.close();
    this.#playing = file.version;
    fill(this.element, this.#draftNote(), mediaView(this.#page.servers, this.#path, file.version, type, failed));
  }

  #showBytes(file, note = null) {
    const { bytes, size: total } = file;
    const isWhole = bytes.length === total;
    const text = textOf(bytes, isWhole);
    const image = isWhole ? imageType(this.#path, bytes) : null;
    this.close();
    fill(
      this.element,
      this.#draftNote(),
      note,
      !isWhole && this.#moreNote(bytes.length, total),
      image ? this.#imageView(image, bytes) : text === null ? bytesView(bytes, total) : textView(text),
    );
  }

  /** Free what the browser keeps for a player. */
  close() {
    this.#playing = null;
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

  #imageView(type, bytes) {
    const dimensions = element("figcaption", {});
    const image = picture(type, bytes, this.#path);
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

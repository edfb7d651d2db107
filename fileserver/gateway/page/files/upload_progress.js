/** One bar below the view for all uploads: how far they are, and which have failed. */

import { element, fill, setText } from "../parts/elements.js";
import { count, plural, size } from "../parts/format.js";
import { iconButton } from "../parts/icons.js";
import { shownPath } from "./paths.js";

/** An upload takes about as long as sending this much more, which matters for many small files. */
const BYTES_PER_FILE = 50_000;
const DONE_MS = 5000;
const FAILURES_SHOWN_MAX = 100;

export class UploadProgress {
  #element = document.getElementById("uploads");
  /** Only this is announced, so it doesn't change with every file. */
  #title = element("strong", { role: "status" });
  #state = element("span", { class: "state" });
  #current = element("span", { class: "name" });
  #bar = element("progress", { max: 1, "aria-label": "All uploads" });
  #problems = element("ul", { "aria-label": "Failed uploads", tabindex: "0" });
  #buttons;
  #total = { files: 0, bytes: 0 };
  /** Those that have ended, for better or worse. */
  #ended = { files: 0, bytes: 0 };
  /** The bytes that each running upload has sent. */
  #sent = new Map();
  #failed = [];
  #isCancelled = false;
  #timer = null;

  /** @param {{oncancel: () => void, onretry: (failed: object[]) => void}} handlers */
  constructor({ oncancel, onretry }) {
    const cancel = () => {
      oncancel();
      this.#isCancelled = true;
      this.#sent.clear();
      this.#show();
      this.#buttons.close.focus();
    };
    const retry = () => {
      const failed = this.#failed;
      this.#close();
      onretry(failed);
    };
    this.#buttons = {
      cancel: element("button", { onclick: cancel }, "Cancel all"),
      retry: element("button", { onclick: retry }, "Try again"),
      close: iconButton("close", "Close", () => this.#close(), { class: "square plain" }),
    };
    const buttons = element("div", { class: "buttons" }, Object.values(this.#buttons));
    const text = element("p", {}, this.#title, this.#state, this.#current);
    fill(this.#element, text, buttons, this.#bar, this.#problems);
  }

  /** Add uploads to the total: `{file, path}`. */
  add(uploads) {
    // Failures stay until the user has dealt with them.
    if (this.#isCancelled) this.#total = { ...this.#ended };
    if (this.#isOver && this.#failed.length === 0) this.#close();
    this.#isCancelled = false;
    this.#total.files += uploads.length;
    this.#total.bytes += uploads.reduce((sum, { file }) => sum + file.size, 0);
    this.#show();
  }

  /** Take note of how many bytes an upload has sent. */
  advance(upload, bytes) {
    this.#sent.set(upload, bytes);
    this.#show();
  }

  /** Take note that an upload has ended, and why if it has failed. */
  finish(upload, problem = null) {
    this.#sent.delete(upload);
    this.#ended.files += 1;
    this.#ended.bytes += upload.file.size;
    if (problem !== null && this.#failed.push(upload) <= FAILURES_SHOWN_MAX) {
      this.#problems.append(element("li", {}, element("b", {}, shownPath(upload.path)), ` ${problem}`));
    }
    this.#show();
  }

  get #isOver() {
    return this.#isCancelled || this.#ended.files === this.#total.files;
  }

  #close() {
    if (this.#element.contains(document.activeElement)) document.getElementById("view").focus();
    this.#element.hidden = true;
    this.#total = { files: 0, bytes: 0 };
    this.#ended = { files: 0, bytes: 0 };
    this.#failed = [];
    fill(this.#problems);
  }

  #show() {
    const [total, isOver, failures] = [this.#total, this.#isOver, this.#failed.length];
    const bytes = [...this.#sent.values()].reduce((sum, each) => sum + each, this.#ended.bytes);
    const saved = this.#ended.files - failures;
    const all = plural(total.files, "file");
    const outcome = saved === total.files ? `Uploaded ${all}` : `Uploaded ${count(saved)} of ${all}`;
    setText(this.#title, isOver ? `${this.#isCancelled ? "Cancelled. " : ""}${outcome}` : `Uploading ${all}`);
    const state = [
      !isOver && total.files > 1 && `${count(saved)} done`,
      failures > 0 && `${count(failures)} failed`,
      !isOver && `${size(bytes)} of ${size(total.bytes)}`,
      saved === total.files && size(total.bytes),
    ];
    setText(this.#state, state.filter(Boolean).join(" · "));
    setText(this.#current, shownPath([...this.#sent.keys()][0]?.path ?? ""));
    this.#bar.value = (bytes + this.#ended.files * BYTES_PER_FILE) / (total.bytes + total.files * BYTES_PER_FILE);
    this.#element.hidden = false;
    this.#bar.hidden = this.#buttons.cancel.hidden = isOver;
    this.#buttons.close.hidden = !isOver;
    this.#buttons.retry.hidden = !isOver || failures === 0;
    this.#problems.hidden = failures === 0;
    clearTimeout(this.#timer);
    if (saved === total.files) this.#timer = setTimeout(() => this.#close(), DONE_MS);
  }
}

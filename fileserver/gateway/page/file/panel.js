/** One file: what is known about it, and a part for its content, its versions, or for editing it. */

import { fileAddress, folderOf } from "../addresses.js";
import { deleteFile } from "../files/actions.js";
import { attempt } from "../parts/dialogs.js";
import { element, fill, setText } from "../parts/elements.js";
import { ago, exactTime, shownName, size } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { Content } from "./content.js";
import { Editor } from "./editor.js";
import { expiryButton } from "./expiry.js";
import { textOf } from "./kinds.js";
import { Versions } from "./versions.js";

/** Only this much of a file is read at first. */
const PREVIEW_BYTES = 512 * 1024;
const EDITABLE_BYTES_MAX = 4 << 20;

export class FilePanel {
  #page;
  #onclose;
  #tab = "";
  /** What was read: `{version, size, expiresAtMs, bytes}`; null if there is no such file. */
  #file = undefined;
  /** The part that is shown. Each has `element`, `show(file)` and `close()`. */
  #part = null;
  #closed = new AbortController();
  #reading = new AbortController();
  #facts = element("span", {});
  #expiry;
  #tabs = element("nav", { class: "tabs", "aria-label": "Parts of the file" });
  #actions = element("div", { class: "actions" });
  #body = element("div", { class: "body" });

  /** @param {() => void} onclose called when the user closes the file */
  constructor(page, name, onclose) {
    this.#page = page;
    this.name = name;
    this.#onclose = onclose;
    this.#expiry = expiryButton(page, name);
    const folder = folderOf(name);
    this.element = element(
      "article",
      { class: "file" },
      element(
        "header",
        {},
        element(
          "button",
          { class: "plain close", "data-key": "escape", "aria-label": "Close the file", onclick: onclose },
          icon("back"),
        ),
        element("h1", {}, element("span", { class: "in" }, shownName(folder)), shownName(name.slice(folder.length))),
        this.#actions,
      ),
      element("p", { class: "facts" }, this.#facts, this.#expiry.button),
      this.#tabs,
      this.#body,
    );
    const timer = setInterval(() => this.#showFacts(), 1000);
    this.#closed.signal.addEventListener("abort", () => clearInterval(timer));
  }

  close() {
    this.#closed.abort();
    this.#reading.abort();
    this.#part?.close();
  }

  /** Show the content, or with "edit" the editor, or with "history" the versions. */
  showTab(tab) {
    this.#tab = tab;
    if (this.#file === undefined) this.#read();
    else this.#show();
  }

  /** Read the file again if it has changed. */
  changed() {
    const version = this.#page.history.names.get(this.name)?.version ?? null;
    if (this.#file !== undefined && version !== (this.#file?.version ?? null)) this.#read();
  }

  async #read() {
    this.#reading.abort();
    this.#reading = new AbortController();
    const { signal } = this.#reading;
    try {
      let file = await this.#page.files.read(this.name, { bytesMax: PREVIEW_BYTES, signal });
      const isPart = file !== null && file.bytes.length < file.size;
      if (isPart && this.#tab === "edit") file = await this.#page.files.read(this.name, { signal });
      this.#file = file;
    } catch (error) {
      if (signal.aborted) return;
      const again = element("button", { onclick: () => this.#read() }, "Try again");
      fill(this.#body, element("p", { class: "note warn" }, error.message, again));
      return;
    }
    this.#show();
  }

  #show() {
    // The versions of a file that is gone can be restored.
    const isHistory = this.#tab === "history" || this.#file === null;
    const Part = this.#tab === "edit" ? Editor : isHistory ? Versions : Content;
    if (!(this.#part instanceof Part)) {
      this.#part?.close();
      this.#part = new Part(this.#page, this.name, (how) => this.#leaveEditor(how));
      fill(this.#body, this.#part.element);
    }
    this.#part.show(this.#file);
    this.#showFacts();
    this.#showActions();
  }

  #leaveEditor({ isSaved = false } = {}) {
    if (this.#file === null && !isSaved) return this.#onclose();
    if (isSaved) this.#file = undefined; // It is read again.
    location.replace(fileAddress(this.name));
  }

  #showFacts() {
    const file = this.#file;
    this.#expiry.button.hidden = !file;
    if (!file) {
      const missing = this.#tab === "edit" ? "A new file: save it to create it." : "There is no such file at present.";
      setText(this.#facts, file === null ? missing : "Loading…");
      return;
    }
    const { names } = this.#page.history;
    const change = this.#page.history.change(file.version);
    const who = change ? ` · ${change.client ? `${change.client}, ` : ""}${ago(change.atMs)}` : "";
    setText(this.#facts, `${size(file.size)} · version ${file.version}${who}`);
    this.#facts.title = change ? exactTime(change.atMs) : "";
    this.#expiry.update((names.get(this.name) ?? file).expiresAtMs);
  }

  #showActions() {
    const file = this.#file;
    const tabs = [
      ["", "Content"],
      ["history", "History"],
    ];
    const isCurrent = (tab) => ((tab === "history") === (this.#tab === "history") ? "page" : null);
    fill(
      this.#tabs,
      tabs.map(([tab, text]) =>
        element("a", { href: fileAddress(this.name, tab), "aria-current": isCurrent(tab) }, text),
      ),
    );
    const isText = file && textOf(file.bytes, file.bytes.length === file.size) !== null;
    const canEdit = this.#tab !== "edit" && (file === null || (isText && file.size <= EDITABLE_BYTES_MAX));
    const remove = () => deleteFile(this.#page, this.name, this.#file.version);
    fill(
      this.#actions,
      canEdit &&
        element(
          "a",
          { class: "button main", href: fileAddress(this.name, "edit"), "data-key": "e" },
          icon("edit"),
          element("span", {}, file ? "Edit" : "Write it"),
        ),
      file &&
        element(
          "button",
          { "aria-label": "Download", title: "Download", onclick: () => attempt(() => this.#download()) },
          icon("download"),
        ),
      file && element("button", { "aria-label": "Delete", title: "Delete", onclick: remove }, icon("trash")),
    );
  }

  async #download() {
    const link = element("a", {
      href: this.#page.files.url(this.name),
      download: shownName(this.name.split("/").at(-1)),
    });
    // Browsers only save links to the page's own server.
    if (link.origin !== location.origin) {
      const { bytes } = await this.#page.files.read(this.name);
      link.href = URL.createObjectURL(new Blob([bytes]));
      setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
    }
    link.click();
  }
}

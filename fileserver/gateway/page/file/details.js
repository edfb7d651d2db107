/** A file's type, attributes and tags, where S3 clients find it, and its URL if it is public. */

import { copyButton } from "../parts/clipboard.js";
import { element, fill } from "../parts/elements.js";
import { mediaType } from "./kinds.js";
import { publicUrl } from "./public_url.js";

const TYPE = "content-type";
const TAGS = "x-amz-tagging";
const PUBLIC_URL = "Public URL";

export class Details {
  element = element("dl", { class: "details", tabindex: "0", "aria-label": "Details", hidden: true });
  #page;
  #path;
  #signal;
  #file = null;
  #attributes = {};
  #publicUrl = null;
  #shown = "";

  /** @param {AbortSignal} signal aborted when the file is closed */
  constructor(page, path, signal) {
    this.#page = page;
    this.#path = path;
    this.#signal = signal;
    page.cluster.addEventListener("change", () => this.#render(), { signal });
  }

  /** Describe what was read of a file; with null, show nothing. */
  async show(file) {
    if (file === this.#file) return;
    this.#file = file;
    if (file !== null) {
      const [attributes, url] = await Promise.all([
        this.#page.files.attributes(this.#path, this.#signal).catch(() => ({})),
        publicUrl(this.#page, this.#path, this.#signal).catch(() => null),
      ]);
      if (file !== this.#file) return;
      this.#attributes = attributes;
      this.#publicUrl = url;
    }
    this.#render();
  }

  #render() {
    const rows = this.#file === null ? [] : this.#rows();
    // Replacing the text would end the user's selection.
    if (JSON.stringify(rows) === this.#shown) return;
    this.#shown = JSON.stringify(rows);
    this.element.hidden = rows.length === 0;
    const row = ([label, values]) => [
      element("dt", {}, label),
      element(
        "dd",
        {},
        values.map((text) => element("span", {}, text)),
        label === PUBLIC_URL && copyButton(() => values[0], { label: "Copy the public URL" }),
      ),
    ];
    fill(this.element, rows.map(row));
  }

  #rows() {
    const { [TYPE]: type = mediaType(this.#file.bytes) ?? this.#file.type, [TAGS]: tags = "", ...others } = this.#attributes;
    const pairs = (entries) => [...entries].map(([key, value]) => `${key}=${value}`);
    const endpoint = s3Url(this.#page.cluster);
    const isObject = /^[^/]+\/./s.test(this.#path);
    const rows = [
      [PUBLIC_URL, this.#publicUrl ? [this.#publicUrl] : []],
      ["Type", type ? [type] : []],
      ["S3", endpoint && isObject ? [`s3://${this.#path}`, `at ${endpoint}`] : []],
      ["Tags", pairs(new URLSearchParams(tags))],
      ["Attributes", pairs(Object.entries(others))],
    ];
    return rows.filter(([, values]) => values.length > 0);
  }
}

/** Return the URL of the S3 port of the server that the page talks to, or else of another server; else null. */
export function s3Url({ state }) {
  const url = state?.servers.find(({ id }) => id === state.id)?.status?.s3_url;
  // Such a server listens on all interfaces.
  return url?.replace(/\/\/(0\.0\.0\.0|\[::\]):/, `//${location.hostname}:`) ?? null;
}

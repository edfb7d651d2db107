/** The versions of a file that the history or a rule has: what each changed, and a way back. */

import { fileAddress } from "../addresses.js";
import { parentOf, shownPath } from "../files/paths.js";
import { SHOWN_BYTES_MAX } from "../files/requests.js";
import { badgeList, showBadges } from "../parts/badges.js";
import { attempt } from "../parts/dialogs.js";
import { element, fill } from "../parts/elements.js";
import { ago, date, dateWithSeconds, exactTime, size } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { mayUndo, undoChange } from "../past/undo.js";
import { comparison } from "./comparison.js";
import { protectionBadges } from "./fate.js";
import { imageType, textOf } from "./kinds.js";
import { picture } from "./picture.js";
import { revertFile } from "./revert.js";

/** A busy file can have hundreds of thousands of versions. */
const SHOWN_AT_ONCE = 200;
const LINKED_RENAMES_MAX = 3;
const REVERT_HINT = "Discards everybody's later changes to this file";

const WHAT = { write: "wrote", append: "appended", delete: "deleted", expire: "expired" };

/** Say what a change has done. */
export function verbFor({ what, rename }) {
  if (!rename) return WHAT[what];
  return rename.from !== null && rename.to !== null && parentOf(rename.from) === parentOf(rename.to) ? "renamed" : "moved";
}

export class Versions {
  element = element("div", { class: "versions" });
  #page;
  #path;
  #file = null;
  /** What the history has, and that together with the kept versions. Both have the newest first. */
  #logged = [];
  #changes = [];
  #loads = 0;
  #chosen = null;
  /** The version that the address names. It is listed even if it is older than all others. */
  #wanted = null;
  /** The version with which the chosen one is compared; null for its predecessor. */
  #other = null;
  #shownMax = SHOWN_AT_ONCE;
  #list = element("ol", { "aria-label": "Versions" });
  #detail = element("div", { class: "change" });
  #closed = new AbortController();

  constructor(page, path) {
    this.#page = page;
    this.#path = path;
  }

  close() {
    this.#closed.abort();
  }

  /** Choose a version when the versions are next shown. */
  want(version) {
    this.#wanted = version;
    this.#chosen = version;
    this.#other = null;
    fill(this.#detail);
  }

  /** Load the versions, now that the file is as given. Null: there is no such file. */
  async show(file) {
    this.#file = file;
    const load = ++this.#loads;
    await attempt(async () => {
      const kept = await this.#page.kept.versions(this.#path, this.#shownMax + 1, this.#closed.signal);
      const known = this.#logged;
      const news = known.length > 0 ? await this.#load(known[0].version + 1) : [];
      const from = kept.length > this.#shownMax ? kept.at(-1).version : 0; // The log has all kept versions too.
      const logged = news.length > 0 ? [...news, ...known] : await this.#load(from);
      if (this.#wanted !== null && this.#wanted < kept.at(-1)?.version) {
        kept.push(...(await this.#page.kept.versions(this.#path, 2, this.#closed.signal, this.#wanted)));
      }
      if (load === this.#loads) [this.#logged, this.#changes] = [logged, merged(logged, kept)];
    });
    if (this.#closed.signal.aborted || load !== this.#loads) return;
    if (this.#changes.length === 0) {
      const text =
        file === null
          ? "There has never been such a file, or its history is no longer kept."
          : "The history no longer has this file's last change.";
      fill(this.element, element("p", { class: "hint" }, text));
      return;
    }
    fill(this.element, this.#list, this.#detail);
    const isKnown = this.#changes.some(({ version }) => version === this.#chosen);
    this.#choose(isKnown && this.#chosen !== null ? this.#chosen : this.#changes[0].version);
  }

  async #load(from = 0) {
    const changes = await this.#page.files.changes(this.#path, { from, signal: this.#closed.signal });
    const own = changes.filter(({ path }) => path === this.#path);
    return from > 0 || own.length === 0 ? own : [...own, ...(await this.#replacedBy(own.at(-1)))];
  }

  /** Return the version that the oldest change has replaced, if it is kept. Its own change isn't, so it has no date. */
  async #replacedBy(oldest) {
    const version = await this.#page.files.replacedVersion(this.#path, this.#closed.signal);
    return version !== null && version < oldest.version ? [{ version, what: "write", atMs: null }] : [];
  }

  #choose(version) {
    if (version !== this.#chosen) {
      fill(this.#detail); // The old button would revert to the version chosen before.
      this.#other = null;
    }
    this.#chosen = version;
    const hasFocus = this.#list.contains(document.activeElement);
    fill(
      this.#list,
      this.#listed.map((change) =>
        element(
          "li",
          {},
          element(
            "button",
            {
              class: "plain",
              "aria-pressed": String(change.version === version),
              onclick: () => this.#choose(change.version),
            },
            element("strong", {}, change.atMs === null ? "Before that" : (change.isKept ? date : ago)(change.atMs)),
            element(
              "span",
              {},
              change.atMs === null ? "replaced content" : `${change.client ?? ""} ${verbFor(change)}`,
            ),
            element("small", {}, `version ${change.version}${change.isKept ? ", kept" : ""}`),
            showBadges(badgeList(), protectionBadges(change.fate)),
          ),
        ),
      ),
      this.#changes.length > this.#shownMax &&
        element(
          "li",
          {},
          element("button", { class: "plain", onclick: () => this.#showOlder() }, "Show older versions"),
        ),
    );
    const pressed = this.#list.querySelector('[aria-pressed="true"]');
    if (hasFocus) pressed?.focus({ preventScroll: true });
    else if (version === this.#wanted) pressed?.scrollIntoView({ block: "nearest", inline: "nearest" });
    attempt(() => this.#showChange(version));
  }

  get #listed() {
    return this.#changes.filter(({ version }, at) => at < this.#shownMax || version === this.#wanted);
  }

  /** Create the field that chooses with which version a change is compared; null if there is no choice. */
  #comparisonChooser(change, predecessor) {
    const others = this.#listed.filter((each) => each !== change && each !== predecessor && hasContent(each));
    if (others.length === 0) return null;
    const option = ({ version, atMs, client }) => {
      const text = `version ${version}${client ? ` by ${client}` : ""}${atMs === null ? "" : ` (${dateWithSeconds(atMs)})`}`;
      return element("option", { value: version, selected: version === this.#other }, text);
    };
    const onchange = async ({ target }) => {
      this.#other = Number(target.value) || null;
      await attempt(() => this.#showChange(change.version));
      this.#detail.querySelector("select")?.focus();
    };
    const options = [element("option", { value: "" }, "the previous version"), others.map(option)];
    return element("label", { class: "compare" }, "Compare with", element("select", { onchange }, options));
  }

  #showOlder() {
    this.#shownMax += SHOWN_AT_ONCE;
    this.show(this.#file);
  }

  async #showChange(version) {
    const at = this.#changes.findIndex((change) => change.version === version);
    const [change, predecessor, other] = [this.#changes[at], this.#changes[at + 1], this.#other];
    const previous = this.#changes.find((each) => each.version === other) ?? predecessor;
    const [after, before] = await Promise.all([this.#read(change), this.#read(previous)]);
    if (this.#closed.signal.aborted || this.#chosen !== version || this.#other !== other) return;
    const isPresent = this.#file?.version === version;
    const canRestore = after !== null && !after.gone && !isPresent && this.#page.rights.mayChange(this.#path);
    const subject = { ...change, path: this.#path };
    // A deletion always has an earlier version, whereas the oldest write may have created the file.
    const needsEarlier = predecessor === undefined ? !hasContent(change) : hasContent(predecessor);
    const isEarlierLost = needsEarlier && previous === predecessor && !before?.bytes;
    const canUndo = change.atMs !== null && !isEarlierLost && mayUndo(this.#page, subject);
    const when = change.atMs === null ? "Written before the history begins" : exactTime(change.atMs);
    fill(
      this.#detail,
      element(
        "header",
        {},
        element("p", {}, when, isPresent && element("span", { class: "tag" }, "current version")),
        canUndo && element("button", { onclick: () => undoChange(this.#page, subject) }, "Undo this change"),
        canRestore &&
          element(
            "button",
            { class: "main", title: REVERT_HINT, onclick: () => attempt(() => revertFile(this.#page, this.#path, version, this.#file)) },
            icon("history"),
            "Revert to this version",
          ),
      ),
      !isPresent && showBadges(badgeList(), protectionBadges(change.fate)), // The panel shows the present one's.
      this.#changes.filter(({ rename }) => rename).slice(0, LINKED_RENAMES_MAX).map(linkToOtherName),
      isText(this.#path, after) && this.#comparisonChooser(change, predecessor),
      this.#difference(before, after, previous, change),
    );
  }

  /** Return the file as a change left it; null if the change removed it or isn't known. */
  async #read(change) {
    if (change === undefined || !hasContent(change)) return null;
    const options = { version: change.version, bytesMax: SHOWN_BYTES_MAX, signal: this.#closed.signal };
    return this.#page.files.read(this.#path, options);
  }

  #difference(before, after, previous, change) {
    if (hasContent(change) && !after?.bytes) return element("p", { class: "hint" }, "The content of this version is no longer kept.");
    if (after === null && change.rename) return element("p", { class: "hint" }, "The file has moved to another path.");
    if (after === null) {
      const advice = before?.bytes ? "Choose an earlier version to revert to." : "Its last content is no longer kept.";
      return element("p", { class: "hint" }, `The file was removed. ${advice}`);
    }
    if (after.bytes.length < after.size)
      return element("p", { class: "hint" }, `Too large to show: ${size(after.size)}`);
    const image = imageType(this.#path, after.bytes);
    const text = textOf(after.bytes);
    if (image !== null) return element("figure", {}, picture(image, after.bytes, shownPath(this.#path)));
    if (text === null) return element("p", { class: "hint" }, `Binary data, ${size(after.bytes.length)}`);
    const old = before === null || before.gone || before.bytes.length < before.size ? null : textOf(before.bytes);
    if (old !== null && previous.version > change.version) {
      return comparison(text, old, `Before: version ${change.version}`, `After: version ${previous.version}`);
    }
    const oldTitle = old === null ? whyNoText(previous, before) : `Before: version ${previous.version}`;
    return comparison(old ?? "", text, oldTitle, `After: version ${change.version}`);
  }
}

/** Say why there is no text of a change to compare with, given what was read of it. */
function whyNoText(change, file) {
  if (change === undefined) return "No earlier version is known";
  if (!hasContent(change)) return "Before: no such file";
  if (!file?.bytes) return `Version ${change.version} is no longer kept`;
  const why = file.bytes.length < file.size ? "too large to compare" : "binary data";
  return `Version ${change.version} is ${why} (${size(file.size)})`;
}

function hasContent({ what }) {
  return what !== "delete" && what !== "expire";
}

/** Return whether what was read of a version is shown as text. */
function isText(path, file) {
  if (!file?.bytes || file.bytes.length < file.size) return false;
  return imageType(path, file.bytes) === null && textOf(file.bytes) !== null;
}

/** A file's versions stay under the name that it had then, so lead to the other name of a rename. */
function linkToOtherName({ what, version, rename }) {
  const [direction, other, age] = what === "delete" ? ["to", rename.to, "later"] : ["from", rename.from, "earlier"];
  const text = `Version ${version} ${verbFor({ what, rename })} this file ${direction} `;
  if (other === null) return element("p", { class: "note" }, `${text}somewhere else.`);
  const link = element("a", { href: fileAddress(other, "history") }, shownPath(other));
  return element("p", { class: "note" }, element("span", {}, text, link, `, which has its ${age} versions.`));
}

/** Return both lists as one. Kept versions have exact dates, and only the history tells appends and expiries apart. */
function merged(logged, kept) {
  const byVersion = new Map(logged.map((change) => [change.version, change]));
  for (const each of kept) {
    const { what = each.what, client = null, atMs = null, rename = null } = byVersion.get(each.version) ?? {};
    byVersion.set(each.version, { ...each, what, rename, client: each.client ?? client, atMs: each.atMs ?? atMs });
  }
  return [...byVersion.values()].sort((one, other) => other.version - one.version);
}

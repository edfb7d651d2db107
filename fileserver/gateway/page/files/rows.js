/** Rows of the list of files: one for a file, one for a folder. */

import { fileAddress, folderAddress } from "../addresses.js";
import { isBucket } from "../buckets/requests.js";
import { describeDeletion, disappearsAtMs, protectionBadges } from "../file/fate.js";
import { badgeList, showBadges } from "../parts/badges.js";
import { element, setText } from "../parts/elements.js";
import { date, exactTime, remaining, size } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { shownPath } from "./paths.js";

const TAIL = 14;
const IMAGE = /\.(png|jpe?g|gif|webp|avif|svg|ico|bmp)$/i;

/**
 * Create the row for a file or folder.
 *
 * @param {object} list
 * @param {() => {folder: string, words: string[], open: string|null, hasOnlyBuckets: boolean}} list.shown the present state
 * @param {(entry) => boolean} list.isSelected
 * @param {(entry, event) => void} list.onselect called when the user selects the entry, or no longer does
 * @param {(version: number) => object} list.changeOf returns the change with this version, if it is among the latest
 * @param {(folder: string) => string} list.sizeOf
 * @param {(bucket: string) => string} list.countOf
 * @param {(folder: string) => Badge[]} list.badgesOf
 * @param {(entry) => void} list.loadFate called whenever a file is shown
 */
export function makeRow(entry, { shown, isSelected, onselect, changeOf, sizeOf, countOf, badgesOf, loadFate }) {
  const { path, isFolder } = entry;
  const box = element("input", { type: "checkbox", tabindex: "-1", onclick: (event) => onselect(entry, event) });
  const href = isFolder ? folderAddress(path) : fileAddress(path);
  const link = element("a", { tabindex: "-1", class: "name", href, title: shownPath(path) });
  const cells = { size: cell("size"), expiry: cell("expiry"), changed: cell("changed") };
  const symbol = icon(symbolOf(entry));
  const badges = badgeList();
  const inlineCount = element("small", { class: "count" });
  const row = element(
    "div",
    { role: "row", class: isFolder ? "row folder" : "row" },
    element("div", { role: "gridcell", class: "select" }, element("label", {}, box)),
    element("div", { role: "gridcell", class: "first" }, symbol, link, inlineCount, badges),
    ...Object.values(cells),
  );
  let title = null;

  function update(now) {
    const { folder, words, open, hasOnlyBuckets } = shown();
    const name = shownPath(words.length > 0 ? path : path.slice(folder.length)) || "(no name)";
    if (title !== `${name}\n${words}`) {
      title = `${name}\n${words}`;
      link.replaceChildren(...nameParts(name, words));
      // Otherwise the parts would be read with a pause in between.
      link.setAttribute("aria-label", name);
      box.setAttribute("aria-label", `Select ${name}`);
    }
    box.checked = isSelected(entry);
    row.setAttribute("aria-selected", box.checked);
    showBadges(badges, isFolder ? badgesOf(path) : protectionBadges(now.fate));
    if (isFolder && isBucket(path)) {
      setText(cells.changed, hasOnlyBuckets ? countOf(path) : "");
      setText(inlineCount, hasOnlyBuckets ? "" : countOf(path));
      inlineCount.dataset.size = sizeOf(path);
    }
    if (isFolder) return setText(cells.size, sizeOf(path));
    loadFate(now);
    row.toggleAttribute("data-open", path === open);
    setText(cells.size, size(now.size));
    const seconds = Math.max(0, (disappearsAtMs(now) - Date.now()) / 1000);
    setText(cells.expiry, seconds === Infinity ? "" : remaining(Math.ceil(seconds)));
    cells.expiry.classList.toggle("soon", seconds < 60);
    cells.expiry.title = now.fate?.deletedAtMs ? describeDeletion(now.fate) : "";
    setText(cells.changed, now.modifiedMs === null ? "" : date(now.modifiedMs));
    const client = changeOf(now.version)?.client;
    cells.changed.title =
      now.modifiedMs === null ? "" : `${exactTime(now.modifiedMs)}${client ? `, by ${client}` : ""}`;
  }

  return { row, update };
}

function symbolOf({ path, isFolder }) {
  if (isFolder) return isBucket(path) ? "bucket" : "folder";
  return IMAGE.test(path) ? "image" : "file";
}

function cell(kind) {
  return element("div", { role: "gridcell", class: kind });
}

/** Divide a name in two, so that a long one is shortened in the middle: its end tells files apart. */
export function nameParts(name, words = []) {
  let at = name.length > 2 * TAIL ? name.length - TAIL : name.length;
  while (at > 0 && /[\p{M}\udc00-\udfff]/u.test(name.charAt(at))) at -= 1; // Not within a character.
  return [
    element("span", { class: "head" }, marked(name.slice(0, at), words)),
    at < name.length && element("span", { class: "tail" }, marked(name.slice(at), words)),
  ].filter(Boolean);
}

/** Mark the words that were searched for. */
function marked(text, words) {
  if (words.length === 0) return text;
  const pattern = words.map((word) => word.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")).join("|");
  return text.split(new RegExp(`(${pattern})`, "iu")).map((part, at) => (at % 2 ? element("mark", {}, part) : part));
}

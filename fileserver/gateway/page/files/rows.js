/** Rows of the list of files: one for a file, one for a folder. */

import { fileAddress, folderAddress } from "../addresses.js";
import { element, setText } from "../parts/elements.js";
import { ago, exactTime, plural, remaining, shownName, size } from "../parts/format.js";
import { icon } from "../parts/icons.js";

const TAIL = 14;
const IMAGE = /\.(png|jpe?g|gif|webp|avif|svg|ico|bmp)$/i;

/** Return what identifies a row while its other properties change. */
export function keyOf(item) {
  return item.folder === undefined ? `file ${item.name}` : `folder ${item.folder}`;
}

/**
 * Create the row for a file or folder.
 *
 * @param {() => {folder: string, words: string[], open: string|null}} shown what the list shows at the moment
 * @param {(version: number) => object} changeOf returns the change with this version, if it is among the latest
 */
export function makeRow(item, shown, changeOf) {
  const isFolder = item.folder !== undefined;
  const link = element("a", { tabindex: "-1", class: "name" });
  const cells = { size: cell("size"), expiry: cell("expiry"), changed: cell("changed") };
  const symbol = icon(isFolder ? "folder" : IMAGE.test(item.name) ? "image" : "file");
  const row = element(
    "div",
    { role: "row", class: isFolder ? "row folder" : "row" },
    element("div", { role: "gridcell", class: "first" }, symbol, link),
    ...Object.values(cells),
  );
  let title = null;

  function update(now) {
    const { folder, words, open } = shown();
    const full = isFolder ? now.folder : now.name;
    const relative = words.length > 0 ? full : full.slice(folder.length) || full;
    if (title !== `${relative}\n${words}`) {
      title = `${relative}\n${words}`;
      link.replaceChildren(...nameParts(shownName(relative), words));
      // Otherwise the parts would be read with a pause in between.
      link.setAttribute("aria-label", shownName(relative));
      link.title = full;
      link.href = isFolder ? folderAddress(full) : fileAddress(full);
    }
    row.toggleAttribute("data-open", !isFolder && now.name === open);
    setText(cells.size, isFolder ? `${plural(now.count, "file")} · ${size(now.size)}` : size(now.size));
    const seconds = now.expiresAtMs ? Math.max(0, (now.expiresAtMs - Date.now()) / 1000) : null;
    setText(cells.expiry, seconds === null ? "" : remaining(Math.ceil(seconds)));
    cells.expiry.classList.toggle("soon", seconds !== null && seconds < 60);
    const change = changeOf(now.version);
    setText(cells.changed, change ? ago(change.atMs) : "earlier");
    cells.changed.title = change
      ? `${exactTime(change.atMs)}, by ${change.client ?? "somebody"}`
      : `Version ${now.version}`;
  }

  return { row, update };
}

function cell(kind) {
  return element("div", { role: "gridcell", class: kind });
}

/** Divide a name in two, so that a long one is shortened in the middle: its end tells files apart. */
function nameParts(name, words) {
  const at = name.length > 2 * TAIL ? name.length - TAIL : name.length;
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

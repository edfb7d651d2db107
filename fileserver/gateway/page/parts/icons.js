/** Icons, drawn on a grid of 16 by 16. They are decoration: the text next to them, or a label, has the meaning. */

import { element, svg } from "./elements.js";

const PATHS = {
  alert: "M8 2 14.5 13.5H1.5ZM8 6.2v3.3M8 11.4v.1",
  back: "M10 3 5 8l5 5",
  bucket: "M2.2 4c0-2.6 11.6-2.6 11.6 0S2.2 6.6 2.2 4l1.6 8.6c.4 2 8 2 8.4 0L13.8 4",
  calendar: "M2.2 3.4h11.6v10.4H2.2ZM2.2 6.6h11.6M5.2 1.8v3M10.8 1.8v3",
  changes: "M1.5 8H5l2-5 2.5 10L11.5 8h3",
  check: "m3 8.5 3.3 3.3L13 4.7",
  clock: "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8M8 4.6V8l2.4 1.6",
  close: "m3.8 3.8 8.4 8.4m0-8.4-8.4 8.4",
  copy: "M5.5 5.5h8v8h-8ZM10.5 5.5v-3h-8v8h3",
  download: "M8 2v8m-3.3-3.2L8 10.1l3.3-3.3M2.5 13.5h11",
  edit: "m10.8 2.6 2.6 2.6-7.7 7.7-3.3.7.7-3.3Z",
  file: "M3.5 1.8h5.6l3.4 3.4v9h-9ZM9 1.8v3.5h3.5",
  files: "M1.8 3.2h4.4l1.6 1.9h6.4v8H1.8Z",
  folder: "M1.8 3.2h4.4l1.6 1.9h6.4v8H1.8Z",
  "folder-plus": "M1.8 3.2h4.4l1.6 1.9h6.4v8H1.8ZM8 7.2v3.8M6.1 9.1h3.8",
  "folder-up": "M1.8 3.2h4.4l1.6 1.9h6.4v8H1.8ZM8 11.2V7.4M6.2 9 8 7.2 9.8 9",
  gauge: "M3 12.6a6.2 6.2 0 1 1 10 0ZM8 9.4l2.4-3",
  globe: "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8M1.8 8h12.4M8 1.8c-3.4 3.4-3.4 9 0 12.4 3.4-3.4 3.4-9 0-12.4",
  history: "M2.3 5.2A6.2 6.2 0 1 1 1.8 8M2 2.2v3.2h3.2M8 4.8V8l2.2 1.5",
  hold: "M3.5 14.2V2.2h9l-2.2 3.2 2.2 3.2h-9",
  image: "M2 2.8h12v10.4H2ZM2 11l3.6-3.7 3 3 2-2L14 11.6M10.6 5.6v.1",
  key: "M5.2 7.6a3.2 3.2 0 1 0 0 6.4 3.2 3.2 0 0 0 0-6.4M7.5 8.5 13.6 2.4M11.4 4.6l2.2 2.2",
  keyboard: "M1.5 4h13v8h-13ZM4 6.6v.1M6.7 6.6v.1M9.4 6.6v.1M12 6.6v.1M4.6 9.5h6.8",
  link: "m6.3 9.7 3.4-3.4M7.2 4.4l1.5-1.5a3 3 0 0 1 4.4 4.4l-1.5 1.5M8.8 11.6l-1.5 1.5a3 3 0 0 1-4.4-4.4l1.5-1.5",
  merge: "M4 2v4c0 3 8 2 8 8M12 2v4c0 3-8 2-8 8",
  more: "M3.2 8v.1M8 8v.1M12.8 8v.1",
  move: "M1.8 3.2h4.4l1.6 1.9h6.4v8H1.8ZM5.3 9.1h5.2M8.8 7.3l1.8 1.8-1.8 1.8",
  next: "m6 3 5 5-5 5",
  overview: "M8 1.6 14.3 6.2 11.9 13.6H4.1L1.7 6.2Z",
  plus: "M8 3v10M3 8h10",
  rename: "M1.5 12.2 4.7 3.8l3.2 8.4M2.7 9.5h4M12.5 2.5v11M10.8 2.5h3.4M10.8 13.5h3.4",
  search: "M7 2.3a4.7 4.7 0 1 0 0 9.4 4.7 4.7 0 0 0 0-9.4m3.4 8.1 3.5 3.5",
  settings: "M2 4.6h7m3.4 0H14M2 11.4h1.6m3.4 0h7M9 2.9h3.4v3.4H9ZM3.6 9.7H7v3.4H3.6Z",
  shield: "M8 1.7 13.3 3.6v4.2c0 3-2.1 5.3-5.3 6.5-3.2-1.2-5.3-3.5-5.3-6.5V3.6ZM5.8 8l1.6 1.6 2.9-3.1",
  trash: "M2.5 4.3h11M6 4.3V2.4h4v1.9M4 4.3l.7 9.3h6.6l.7-9.3M6.7 7v4M9.3 7v4",
  undo: "M5.4 2.6 2.2 5.8 5.4 9M2.4 5.8h7.4a3.8 3.8 0 0 1 0 7.6H7",
  upload: "M8 10.3V2.2M4.7 5.4 8 2.1l3.3 3.3M2.5 13.5h11",
  user: "M8 2.2a2.7 2.7 0 1 0 0 5.4 2.7 2.7 0 0 0 0-5.4M2.7 14c.3-3 2.4-4.6 5.3-4.6s5 1.6 5.3 4.6",
};

/** Create the icon of this name. */
export function icon(name) {
  return svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
}

/** Create a button that shows only an icon. */
export function iconButton(name, label, onclick, properties = {}) {
  return element("button", { class: "square", "aria-label": label, title: label, onclick, ...properties }, icon(name));
}

/** Create a button with an icon and a text. */
export function labelledButton(name, text, onclick, properties = {}) {
  return element("button", { onclick, ...properties }, icon(name), element("span", {}, text));
}

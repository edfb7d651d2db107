/** Small labels that show a setting or a state at a glance. */

import { element, fill } from "./elements.js";
import { icon } from "./icons.js";

/**
 * @typedef {object} Badge
 * @property {string} symbol the name of its icon
 * @property {string} text
 * @property {string} [detail] continues the text where there is room
 * @property {string} title the explanation, as a sentence
 * @property {"good"|"warn"|"bad"} [level]
 */

/** Create an element for `showBadges`. */
export function badgeList() {
  return element("span", { class: "badges" });
}

/** Show badges in a `badgeList`. Unchanged ones stay, so that their tooltips do. */
export function showBadges(list, badges) {
  const shown = JSON.stringify(badges);
  if (list.dataset.shown === shown) return list;
  list.dataset.shown = shown;
  return fill(list, badges.map(badge));
}

function badge({ symbol, text, detail, title, level = "" }) {
  const more = detail ? element("span", { class: "more" }, ` ${detail}`) : null;
  return element("span", { class: `badge ${level}`, title }, icon(symbol), element("span", {}, text, more));
}

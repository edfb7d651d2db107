/** Lets a user decide what becomes of two texts that were made from the same one. */

import { finalityWarning } from "../files/questions.js";
import { element } from "../parts/elements.js";
import { plural } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { comparison } from "./comparison.js";
import { merge } from "./diff.js";

/**
 * Create the view.
 *
 * @param {object} options
 * @param {string|null} options.base what both texts were made from, if it is known
 * @param {string} options.mine
 * @param {string|null} options.theirs null if it isn't text any more
 * @param {string} options.title says which version theirs is, and who wrote it
 * @param {boolean} options.isKept whether a rule keeps their version if it is replaced
 * @param {(text: string|null, isFinal: boolean) => void} options.choose called with the text to go on with, and whether
 *   to save it without another look; null for theirs
 */
export function conflictView({ base, mine, theirs, title, isKept, choose }) {
  const merged = base === null || theirs === null ? null : merge(base, mine, theirs, title);
  const overlaps = merged?.conflicts ?? 0;
  const explanation =
    merged === null
      ? "Compare them and choose."
      : overlaps === 0
        ? "The changes are in different places, so they can be combined."
        : `The changes overlap in ${plural(overlaps, "place")}. Combining them marks ${overlaps === 1 ? "it" : "them"} for you to decide.`;
  return element(
    "div",
    { class: "conflict" },
    element("h2", {}, "Two people have changed this file"),
    element("p", {}, `Nothing is lost yet: your text and ${title} are below. ${explanation}`),
    !isKept && finalityWarning("this file", "replacing their version"),
    element(
      "div",
      { class: "buttons" },
      element("button", { onclick: () => choose(null, true) }, "Keep theirs"),
      element("button", { onclick: () => choose(mine, true) }, "Keep mine"),
      merged &&
        element("button", { class: "main", onclick: () => choose(merged.text, false) }, icon("merge"), "Combine both"),
    ),
    theirs === null
      ? element("p", { class: "note" }, "The current version isn't text.")
      : comparison(theirs, mine, `Theirs: ${title}`, "Yours, not saved yet"),
  );
}

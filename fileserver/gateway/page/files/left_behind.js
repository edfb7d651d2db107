/** Settings belong to a prefix, so a folder that moves leaves them behind. */

import { confirmDanger } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural } from "../parts/format.js";
import { shownPath } from "./paths.js";

const NAMED_MAX = 20;

/** The server uses the terms of the command line. The page calls a rule versioning, and its lock protection. */
function inPageTerms(text) {
  return text.replace(/^the locked retention rule/, "protected versioning").replace(/^the retention rule/, "versioning");
}

/** Return whether to make some moves. If folders would leave settings behind, name these and ask. */
export async function confirmLeavingSettings(files, moves) {
  const texts = new Set();
  let isComplete = true;
  for (const { path, to } of moves.filter(({ isFolder }) => isFolder)) {
    const found = await files.leftBehind(path, to);
    for (const { text } of found.settings) texts.add(shownPath(inPageTerms(text)));
    isComplete &&= found.is_complete;
  }
  if (texts.size === 0) return true;
  const items = [...texts].slice(0, NAMED_MAX);
  if (texts.size > NAMED_MAX) items.push(`and ${plural(texts.size - NAMED_MAX, "other")}`);
  return confirmDanger("Leave these settings behind?", "Move anyway", [
    "Settings belong to a path, and don't move with a folder. These will no longer apply to its files:",
    element(
      "ul",
      { class: "bullets" },
      items.map((text) => element("li", {}, text)),
    ),
    !isComplete && "There may be others that only an admin can see.",
  ]);
}

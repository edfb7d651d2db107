/** Settings belong to a prefix, so a folder that moves leaves them behind, and gets those of its new path. */

import { confirmDanger } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural } from "../parts/format.js";
import { shownPath } from "./paths.js";

const NAMED_MAX = 20;

/** The server uses the terms of the command line. The page calls a rule versioning, and its lock protection. */
function inPageTerms(text) {
  return text.replace(/^the locked retention rule/, "protected versioning").replace(/^the retention rule/, "versioning");
}

/**
 * If folders would lose settings, become public or expire, say so and ask.
 *
 * @returns the paths of the folders that may lose settings; null if the user declines the moves
 */
export async function confirmLeavingSettings(files, moves) {
  const lost = [];
  const added = [];
  const losing = new Set();
  let isComplete = true;
  for (const { path, to } of moves.filter(({ isFolder }) => isFolder)) {
    const found = await files.leftBehind(path, to);
    lost.push(...found.settings);
    if (found.settings.length > 0) losing.add(path);
    added.push(...found.added);
    isComplete &&= found.is_complete;
  }
  const parts = [];
  if (added.length > 0) parts.push("At the new path, these settings will publish or expire the files:", listOf(added));
  if (lost.length > 0) {
    parts.push(
      "Settings belong to a path, and don't move with a folder. These will no longer apply to its files:",
      listOf(lost),
      !isComplete && "There may be others that only an admin can see.",
    );
  }
  if (parts.length === 0) return losing;
  const title = added.length > 0 ? "Apply the settings of the new path?" : "Leave these settings behind?";
  return (await confirmDanger(title, "Move anyway", parts)) ? losing : null;
}

function listOf(settings) {
  const texts = new Set(settings.map(({ text }) => shownPath(inPageTerms(text))));
  const items = [...texts].slice(0, NAMED_MAX);
  if (texts.size > NAMED_MAX) items.push(`and ${plural(texts.size - NAMED_MAX, "other")}`);
  return element(
    "ul",
    { class: "bullets" },
    items.map((text) => element("li", {}, text)),
  );
}

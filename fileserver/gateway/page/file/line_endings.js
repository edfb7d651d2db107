/** Text fields turn every line ending into "\n". These functions restore the file's own. */

import { differences } from "./diff.js";

const ENDING = /\r\n|\r|\n/g;
export const ENDING_NAMES = { "\n": "LF", "\r\n": "CRLF", "\r": "CR" };

/** Return a text as a text field would hold it. */
export function normalized(text) {
  return text.replace(/\r\n?/g, "\n");
}

/** Return the kinds of line endings in a text, the most common first. */
export function endingsIn(text) {
  const counts = new Map();
  for (const ending of text.match(ENDING) ?? []) counts.set(ending, (counts.get(ending) ?? 0) + 1);
  return [...counts.keys()].sort((one, other) => counts.get(other) - counts.get(one));
}

/** Give each line of an edited text the ending that it had in the original, and new lines the `usual` one. */
export function restoreEndings(edited, original, usual) {
  const oldEndings = original.match(ENDING) ?? [];
  if (oldEndings.every((ending) => ending === usual)) return edited.replaceAll("\n", usual);
  const lines = edited.split("\n");
  const origins = originsOf(lines, original.split(ENDING));
  const lastLine = lines.pop();
  const parts = [];
  for (const [at, line] of lines.entries()) {
    const part = line + (oldEndings[origins[at]] ?? usual);
    // A CR followed by an LF would read as one ending, and the empty line between them would vanish.
    const wouldJoin = part === "\n" && parts.at(-1)?.endsWith("\r");
    parts.push(wouldJoin ? "\r\n" : part);
  }
  return parts.join("") + lastLine;
}

/** Return, for each line, the index of the old line that it equals or replaces; -1 if it was inserted. */
function originsOf(lines, oldLines) {
  const origins = [];
  let next = 0;
  for (const { to, otherFrom, otherTo } of differences(oldLines, lines)) {
    while (origins.length < otherFrom) origins.push(next++);
    while (origins.length < otherTo) origins.push(next < to ? next++ : -1);
    next = to;
  }
  while (origins.length < lines.length) origins.push(next++);
  return origins;
}

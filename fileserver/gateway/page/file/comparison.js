/** Shows two texts side by side, or one below the other where there is no room. */

import { element, fill } from "../parts/elements.js";
import { plural } from "../parts/format.js";
import { differences, lines } from "./diff.js";

const CONTEXT_LINES = 3;

/** Create the comparison. The titles say what each side is. */
export function comparison(oldText, newText, oldTitle, newTitle) {
  const [oldLines, newLines] = [lines(oldText), lines(newText)];
  const found = differences(oldLines, newLines);
  const blocks = [];
  let position = 0;
  for (const { from, to, otherFrom, otherTo } of found) {
    blocks.push(equalBlock(oldLines.slice(position, from), position === 0, false));
    blocks.push(changedBlock(oldLines.slice(from, to), newLines.slice(otherFrom, otherTo)));
    position = to;
  }
  if (found.length > 0) blocks.push(equalBlock(oldLines.slice(position), false, true));
  return element(
    "div",
    { class: "comparison" },
    element("div", { class: "sides titles" }, element("div", {}, oldTitle), element("div", {}, newTitle)),
    found.length > 0 ? blocks : element("p", { class: "hint" }, "Both texts are the same."),
  );
}

/** Show the lines around changes, and a button for those further away. */
function equalBlock(equal, isFirst, isLast) {
  const before = isFirst ? 0 : CONTEXT_LINES;
  const after = isLast ? 0 : CONTEXT_LINES;
  if (equal.length <= before + after + 1) return equalLines(equal);
  const hidden = equal.slice(before, equal.length - after);
  const block = element("div", {});
  const expand = () => block.replaceWith(equalLines(hidden));
  const button = element("button", { class: "fold", onclick: expand }, `Show ${plural(hidden.length, "equal line")}`);
  return [equalLines(equal.slice(0, before)), fill(block, button), equalLines(equal.slice(equal.length - after))];
}

function equalLines(equal) {
  if (equal.length === 0) return null;
  const side = () =>
    element(
      "div",
      { class: "side" },
      equal.map((line) => element("div", {}, shown(line))),
    );
  const second = side();
  second.classList.add("repeated");
  return element("div", { class: "sides" }, side(), second);
}

function changedBlock(removed, added) {
  const side = (some, others, tag, sign) =>
    element(
      "div",
      { class: `side ${tag}` },
      some.map((line, at) => element(tag, { "data-sign": sign }, ...emphasized(line, others[at]))),
    );
  return element("div", { class: "sides" }, side(removed, added, "del", "−"), side(added, removed, "ins", "+"));
}

/** Mark the part of a line that differs from its counterpart, if they have something in common. */
function emphasized(line, other) {
  if (other === undefined) return [shown(line, true)];
  let start = 0;
  while (start < line.length && line[start] === other[start]) start += 1;
  let [end, otherEnd] = [line.length, other.length];
  while (end > start && otherEnd > start && line[end - 1] === other[otherEnd - 1]) {
    end -= 1;
    otherEnd -= 1;
  }
  const common = start + line.length - end;
  if (common < 3 || end === start) return [shown(line, true)];
  return [line.slice(0, start), element("mark", {}, shown(line.slice(start, end), true)), shown(line.slice(end))];
}

/** Return a line without its end. In changed lines, name the line ends that can't be seen. */
function shown(line, isChanged = false) {
  const text = line.replace(/\n$/, "");
  return (isChanged ? text.replace(/\r$/, "␍") : text.replace(/\r$/, "")) || "\u200b";
}

/** Comparing and merging texts line by line. */

/** With more differences than this, a text counts as rewritten: finding the fewest would take too long. */
const DIFFERENCES_MAX = 2000;

/** Split a text into lines that keep their line ends. */
export function lines(text) {
  return text.match(/[^\n]*\n|[^\n]+$/g) ?? [];
}

/**
 * Return where two lists differ: `{from, to, otherFrom, otherTo}`, in order. Lines `from` up to `to` of the first were
 * replaced by lines `otherFrom` up to `otherTo` of the second.
 */
export function differences(first, second) {
  let start = 0;
  while (start < first.length && start < second.length && first[start] === second[start]) start += 1;
  let [end, otherEnd] = [first.length, second.length];
  while (end > start && otherEnd > start && first[end - 1] === second[otherEnd - 1]) {
    end -= 1;
    otherEnd -= 1;
  }
  if (start === end && start === otherEnd) return [];
  const found = [];
  let [from, otherFrom] = [start, start];
  const add = (to, otherTo) => {
    if (to > from || otherTo > otherFrom) found.push({ from, to, otherFrom, otherTo });
  };
  for (const [at, otherAt] of matches(first.slice(start, end), second.slice(start, otherEnd))) {
    add(start + at, start + otherAt);
    [from, otherFrom] = [start + at + 1, start + otherAt + 1];
  }
  add(end, otherEnd);
  return found;
}

/**
 * Return the positions of equal elements in a longest common subsequence, or nothing if there are too many differences.
 *
 * Source: Eugene W. Myers, "An O(ND) Difference Algorithm and Its Variations", figure 2.
 */
function matches(first, second) {
  const [length, otherLength] = [first.length, second.length];
  const steps = Math.min(length + otherLength, DIFFERENCES_MAX);
  const middle = steps + 1;
  const furthest = new Int32Array(2 * steps + 3);
  const trace = [];
  for (let distance = 0; distance <= steps; distance += 1) {
    trace.push(furthest.slice(middle - distance - 1, middle + distance + 2));
    for (let diagonal = -distance; diagonal <= distance; diagonal += 2) {
      const [below, above] = [furthest[middle + diagonal + 1], furthest[middle + diagonal - 1]];
      let at = diagonal === -distance || (diagonal !== distance && above < below) ? below : above + 1;
      while (at < length && at - diagonal < otherLength && first[at] === second[at - diagonal]) at += 1;
      furthest[middle + diagonal] = at;
      if (at >= length && at - diagonal >= otherLength) return walkBack(trace, length, otherLength);
    }
  }
  return [];
}

/** Follow the shortest path back from the end, and return the matches on it in order. */
function walkBack(trace, length, otherLength) {
  const found = [];
  let [at, otherAt] = [length, otherLength];
  for (let distance = trace.length - 1; distance >= 0; distance -= 1) {
    const [furthest, middle] = [trace[distance], distance + 1];
    const diagonal = at - otherAt;
    const isInsertion =
      diagonal === -distance ||
      (diagonal !== distance && furthest[middle + diagonal - 1] < furthest[middle + diagonal + 1]);
    const before = distance === 0 ? 0 : furthest[middle + diagonal + (isInsertion ? 1 : -1)];
    const otherBefore = distance === 0 ? 0 : before - (diagonal + (isInsertion ? 1 : -1));
    while (at > before && otherAt > otherBefore) {
      at -= 1;
      otherAt -= 1;
      found.push([at, otherAt]);
    }
    [at, otherAt] = [before, otherBefore];
  }
  return found.reverse();
}

/** Return the position in a new text that corresponds to one in the old text: in the same line, wherever that is now. */
export function followPosition(oldText, newText, position) {
  if (oldText === "") return 0;
  const before = oldText.slice(0, position).split("\n");
  const [line, column] = [before.length - 1, before.at(-1).length];
  const newLines = newText.split("\n");
  const last = differences(oldText.split("\n"), newLines).findLast(({ from }) => from <= line);
  let newLine = line;
  if (last !== undefined && line >= last.to) newLine = last.otherTo + line - last.to;
  else if (last !== undefined) newLine = Math.min(last.otherFrom + line - last.from, Math.max(last.otherFrom, last.otherTo - 1));
  if (newLine >= newLines.length) return newText.length;
  const start = newLines.slice(0, newLine).reduce((sum, each) => sum + each.length + 1, 0);
  return start + Math.min(column, newLines[newLine].length);
}

/**
 * Merge two texts that were both made from `base`.
 *
 * Return `{text, conflicts}`. Where both changed the same lines differently, the text has both versions between
 * markers like those of Git.
 */
export function merge(base, mine, theirs, theirTitle) {
  const [baseLines, myLines, theirLines] = [base, mine, theirs].map(lines);
  const [my, their] = [differences(baseLines, myLines), differences(baseLines, theirLines)];
  const merged = [];
  let [position, conflicts] = [0, 0];
  while (my.length > 0 || their.length > 0) {
    const from = Math.min(my[0]?.from ?? Infinity, their[0]?.from ?? Infinity);
    const [mySide, theirSide] = [[], []];
    // Differences that overlap or touch are decided together.
    for (let to = from, hasGrown = true; hasGrown;) {
      hasGrown = false;
      for (const [all, side] of [
        [my, mySide],
        [their, theirSide],
      ]) {
        while (all.length > 0 && all[0].from <= to) {
          to = Math.max(to, all[0].to);
          side.push(all.shift());
          hasGrown = true;
        }
      }
    }
    const to = Math.max(...[...mySide, ...theirSide].map((each) => each.to));
    merged.push(...baseLines.slice(position, from));
    position = to;
    const ours = changed(baseLines, myLines, mySide, from, to);
    const others = changed(baseLines, theirLines, theirSide, from, to);
    if (theirSide.length === 0 || ours.join("") === others.join("")) {
      merged.push(...ours);
    } else if (mySide.length === 0) {
      merged.push(...others);
    } else {
      conflicts += 1;
      merged.push("<<<<<<< yours\n", ...ended(ours), "=======\n", ...ended(others), `>>>>>>> ${theirTitle}\n`);
    }
  }
  merged.push(...baseLines.slice(position));
  return { text: merged.join(""), conflicts };
}

/** Return the lines `from` up to `to` with these differences made. */
function changed(baseLines, otherLines, found, from, to) {
  const result = [];
  let position = from;
  for (const each of found) {
    result.push(...baseLines.slice(position, each.from), ...otherLines.slice(each.otherFrom, each.otherTo));
    position = each.to;
  }
  result.push(...baseLines.slice(position, to));
  return result;
}

/** Make sure that the last line has an end, since another one follows. */
function ended(someLines) {
  return someLines.map((line) => (line.endsWith("\n") ? line : `${line}\n`));
}

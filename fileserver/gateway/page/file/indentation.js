/** Indents lines the way the rest of a file does. */

const YAML_INDENT = "  ";
/** Files in which a tab is syntax. */
const NEEDS_TABS = /(^|\/)(GNU)?makefile(\.(am|in))?$|\.(mk|tsv)$/i;

/** Return one level of indentation for a file. */
export function indentOf(path, text) {
  if (NEEDS_TABS.test(path)) return "\t";
  const isYaml = /\.ya?ml$/i.test(path); // YAML forbids tabs.
  if (!isYaml && /^\t/m.test(text)) return "\t";
  // A single space usually aligns a comment.
  const spaces = /^ {2,8}(?=\S)/m.exec(text);
  if (spaces !== null) return spaces[0];
  return isYaml ? YAML_INDENT : "\t";
}

/** Add a level to each line that isn't empty. */
export function indented(lines, indent) {
  return lines.replace(/^(?=.)/gm, indent);
}

/** Remove a level from each line that is indented. */
export function unindented(lines, indent) {
  return lines.replace(new RegExp(`^(\\t| {1,${indent.length}})`, "gm"), "");
}

/** Matches paths against the words and shell patterns of a search. */

export const WILDCARD = /[*?[{]/;
const SPECIAL = /[\\^$.*+?()[\]{}|]/g;
const TOKEN = /\*\*\/|\*+|\[[^\]]+\]|\{[^{}]+\}|./gsu;

/**
 * Return a test for paths. A word may occur anywhere. A pattern must match from the start of a name, or of a word in
 * it, to the end. Either may begin with "/" at the top.
 */
export function matcherOf(word) {
  const pattern = WILDCARD.test(word) ? compile(word) : null;
  return (path) => {
    const absolute = `/${path}`;
    return absolute.includes(word) || (pattern !== null && pattern.test(absolute));
  };
}

/** Return a regular expression, or null for an invalid range such as [9-0]. */
function compile(word) {
  try {
    return new RegExp(`(^|[/ ])${translate(word)}$`, "su");
  } catch {
    return null;
  }
}

function translate(pattern) {
  return pattern.replace(TOKEN, translateToken);
}

function translateToken(token) {
  if (token === "**/") return "(.*/)?";
  if (token.startsWith("*")) return ".*";
  if (token === "?") return "[^/]";
  const literal = token.replace(SPECIAL, "\\$&");
  const inner = token.slice(1, -1);
  // Brackets and braces also occur in names, as in [id].js.
  if (/^\[./.test(token)) return `([${inner.replace(/^!/, "^")}]|${literal})`;
  if (/^\{./.test(token)) return `(${inner.split(",").map(translate).join("|")}|${literal})`;
  return literal;
}

/** Locates a syntax error in JSON. Browsers word their errors differently, and Safari's have no position. */

/** A string, a bare word or number, or any other single character. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[^ \t\n\r",:[\]{}]+|[^ \t\n\r]/g;
const CLOSERS = { "[": "]", "{": "}" };

/** Return the position of the first token that can't continue the text, or the text's length if there is none. */
export function jsonErrorPosition(text) {
  const closers = [];
  let expected = "value";
  let previous = null;
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    const closer = closers.at(-1);
    const mayClose = expected === "comma" || previous === "[" || previous === "{";
    if (token === closer && mayClose) {
      closers.pop();
      expected = "comma";
    } else if (expected === "comma" && token === "," && closer !== undefined) {
      expected = closer === "}" ? "key" : "value";
    } else if (expected === "key" && token.startsWith('"') && isScalar(token)) {
      expected = "colon";
    } else if (expected === "colon" && token === ":") {
      expected = "value";
    } else if (expected === "value" && Object.hasOwn(CLOSERS, token)) {
      closers.push(CLOSERS[token]);
      expected = token === "{" ? "key" : "value";
    } else if (expected === "value" && isScalar(token)) {
      expected = "comma";
    } else return index;
    previous = token;
  }
  return text.length;
}

function isScalar(token) {
  try {
    JSON.parse(token);
    return true;
  } catch {
    return false;
  }
}

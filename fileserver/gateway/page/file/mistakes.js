/** Finds likely mistakes in a text that is about to be saved, and asks the user about them. */

import { ask } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { jsonErrorPosition } from "./json_syntax.js";
import { lineAt } from "./numbered_field.js";

const OUTER_MARKER = /^(<{7}|>{7})( |$)/m;
const SEPARATOR = /^={7}$/gm;
/** Chromium quotes the text around an unexpected token. */
const QUOTED_CONTEXT = /, (\.{3})?".* is not valid JSON$/s;

/** @typedef {{title: string, detail: string, position: number}} Mistake */

/** Return the position of the first conflict marker, or null. */
export function firstConflict(text) {
  return OUTER_MARKER.exec(text)?.index ?? null;
}

/**
 * Return the first `Mistake` in a text, or null.
 *
 * @param {string|null} before the text that it replaces, if that is known
 * @param {boolean} hadConflicts whether the editor has shown conflict markers since the last save
 */
export function findMistake(path, text, before, hadConflicts) {
  let position = firstConflict(text);
  // On its own, a separator can also be the underline of a heading.
  if (hadConflicts) position ??= leftoverSeparator(text, before ?? "");
  if (position !== null) {
    const detail = `Line ${lineAt(text, position)} contains the marker of an unresolved merge conflict.`;
    return { title: "Save with conflict markers?", detail, position };
  }
  const error = before !== null && isJson(path, before) ? jsonError(text) : null;
  if (error === null) return null;
  return {
    title: "Save invalid JSON?",
    detail: `This file was valid JSON, but no longer parses: ${error}`,
    position: jsonErrorPosition(text),
  };
}

/** Return "save", "jump" or null. Cancel gets the focus, so a user who keeps typing can't agree by accident. */
export function askAbout({ title, detail, position }, text) {
  const buttons = [
    { name: "jump", text: `Go to line ${lineAt(text, position)}` },
    { name: "save", text: "Save anyway", kind: "danger" },
  ];
  return ask({ title, content: [element("p", {}, detail)], buttons });
}

function leftoverSeparator(text, before) {
  const separators = [...text.matchAll(SEPARATOR)];
  const legitimate = firstConflict(before) === null ? [...before.matchAll(SEPARATOR)].length : 0;
  return separators.length > legitimate ? separators[0].index : null;
}

/** A bare number or word also parses, but only the file's name can show that it was meant as JSON. */
function isJson(path, text) {
  const looksLikeJson = /\.json$/i.test(path) || /^\s*[[{]/.test(text);
  return looksLikeJson && jsonError(text) === null;
}

function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error.message.replace(QUOTED_CONTEXT, "");
  }
}

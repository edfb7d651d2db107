/** Questions, and parts of questions, that several actions on files share. */

import { ask, confirmDanger } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural } from "../parts/format.js";
import { shownPath } from "./paths.js";

const NAMED_MAX = 5;

/** Create a field for a path. The text from `from` up to `to`, or else up to its end, is selected. */
export function pathField(id, value, from, to = -1) {
  const properties = { id, value, autofocus: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  return element("input", { ...properties, "data-select-from": from, "data-select-to": to > 0 ? to : value.length });
}

/** Return whether the user wants to delete something. */
export function confirmDeletion(title, ...paragraphs) {
  return confirmDanger(title, "Delete", paragraphs);
}

/** Return the warning that some of the files to delete or replace aren't kept. */
export function finalityWarning(subject, action = "this") {
  return element("p", { class: "note warn" }, `Versioning is off for ${subject}, so ${action} may be final.`);
}

/**
 * Ask what to do about paths that exist already. Return "replace", "skip" or null.
 *
 * @param {Entry[]} unkept the files that would be replaced, and that no rule keeps
 */
export function askToReplace(paths, unkept) {
  const hasFolders = paths.some((path) => path.endsWith("/"));
  const isFinal = unkept.length > 0;
  const subject = paths.length === 1 && !hasFolders ? "this file" : someOf(unkept.map(({ path }) => path));
  return ask({
    title: `Replace ${plural(paths.length, hasFolders ? "item" : "file")}?`,
    content: [
      element("p", {}, `${someOf(paths)} ${paths.length === 1 ? "exists" : "exist"} already.`),
      hasFolders ? element("p", {}, "Folders are merged, and files with the same path are replaced.") : "",
      isFinal ? finalityWarning(subject) : "",
      isFinal || hasFolders ? "" : element("p", { class: "hint" }, "Versioning keeps the replaced content."),
    ],
    buttons: [
      { name: "skip", text: paths.length === 1 ? "Skip it" : "Skip them" },
      { name: "replace", text: "Replace", kind: isFinal ? "danger" : "main" },
    ],
  });
}

/** Return a few paths, and how many others there are. */
export function someOf(paths) {
  const others = paths.length > NAMED_MAX ? ` and ${plural(paths.length - NAMED_MAX, "other")}` : "";
  return `${paths.slice(0, NAMED_MAX).map(shownPath).join(", ")}${others}`;
}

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

/** Return the warning that some of the files to delete aren't kept. */
export function finalityWarning(subject) {
  return element("p", { class: "note warn" }, `Versioning is off for ${subject}, so this may be final.`);
}

/** Ask what to do about paths that exist already. Return "replace", "skip" or null. */
export function askToReplace(paths) {
  const hasFolders = paths.some((path) => path.endsWith("/"));
  const merging = hasFolders ? "Folders are merged, and files with the same path are replaced. " : "";
  return ask({
    title: `Replace ${plural(paths.length, hasFolders ? "item" : "file")}?`,
    content: [
      element("p", {}, `${someOf(paths)} ${paths.length === 1 ? "exists" : "exist"} already.`),
      element("p", { class: "hint" }, `${merging}Replaced content stays in the history for a while.`),
    ],
    buttons: [
      { name: "skip", text: paths.length === 1 ? "Skip it" : "Skip them" },
      { name: "replace", text: "Replace", kind: "main" },
    ],
  });
}

/** Return a few paths, and how many others there are. */
export function someOf(paths) {
  const others = paths.length > NAMED_MAX ? ` and ${plural(paths.length - NAMED_MAX, "other")}` : "";
  return `${paths.slice(0, NAMED_MAX).map(shownPath).join(", ")}${others}`;
}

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

/** Say for how long the safety net keeps something. */
export function netKeeps(what, days) {
  return `The safety net keeps ${what} for ${plural(days, "day")}, as space permits.`;
}

/** Return a hint that the safety net keeps something, or nothing unless it gets all that versioning doesn't. */
export function netHint(what, { final, netDays }) {
  return final.length === 0 && netDays > 0 ? element("p", { class: "hint" }, netKeeps(what, netDays)) : "";
}

/**
 * Ask what to do about paths that exist already. Return "replace", "skip" or null.
 *
 * @param {Safety} safety of the files that would be replaced
 */
export function askToReplace(paths, safety) {
  const hasFolders = paths.some((path) => path.endsWith("/"));
  const isFinal = safety.final.length > 0;
  const isVersioned = !isFinal && safety.netDays === 0;
  const subject = paths.length === 1 && !hasFolders ? "this file" : someOf(safety.final.map(({ path }) => path));
  return ask({
    title: `Replace ${plural(paths.length, hasFolders ? "item" : "file")}?`,
    content: [
      element("p", {}, `${someOf(paths)} ${paths.length === 1 ? "exists" : "exist"} already.`),
      hasFolders ? element("p", {}, "Folders are merged, and files with the same path are replaced.") : "",
      isFinal ? finalityWarning(subject) : "",
      netHint("the replaced content", safety),
      isVersioned && !hasFolders ? element("p", { class: "hint" }, "Versioning keeps the replaced content.") : "",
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

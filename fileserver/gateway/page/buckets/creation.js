/** Creating a bucket, and the first steps on a server that has none. */

import { folderAddress } from "../addresses.js";
import { pathField } from "../files/questions.js";
import { ask } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";

const NAME_RULE = "Use 3 to 63 lower-case letters, digits, hyphens and dots.";

/** Ask for the name of a new bucket, create it and open it. */
export async function createBucket({ buckets }) {
  const field = pathField("new-name", "", 0);
  const name = () => field.value.trim().replace(/\/$/, "");
  const pressed = await ask({
    title: "New bucket",
    content: [element("label", { for: field.id }, "Name"), field, element("p", { class: "hint" }, NAME_RULE)],
    buttons: [{ name: "create", text: "Create", kind: "main" }],
    // The server checks the rest. These characters could lead the request to another route.
    check: () => (/^[^/.][^/]*$/.test(name()) ? null : "Enter a name that has no slash, and doesn't start with a dot."),
    run: () => buckets.create(`${name()}/`),
  });
  if (pressed) location.hash = folderAddress(`${name()}/`);
}

/** Return what an empty top level shows. */
export function firstSteps(page) {
  const step = (title, text) => element("li", {}, element("strong", {}, title), " ", text);
  return [
    element("h2", {}, "No buckets yet"),
    element(
      "ol",
      { class: "steps" },
      step("Create a bucket.", "It holds the files of one application or team."),
      step("Choose its settings.", "A retention rule lets you undo mistakes, and a quota limits its size."),
      step("Connect an application.", "It gets an S3 key that reaches only this bucket."),
    ),
    element("button", { class: "main", onclick: () => createBucket(page) }, "Create the first bucket"),
  ];
}

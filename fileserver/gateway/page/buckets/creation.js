/** Creating a bucket, and the first steps on a server that has none. */

import { folderAddress } from "../addresses.js";
import { pathField } from "../files/questions.js";
import { ask, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural } from "../parts/format.js";
import { isCount, numberField, numberIn } from "../parts/numbers.js";
import { describeRule, loadRules, whyTooManyDays } from "../past/rule.js";
import { describeQuota } from "./descriptions.js";
import { whyInvalidBucketName } from "./requests.js";

const NAME_RULE = "Use 3 to 63 lower-case letters, digits, hyphens and dots.";
const DEFAULT_DAYS = 7;
const COST =
  "Old versions use disk space and quota for that long, and an S3 client must delete them too before it can delete " +
  "the bucket.";

/** Ask for the name and the versioning of a new bucket, create it and open it. */
export async function createBucket(page) {
  const field = pathField("new-name", "", 0);
  const name = () => field.value.trim().replace(/\/$/, "");
  const bucket = () => `${name()}/`;
  const days = numberField("versioning-days", DEFAULT_DAYS);
  const onchange = () => (days.disabled = !isVersioned.checked);
  const isVersioned = element("input", { type: "checkbox", checked: true, onchange });
  const versioning = element(
    "div",
    { class: "versioning", hidden: !page.rights.isAdmin },
    element("label", { class: "choice" }, isVersioned, "Versioning, so that mistakes can be undone"),
    element("label", { for: days.id }, "Days to keep replaced and deleted files"),
    days,
    element("p", { class: "hint" }, COST),
  );
  const inherited = element("p", { class: "note warn", role: "status", hidden: true });
  const listing = page.buckets.list().catch(() => null);
  field.addEventListener("input", async () => {
    const typed = bucket();
    const rules = await rulesOfName(page, typed);
    const listed = await listing;
    if (typed !== bucket()) return;
    // For an admin of only some files, the right to set versioning depends on the name.
    versioning.hidden = !(page.rights.isAdmin || rules.isAdmin);
    inherited.textContent = describeInherited(typed, rules, listed);
    inherited.hidden = inherited.textContent === "";
  });
  const check = () => {
    const why = whyInvalidBucketName(name());
    if (why !== null || !isVersioned.checked) return why;
    return isCount(numberIn(days)) ? whyTooManyDays(numberIn(days)) : "Enter a whole number of days, such as 7.";
  };
  const pressed = await ask({
    title: "New bucket",
    content: [
      element("label", { for: field.id }, "Name"),
      field,
      element("p", { class: "hint" }, NAME_RULE),
      inherited,
      versioning,
    ],
    buttons: [{ name: "create", text: "Create", kind: "main" }],
    check,
    run: async () => {
      await page.buckets.create(bucket());
      // A quick Enter closes the dialog before it has said this.
      const notes = [describeInherited(bucket(), await rulesOfName(page, bucket()), await listing)];
      let isProblem = false;
      try {
        if (isVersioned.checked) notes.push(await turnOnVersioning(page, bucket(), numberIn(days)));
      } catch (error) {
        notes.push(`The bucket was created, but check its versioning under Settings: ${error.message}`);
        isProblem = true;
      }
      if (notes.some(Boolean)) notify(notes.filter(Boolean).join(" "), { isProblem });
    },
  });
  if (pressed) location.hash = folderAddress(bucket());
}

/** Return what `loadRules` finds for a name, or nothing if the user can't use it. The creation reports any problem. */
async function rulesOfName(page, bucket) {
  return page.rights.mayChange(bucket) ? loadRules(page, bucket).catch(() => ({})) : {};
}

/** Say which protection and which quota a new bucket gets through its name; "" if there are none. */
function describeInherited(bucket, rules, listed) {
  const matching = listed?.settings.filter(({ prefix }) => bucket.startsWith(prefix)) ?? [];
  const closest = matching.sort((one, other) => one.prefix.length - other.prefix.length).at(-1);
  const quota = closest?.quota ? `A quota applies to this name: ${describeQuota(closest, bucket)}` : "";
  return `${describeProtectedName(rules)} ${quota}`.trim();
}

/** Protection belongs to a name, and no admin can lift it. Return "" if there is none. */
function describeProtectedName({ locked, own }) {
  if (locked) {
    const period = plural(locked.days, "day");
    return `This name is still protected: replaced and deleted files are kept for ${period}, and no admin can remove them.`;
  }
  return own?.object_lock ? "This name is still protected by S3 Object Lock." : "";
}

/** Give a new bucket its rule. A rule that already covers its name may keep more, so only return a note about that. */
async function turnOnVersioning(page, bucket, days) {
  const rules = await loadRules(page, bucket);
  if (rules.rule?.state === "keeping") return `Versioning was on already. ${describeRule(rules, "bucket")}`;
  if (rules.isAdmin) await page.kept.setRule(bucket, { days, versions: null }, false);
  return "";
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
      step("Choose its settings.", "Versioning lets you undo mistakes, and a quota limits its size."),
      step("Connect an application.", "It gets an S3 key that reaches only this bucket."),
    ),
    element("button", { class: "main", onclick: () => createBucket(page) }, "Create the first bucket"),
  ];
}

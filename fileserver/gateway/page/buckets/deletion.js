/** Deleting a bucket as S3 does. S3 requires an empty one, so the page offers to empty it first. */

import { currentAddress, folderAddress } from "../addresses.js";
import { protectionBadges } from "../file/fate.js";
import { countFiles, removeAll } from "../files/bulk.js";
import { shownPath } from "../files/paths.js";
import { confirmDeletion, netKeeps, pathField, someOf } from "../files/questions.js";
import { ask, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { exactTime, plural, size } from "../parts/format.js";
import { activeNet, safetyOfRemoving } from "../past/safety.js";
import { notifyUndone, undoAction } from "../past/undo.js";
import { nameOf } from "./requests.js";

const WHAT_REMAINS =
  "The bucket's settings are removed, except for a quota or protection. Users keep their permissions for its name. " +
  "The names of its files stay in the history, until newer changes displace them.";

/** Delete a bucket after a question. Return whether it is gone. */
export async function deleteBucket(page, bucket) {
  const { buckets, files } = page;
  const name = shownPath(nameOf(bucket));
  const details = await buckets.details(bucket);
  if (details.needs_admin_to_delete && !details.is_admin) {
    throw new Error(`Only an admin can delete ${name}, because it has settings.`);
  }
  const entries = await files.list(bucket, { isRecursive: true });
  await refuseIfProtected(page, bucket, details, entries);
  const remains = [element("p", { class: "hint" }, WHAT_REMAINS), ...(await warningsAboutUsers(page, bucket, details))];
  const isEmpty = entries.every((entry) => isMarker(entry, bucket));
  const title = `Delete the bucket ${name}?`;
  const inNet = noteAboutNet(page, bucket);
  if (isEmpty && !(await confirmDeletion(title, "It has no files.", inNet, ...remains))) return false;
  // Only the server knows whether kept versions are in the way.
  const isDeleted = isEmpty && (await buckets.remove(bucket));
  let undo = null;
  if (!isDeleted) {
    // Emptying a versioned bucket purges it, and that includes the safety net.
    const isFinal = details.has_rules || (await safetyOfRemoving(page, entries)).final.length > 0;
    const notes = details.has_rules ? remains : [inNet, ...remains];
    if (!(await confirmEmptying(name, entries, details, notes, isFinal))) return false;
    const periods = await empty(page, bucket, await listIfUnchanged(page, bucket, details, entries), details);
    const report = (total) => notifyUndone(`The files of ${name} are back, without the bucket's settings`, total);
    if (!isFinal) undo = undoAction(page, periods, report);
    if (!(await buckets.remove(bucket))) {
      throw new Error(`${name} wasn't deleted, because it still has protected versions, or a client is writing to it.`);
    }
  }
  if (currentAddress().path.startsWith(bucket)) location.hash = folderAddress("");
  notify(`Deleted the bucket ${name}`, { action: undo });
  return true;
}

/** Say that the safety net outlasts the bucket, if there is one. */
function noteAboutNet({ cluster }, bucket) {
  const net = activeNet(cluster);
  if (net === null) return "";
  const risk = "Users who may write to a new bucket of this name can read them, unless an admin runs ";
  const command = element("code", {}, `quintet-fs purge -r ${shownPath(bucket)}`);
  return element("p", { class: "hint" }, `${netKeeps("deleted files", net.days)} ${risk}`, command, ".");
}

/** Name the users with permissions for just this bucket. A forgotten key would reach a later bucket of its name. */
async function warningsAboutUsers({ users }, bucket, { is_admin: isAdmin }) {
  const listed = isAdmin ? await users.list(null) : [];
  const own = listed.filter(({ permissions }) => permissions.some(({ prefix }) => prefix.startsWith(bucket)));
  if (own.length === 0) return [];
  const names = someOf(own.map(({ name }) => name));
  const text = `A new bucket of this name will be open to ${names}. To prevent that, first remove their access.`;
  return [element("p", { class: "note warn" }, text)];
}

function isMarker({ path, size: bytes }, bucket) {
  return path === bucket && bytes === 0;
}

/** Deleting the files would succeed, but the bucket would stay with their versions. */
async function refuseIfProtected({ kept }, bucket, { locked_days: days, has_rules: hasRules }, entries) {
  const refusal = (why, advice) =>
    new Error(`${shownPath(nameOf(bucket))} can't be deleted yet, because ${why}. Nothing was changed. ${advice}`);
  const files = entries.filter((entry) => !isMarker(entry, bucket));
  if (days && files.length > 0) {
    const period = plural(days, "day");
    const why = `its versions are protected for ${period} after they are replaced or deleted`;
    throw refusal(why, `Delete its files, and try again ${period} later.`);
  }
  const deleted = [];
  if (hasRules) for await (const part of kept.deleted(bucket, { withMoved: true })) deleted.push(...part);
  const guarded = [...files, ...deleted].filter((entry) => !isMarker(entry, bucket) && protectionBadges(entry.fate).length > 0);
  if (guarded.length === 0) return;
  const what = files.includes(guarded[0]) ? "protected files" : "protected versions of deleted files";
  throw refusal(`it has ${what}: ${someOf(guarded.map(({ path }) => path))}`, describeEnd(guarded.map(({ fate }) => fate)));
}

/** Say when the protection of all of some versions ends. */
function describeEnd(fates) {
  const endMs = fates.reduce((latest, { protectedUntilMs }) => Math.max(latest, protectedUntilMs ?? 0), 0);
  if (endMs === Infinity) return "The protection has no end.";
  const sentences = [
    endMs > 0 && `The protection ends on ${exactTime(endMs)}.`,
    fates.some(({ hasLegalHold }) => hasLegalHold) && "An admin has to release the legal holds through S3.",
  ];
  return sentences.filter(Boolean).join(" ");
}

/** Return a bucket's current entries. Refuse if it has gained files or rules since the user was asked. */
async function listIfUnchanged(page, bucket, oldDetails, oldEntries) {
  const { buckets, files } = page;
  const details = await buckets.details(bucket);
  const entries = await files.list(bucket, { isRecursive: true });
  await refuseIfProtected(page, bucket, details, entries);
  const oldVersions = new Map(oldEntries.map(({ path, version }) => [path, version]));
  const written = entries.filter(({ path, version }) => oldVersions.get(path) !== version).map(({ path }) => path);
  if (written.length > 0) {
    throw new Error(`Nothing was deleted, because a client has just written ${someOf(written)}. Stop it, and try again.`);
  }
  if (details.has_rules && !oldDetails.has_rules) {
    throw new Error("Nothing was deleted, because somebody has just turned on versioning. Check it, and try again.");
  }
  return entries;
}

async function confirmEmptying(name, entries, { has_rules: hasRules }, remains, isFinal) {
  const bytes = entries.reduce((sum, each) => sum + each.size, 0);
  const number = countFiles(entries);
  const contents = [number > 0 && `${plural(number, "file")} (${size(bytes)})`, hasRules && "all kept versions"];
  const lost = contents.filter(Boolean).join(" and ") || "its empty folders";
  const finality = isFinal ? " This can't be undone." : "";
  const field = pathField("bucket-name", "", 0);
  const pressed = await ask({
    title: `Empty and delete ${name}?`,
    content: [
      element("p", {}, `Only an empty bucket can be deleted, so this first deletes ${lost}.${finality}`),
      hasRules ? element("p", { class: "hint" }, "An S3 client would have to delete the bucket's versions too.") : "",
      ...remains,
      element("label", { for: field.id }, "Type the bucket's name to confirm"),
      field,
    ],
    buttons: [{ name: "delete", text: "Empty and delete", kind: "danger" }],
    check: () => (field.value.trim() === name.trim() ? null : `Type ${name}, or cancel.`),
  });
  return pressed !== null;
}

/** Remove the files that the user was told about, and all kept versions. Return the periods of the deletions. */
async function empty({ files, kept }, bucket, entries, { has_rules: hasRules }) {
  // Without a marker, the bucket would vanish with its last file, and leave its settings behind.
  const marker = entries.find(({ path }) => path === bucket);
  if (marker === undefined || marker.size > 0) await files.write(bucket, "", marker?.version ?? null);
  if (hasRules) await kept.purge(bucket); // If protection prevents this, the files are still there.
  const doomed = entries.filter((entry) => entry !== marker);
  const { done, periods } = await removeAll(files, doomed.filter(({ isLock }) => !isLock));
  if (done.length < doomed.length) {
    const left = plural(doomed.length - done.length, "file");
    throw new Error(`The bucket wasn't deleted, because ${left} changed or couldn't be deleted. The others are gone.`);
  }
  if (hasRules) await kept.purge(bucket);
  return periods;
}

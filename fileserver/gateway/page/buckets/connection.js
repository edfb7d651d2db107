/** Gives an application a user and an S3 key for one bucket, and on request that user's token. */

import { shownPath } from "../files/paths.js";
import { pathField } from "../files/questions.js";
import { ask } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { whyInvalidUser } from "../users/actions.js";
import { covers } from "../users/permissions.js";
import { ANYONE } from "../users/requests.js";
import { showSecrets } from "../users/secrets.js";
import { nameOf } from "./requests.js";

const NO_USERS =
  "This cluster has no users, so any key reaches every bucket. " +
  "To give an application only this one, first add an admin under Admin.";

export async function connectApplication({ buckets, servers, users }, bucket) {
  const title = `Connect an application to ${shownPath(nameOf(bucket))}`;
  const [existing, s3, details] = await Promise.all([users.list(null), users.s3Settings(), buckets.details(bucket)]);
  if (existing.length === 0) {
    const buttons = [{ name: "done", text: "Done", kind: "main" }];
    await ask({ title, content: [element("p", {}, NO_USERS)], buttons, canCancel: false });
    return;
  }
  const field = pathField("new-user", unusedName(bucket, existing), 0);
  const name = () => field.value.trim();
  const level = element(
    "select",
    { id: "level" },
    element("option", { value: "write" }, "Read, write and delete"),
    element("option", { value: "read" }, "Only read"),
  );
  const wantsToken = element("input", { type: "checkbox" });
  let added = null;
  const pressed = await ask({
    title,
    content: [
      element("p", {}, "The application gets its own user and an S3 key, with access to this bucket only."),
      ...warningsAbout(existing, bucket).map((text) => element("p", { class: "note warn" }, text)),
      element("label", { for: field.id }, "Name"),
      field,
      element("label", { for: level.id }, "Access"),
      level,
      element("label", { class: "choice" }, wantsToken, "Also give it a token, for locks and HTTP"),
    ],
    buttons: [{ name: "create", text: "Create the key", kind: "main" }],
    check: () => (name() === ANYONE ? `${ANYONE} stands for everybody. Choose another name.` : whyInvalidUser(name())),
    run: async () => (added = await users.add(name(), [{ level: level.value, prefix: details.permission_prefix }])),
  });
  if (!pressed) return;
  const key = await users.newKey(name()).catch((error) => {
    throw new Error(`Added ${name()}, but without a key: ${error.message} Choose New S3 key in the bucket's settings.`);
  });
  const access = { ...s3, accessKey: name(), key, bucket: nameOf(bucket) };
  const token = wantsToken.checked ? added.token : null;
  const http = { url: servers.url(".").href.replace(/\/$/, ""), user: name() };
  await showSecrets(`S3 key for ${name()}`, { s3: access, token, http, warnings: added.warnings });
}

function unusedName(bucket, users) {
  const taken = new Set(users.map(({ name }) => name));
  const stem = `${nameOf(bucket).replace(/[^\w.-]+/g, "-").slice(0, 50)}-app`;
  let name = stem;
  for (let number = 2; taken.has(name); number += 1) name = `${stem}-${number}`;
  return name;
}

/** Every user also has the permissions of `anyone`. */
function warningsAbout(users, bucket) {
  const open = users.find(({ name }) => name === ANYONE)?.permissions ?? [];
  if (!covers(open, { level: "write", prefix: "" })) return [];
  return [`Until you remove the user ${ANYONE} under Admin, everybody can change every bucket, not just ${bucket}.`];
}

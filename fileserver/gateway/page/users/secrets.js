/** Shows new secrets, once. They exist only in the dialog, and are gone when it closes. */

import { copyButton } from "../parts/clipboard.js";
import { ask } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { sentence } from "../parts/format.js";

/** Show a user's new `token`, the settings for `s3` with a new key, or both. */
export function showSecrets(title, { token = null, s3 = null, warnings = [] }) {
  const secrets = [s3 && "the secret key", token && "the token"].filter(Boolean);
  const reminder = `Copy ${secrets.join(" and ")} now. ${secrets.length > 1 ? "They" : "It"} won't be shown again.`;
  return ask({
    title,
    kind: "wide",
    content: [
      element("p", {}, reminder),
      ...warnings.map((text) => element("p", { class: "note warn" }, sentence(`warning: ${text}`))),
      ...(s3 === null ? [] : s3Settings(s3)),
      ...(token === null ? [] : [element("h3", {}, "For this page, HTTP and quintet-fs"), values({ Token: token })]),
    ],
    buttons: [{ name: "done", text: "Done", kind: "main" }],
    canCancel: false,
    canEscape: false,
  });
}

function s3Settings({ endpoint, region, access_key: accessKey, key, addressing_style: style }) {
  const variables = {
    AWS_ENDPOINT_URL: endpoint,
    AWS_DEFAULT_REGION: region,
    AWS_ACCESS_KEY_ID: accessKey,
    AWS_SECRET_ACCESS_KEY: key,
  };
  const script = Object.entries(variables)
    .filter(([, value]) => value !== null)
    .map(([name, value]) => `export ${name}=${shellWord(value)}\n`);
  const hint =
    endpoint === null
      ? "This server has no S3 port, so the key only signs share links until you configure one."
      : `Use ${style}-style addressing. Behind a proxy or a container's port mapping, use the published address.`;
  return [
    element("h3", {}, "For S3 clients"),
    values({ Endpoint: endpoint, Region: region, "Access key": accessKey, "Secret key": key }),
    element("p", { class: "hint" }, hint),
    copyButton(() => script.join(""), { caption: "Copy as environment variables" }),
  ];
}

function values(byLabel) {
  const row = ([label, value]) => [
    element("dt", {}, label),
    element(
      "dd",
      {},
      element("code", {}, value),
      copyButton(() => value, { label: `Copy the ${label.toLowerCase()}` }),
    ),
  ];
  const given = Object.entries(byLabel).filter(([, value]) => value !== null);
  return element("dl", { class: "secrets" }, given.map(row));
}

/** Quote a text for a POSIX shell, if it needs that. */
function shellWord(text) {
  return /^[\w@%+:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

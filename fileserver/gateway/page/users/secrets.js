/** Shows how S3 clients connect, and new secrets. These exist only in the dialog, and are gone when it closes. */

import { saveBlob } from "../files/downloads.js";
import { copyButton } from "../parts/clipboard.js";
import { ask } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { sentence } from "../parts/format.js";
import { labelledButton } from "../parts/icons.js";
import { CA_FILE, awsScript, rcloneScript, shellWord } from "./scripts.js";

/**
 * @typedef {object} S3Access
 * @property {string|null} endpoint null if the server has no S3 port
 * @property {string} region
 * @property {string|null} ca the certificate that clients have to trust, as PEM
 * @property {number} servers how many servers the cluster has
 * @property {string} [bucket]
 * @property {string} [accessKey]
 * @property {string} [key]
 */

/** Show a user's new `token`, the `S3Access` with a new key as `s3`, or both. `http` is where the token works. */
export function showSecrets(title, { token = null, http = null, s3 = null, warnings = [] }) {
  const secrets = [s3 && "the secret key", token && "the token"].filter(Boolean);
  const reminder = `Copy ${secrets.join(" and ")} now. ${secrets.length > 1 ? "They" : "It"} won't be shown again.`;
  return ask({
    title,
    kind: "wide",
    content: [
      element("p", {}, reminder),
      ...warnings.map((text) => element("p", { class: "note warn" }, sentence(`warning: ${text}`))),
      ...(s3 === null ? [] : [element("h3", {}, "For S3 clients"), ...clientSettings(s3), ...scripts(s3)]),
      ...(token === null ? [] : tokenSettings(token, http)),
    ],
    buttons: [{ name: "done", text: "Done", kind: "main" }],
    canCancel: false,
    canEscape: false,
  });
}

function tokenSettings(token, http) {
  return [
    element("h3", {}, "For locks, HTTP, quintet-fs and this page"),
    values({ "HTTP URL": http?.url, User: http?.user, Token: token }),
  ];
}

/** Return the elements that show an `S3Access`. */
export function clientSettings({ endpoint, region, servers, bucket, accessKey, key, ca }) {
  const hint =
    endpoint === null
      ? "This server has no S3 port, so keys only sign share links until you configure one."
      : "Use path-style addressing. Behind a proxy or a container's port mapping, use the published address.";
  return [
    values({ Endpoint: endpoint, Region: region, Bucket: bucket, "Access key": accessKey, "Secret key": key }),
    element("p", { class: "hint" }, hint),
    endpoint !== null && servers > 1 && element("p", { class: "note warn" }, describeSingleEndpoint(servers)),
    ca &&
      element(
        "p",
        { class: "note" },
        element("span", {}, "This cluster has its own CA. Clients have to trust its certificate."),
        labelledButton("download", "Download the CA certificate", () => saveBlob(ca, CA_FILE), { type: "button" }),
      ),
  ].filter(Boolean);
}

function describeSingleEndpoint(servers) {
  return (
    `This endpoint is one server of ${servers}. If that server fails, so does the application. ` +
    "To prevent that, use the address of a load balancer in front of all servers."
  );
}

function scripts(s3) {
  if (s3.endpoint === null) return [];
  const bucket = s3.bucket ? shellWord(s3.bucket) : "";
  const part = (title, caption, script, trial) =>
    element(
      "div",
      { class: "script" },
      element(
        "details",
        {},
        element("summary", {}, title),
        element("pre", {}, script),
        element("p", { class: "hint" }, "Then try ", element("code", {}, trial)),
      ),
      copyButton(() => script, { caption }),
    );
  return [
    element("h3", {}, "To paste into a shell"),
    part("aws CLI, boto3 and other SDKs", "Copy as environment variables", awsScript(s3), `aws s3 ls s3://${bucket}`),
    part("rclone", "Copy for rclone", rcloneScript(s3), `rclone lsf quintet:${bucket}`),
    element("p", { class: "hint" }, "Both can be pasted into the same shell, in any order."),
  ];
}

function values(byLabel) {
  const row = ([label, value]) => [
    element("dt", {}, label),
    element(
      "dd",
      {},
      element("code", {}, value),
      copyButton(() => value, { label: `Copy the ${label.replace(/^[A-Z](?=[a-z])/, (initial) => initial.toLowerCase())}` }),
    ),
  ];
  const given = Object.entries(byLabel).filter(([, value]) => value);
  return element("dl", { class: "secrets" }, given.map(row));
}

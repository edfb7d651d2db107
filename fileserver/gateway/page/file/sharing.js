/** Makes a link to a file that works without signing in. */

import { copyButton, copyText } from "../parts/clipboard.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { exactTime } from "../parts/format.js";
import { s3Url } from "./details.js";
import { publicUrl } from "./public_url.js";

const DAY_SECONDS = 86400;
const DURATIONS = { "10 minutes": 600, "1 hour": 3600, "1 day": DAY_SECONDS, "7 days": 7 * DAY_SECONDS };

/** Ask how long the link shall work, and show it. */
export async function share(page, path) {
  const { files, settings, cluster, rights } = page;
  const permanentUrl = await publicUrl(page, path).catch(() => null); // A signed link works in any case.
  const hint = rights.isSignedOut
    ? "You aren't signed in, so the link works only while the file is public."
    : "If you are signed in, the link is signed with your S3 key, which is created on first use.";
  const duration = element(
    "select",
    { id: "link-duration", autofocus: true },
    Object.entries(DURATIONS).map(([text, value]) => element("option", { value }, text)),
  );
  duration.value = DAY_SECONDS;
  const endpoint = element("input", {
    type: "url",
    id: "link-endpoint",
    value: settings.linkEndpoint,
    placeholder: s3Url(cluster),
    spellcheck: "false",
  });
  const pressed = await ask({
    title: "Share this file",
    content: [
      ...(permanentUrl === null ? [] : offerPublicUrl(permanentUrl)),
      element("p", {}, "Anybody with the link can read the file without signing in, also after it has changed."),
      element("p", { class: "hint" }, hint),
      element("label", { for: duration.id }, "The link works for"),
      duration,
      element("label", { for: endpoint.id }, "Public S3 address, if there is a proxy"),
      endpoint,
    ],
    buttons: [{ name: "create", text: "Create link", kind: "main" }],
  });
  if (pressed === null) return;
  await attempt(async () => {
    const seconds = Number(duration.value);
    const url = await files.share(path, seconds, endpoint.value || null);
    settings.linkEndpoint = endpoint.value;
    await showLink(url, Date.now() + seconds * 1000);
  });
}

function offerPublicUrl(url) {
  const field = element("input", { id: "public-url", value: url, readonly: true });
  return [
    element("label", { for: field.id }, "Public URL"),
    element("div", { class: "together" }, field, copyButton(() => url, { label: "Copy the public URL" })),
    element("p", { class: "hint" }, "This URL works for as long as the file is public."),
    element("h3", {}, "Or create a link that expires"),
  ];
}

async function showLink(url, expiresAtMs) {
  const field = element("input", { id: "link", value: url, readonly: true, autofocus: true });
  const pressed = await ask({
    title: "Your link",
    content: [
      element("label", { for: field.id }, "Link"),
      field,
      element("p", { class: "hint" }, `It works until ${exactTime(expiresAtMs)}, unless your S3 key is replaced.`),
    ],
    buttons: [
      { name: "close", text: "Close" },
      { name: "copy", text: "Copy", kind: "main" },
    ],
    run: (name) => (name === "copy" ? copyText(url) : null),
    canCancel: false,
  });
  if (pressed === "copy") notify("The link is on the clipboard.");
}

/** Saves files on the user's computer, and folders as zip files. */

import { ask, attempt } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { count } from "../parts/format.js";
import { baseName } from "./paths.js";
import { fileTarget, zipTarget } from "./requests.js";

/** Browsers drop downloads that follow each other more quickly. */
const PAUSE_MS = 250;
const UNASKED_MAX = 10;
const KEEP_BLOB_MS = 60_000;

/** Save each of these entries; with `isExact`, the versions that they name instead of the present ones. */
export async function download({ servers }, entries, { isExact = false } = {}) {
  if (entries.length > UNASKED_MAX && !(await confirmMany(entries.length))) return;
  await attempt(async () => {
    for (const { path, isFolder, version } of entries) {
      const name = baseName(path).replace(/\/$/, "");
      if (isFolder) await save(servers, zipTarget(path), `${name || "files"}.zip`);
      else await save(servers, fileTarget(path, { download: true, version: isExact ? version : null }), name);
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
  });
}

async function save(servers, target, name) {
  const url = servers.urlWithShare(target);
  // Browsers only save links to the page's own server.
  if (url.origin === location.origin) element("a", { href: url, download: name }).click();
  else saveBlob((await servers.request(target, { as: "blob" })).body, name);
}

/** Save content that the page already has. */
export function saveBlob(content, name) {
  // The URL has the page's origin, so it gets a type that browsers only save, and never show.
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  setTimeout(() => URL.revokeObjectURL(href), KEEP_BLOB_MS);
  element("a", { href, download: name }).click();
}

function confirmMany(number) {
  return ask({
    title: `Start ${count(number)} downloads?`,
    content: [element("p", {}, "Each is saved separately. To get one zip file, download a whole folder.")],
    buttons: [{ name: "download", text: "Download", kind: "main" }],
  });
}

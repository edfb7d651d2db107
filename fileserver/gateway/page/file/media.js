/** Shows PDFs, audio and video. The browser fetches the ranges that it needs, so files of any size can be shown. */

import { fileTarget } from "../files/requests.js";
import { element } from "../parts/elements.js";
import { PDF } from "./kinds.js";

/**
 * Create the view of a file.
 *
 * @param {string} type what `mediaType` has returned
 * @param {() => void} onerror called if the browser can't play the file
 */
export function mediaView(servers, path, version, type, onerror) {
  // The version keeps the browser from joining ranges of different contents.
  const url = servers.urlWithShare(fileTarget(path, { version, preview: type === PDF ? "pdf" : null }));
  const isOwn = url.origin === location.origin;
  if (type === PDF) {
    if (isOwn) return element("iframe", { class: "document", src: url, title: "Preview" });
    const link = element("a", { href: servers.url(location.hash) }, "Open the page of that server");
    return element("p", { class: "note" }, "The page has moved to another server, whose PDFs it can't embed. ", link);
  }
  const crossorigin = isOwn ? null : "use-credentials"; // Only then does the request say which page it comes from.
  const properties = { crossorigin, src: url, controls: true, preload: "metadata", "aria-label": "Preview" };
  const player = element(type.split("/")[0], properties);
  player.addEventListener("error", onerror);
  return element("figure", {}, player);
}

/** Stop the players in an element, which would otherwise go on loading after their removal. */
export function stopPlayers(container) {
  for (const player of container.querySelectorAll("audio, video")) {
    player.removeAttribute("src");
    player.load();
  }
}

/** The table of servers. */

import { element, fill } from "../parts/elements.js";
import { count, milliseconds, plural, roughly, size } from "../parts/format.js";
import { isUp } from "../health.js";

/** What each column shows of a server that answers. `last` is the highest commit index. */
const COLUMNS = {
  Behind: ({ applied_index: applied }, last) => (applied >= last ? "Up to date" : plural(last - applied, "change")),
  "Disk write": (status) => milliseconds(status.save_us / 1000),
  "Disk free": (status) => space(status.disk, status.disk_full),
  "Memory free": (status) => space(status.memory, status.memory_full),
};

export class ServerTable {
  #rows = element("tbody", {});
  element = element(
    "table",
    { class: "servers" },
    element("caption", {}, "Servers"),
    element(
      "thead",
      {},
      element(
        "tr",
        {},
        ["Server", "State", ...Object.keys(COLUMNS)].map((text) => element("th", { scope: "col" }, text)),
      ),
    ),
    this.#rows,
  );

  /** Show the servers. `current` is the id of the one that the page talks to. */
  show(servers, leader, current) {
    const last = Math.max(0, ...servers.map(({ status }) => status?.commit_index ?? 0));
    fill(
      this.#rows,
      servers.map((server) => row(server, leader, current, last)),
    );
  }
}

function row(server, leader, current, last) {
  const { id, http, status } = server;
  const state = !status
    ? ["down", "Down", server.why ?? "doesn't answer"]
    : status.failure
      ? ["down", "Can't serve", status.failure]
      : id === leader
        ? ["leader", "Leads", ""]
        : ["up", "Follows", server.voter ? "" : "without a vote"];
  const cell = (title, ...content) => element("td", { "data-title": title }, ...content);
  return element(
    "tr",
    { class: state[0] },
    element("th", { scope: "row" }, `Server ${id}`, element("small", {}, id === current ? `${http}, this page` : http)),
    cell("State", element("span", { class: "state" }, state[1]), state[2] && element("small", {}, state[2])),
    Object.entries(COLUMNS).map(([title, show]) => cell(title, status ? show(status, last) : "–")),
  );
}

/** Say how much is free, and stress it if that isn't much. */
function space(resource, isFull) {
  if (isFull) return element("strong", { class: "short" }, "Full");
  if (!resource?.free_bytes) return "–";
  const { free_bytes: free, size_bytes: whole = 0, reserve_bytes: reserve = 0 } = resource;
  const isShort = free < whole / 10 || free < 2 * reserve;
  return isShort ? element("strong", { class: "short" }, size(free)) : size(free);
}

/** Describe what is stored. */
export function contents({ files, bytes, version }) {
  return `${plural(files, "file")} · ${size(bytes)} · ${count(version)} changes so far`;
}

/** Say how old the last backup is, by the cluster's date, if there is one. */
export function lastBackup({ last_backup: made, date }) {
  if (!made) return "";
  return `Last backup ${roughly(Math.max(0, Date.parse(date) - Date.parse(made)) / 1000)} ago`;
}

/** Say how far each standby is behind. */
export function standbyLags({ standbys }) {
  const describe = ({ address, behind_seconds: lag }) =>
    `Standby ${address}: ${lag === null ? "first copy incomplete" : `${roughly(lag)} behind`}`;
  return standbys.map(describe).join(" · ");
}

/** Describe what else takes space. */
export function overhead({ space: used }) {
  const uploads = `unfinished uploads ${size(used.upload_bytes)}`;
  const kept = used.kept_versions ? ` · ${plural(used.kept_versions, "kept version")} ${size(used.kept_bytes)}` : "";
  return `History ${size(used.history_bytes)}${kept} · ${uploads} · log ${size(used.log_bytes)}`;
}

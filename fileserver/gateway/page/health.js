/** What the state of the servers means for users, in words. */

import { plural } from "./parts/format.js";

const UNREACHABLE = {
  level: "bad",
  title: "The cluster can't be reached",
  detail: "No server answers, or too few are up. The page reconnects when they are back.",
  leader: null,
  isOutage: true,
};

/** Return whether a server can serve requests. */
export function isUp({ status }) {
  return status !== null && !status.failure;
}

/** Return what `judge` says about the cluster, unless the page has lost contact with it; null until either is known. */
export function currentHealth({ cluster, servers }) {
  if (servers.state === "unreachable") return UNREACHABLE;
  return cluster.state && judge(cluster.state);
}

/** Return whether files can't even be read, so that whatever the page shows may be outdated. */
export function isOutage(page) {
  return Boolean(currentHealth(page)?.isOutage);
}

/** Return each problem that the servers report once, the critical ones first. */
export function problemsOf(servers) {
  const reported = servers.flatMap(({ status }) => status?.problems ?? []);
  const problems = [...new Map(reported.map((each) => [each.message, each])).values()];
  return problems.sort((one, other) => (other.severity === "critical") - (one.severity === "critical"));
}

/**
 * Judge the cluster: `{level, title, detail, leader, isOutage, isReported}`. The level is `good`, `warn` or `bad`.
 * With `isReported`, only `problemsOf` says what is wrong.
 */
function judge({ servers: all }) {
  const servers = all.filter(({ voter }) => voter); // The others only keep copies.
  const up = servers.filter(isUp);
  const down = servers.filter((server) => !isUp(server));
  const majority = Math.floor(servers.length / 2) + 1;
  const spare = up.length - majority;
  const leader = electedBy(servers);
  const answer = (level, title, detail) => ({ level, title, detail, leader });
  const outage = (title, detail) => ({ ...answer("bad", title, detail), isOutage: true });
  if (spare < 0) {
    return outage(
      "Too many servers are down",
      `${names(down)} can't serve. Nothing can be read or changed until ${majority} of ${servers.length} servers are up.`,
    );
  }
  if (leader === null) return outage("No server leads", "Requests wait until the servers have elected a leader.");
  if (up.some(({ status }) => status.read_only)) {
    return answer(
      "bad",
      "Files can't be changed",
      "Disks are full. Reading still works. Free some space on the servers.",
    );
  }
  const short = up.filter(({ status }) => status.memory_full);
  if (short.length > 0) {
    return answer(
      "bad",
      "No room for more",
      `The memory of ${names(short)} is nearly full. The problems below say what takes it.`,
    );
  }
  const further =
    spare === 0 ? "If another one fails, the files can't be used." : `${plural(spare, "more server")} can fail.`;
  if (down.length === 1 && down[0].status?.problems?.some(({ kind }) => kind === "disk_hung"))
    return answer("warn", `The disk of server ${down[0].id} hangs`, `All files are available. ${further}`);
  if (down.length > 0) {
    const verb = down.length === 1 ? "is" : "are";
    return answer("warn", `${names(down)} ${verb} down`, `All files are available. ${further}`);
  }
  const full = up.filter(({ status }) => status.disk_full);
  if (full.length > 0)
    return answer("warn", `The disk of ${names(full)} is full`, "The others go on. Free some space there.");
  const most =
    spare === 0
      ? "This cluster has no server to spare."
      : `${spare} of ${servers.length} servers can fail without harm.`;
  if (problemsOf(all).length > 0) {
    const detail = `A server reports a problem, which admins see in the overview. ${most}`;
    return { ...answer("warn", "Something needs attention", detail), isReported: true };
  }
  return answer("good", "All is well", most);
}

/** Return the id of the leader that most servers see, or null. */
function electedBy(servers) {
  const votes = new Map();
  for (const { status } of servers) {
    if (status?.leader) votes.set(status.leader, (votes.get(status.leader) ?? 0) + 1);
  }
  const [first] = [...votes].sort((one, other) => other[1] - one[1]);
  return first && first[1] > servers.length / 2 ? first[0] : null;
}

/** "Server 1", "Servers 1 and 4". */
function names(servers) {
  const ids = servers.map(({ id }) => id);
  if (ids.length === 1) return `Server ${ids[0]}`;
  return `Servers ${ids.slice(0, -1).join(", ")} and ${ids.at(-1)}`;
}

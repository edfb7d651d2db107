/** Finds out whether versioning or the safety net keeps what an action removes, and describes the net. */

import { commonPrefix } from "../files/paths.js";
import { netKeeps } from "../files/questions.js";
import { exactTime, plural, size } from "../parts/format.js";
import { ruleFor } from "./requests.js";

/** As in `net.py`: the net skips the overwrites of a file that expires this soon. */
const SHORT_TTL_MS = 3_600_000;

/**
 * @typedef {object} Safety
 * @property {Entry[]} final the files whose content may be gone for good
 * @property {number} netDays how long the safety net keeps content; 0 if it gets none of these files
 */

/** Return the `Safety` of deleting, reverting or moving over some files: `{path, size}`. */
export async function safetyOfRemoving({ kept }, files, isSkipped = () => false) {
  if (files.length === 0) return { final: [], netDays: 0 };
  const { rules } = await kept.rules(commonPrefix(files.map(({ path }) => path)));
  const unkept = files.filter(({ path }) => ruleFor(path, rules)?.state !== "keeping");
  const covered = unkept.filter((file) => !ruleFor(file.path, rules)?.left_out && !isSkipped(file));
  const { days, held } = await kept.roomInNet(covered);
  return { final: unkept.filter((file) => !held.has(file)), netDays: held.size > 0 ? days : 0 };
}

/** Return the `Safety` of writing to some files, which keep their expiry: `{path, size, expiresAtMs}`. */
export function safetyOfOverwriting(page, files) {
  return safetyOfRemoving(page, files, ({ expiresAtMs }) => expiresAtMs && expiresAtMs - Date.now() <= SHORT_TTL_MS);
}

/** Return whether the cluster records the changes of a file or folder. */
export async function isRecorded(page, path) {
  return page.history.keepsHistory || (await safetyOfRemoving(page, [{ path, size: 0 }])).final.length === 0;
}

/** Return the safety net's status as of the last answer; null if it is off or paused, or the cluster has none. */
export function activeNet({ state }) {
  const net = state?.servers.find(({ id }) => id === state.id)?.status?.safety_net;
  return net?.since ? net : null;
}

/** Say what the safety net holds, and how far back it reaches. */
export function describeNet({ days, versions, bytes, since, complete_since: completeSince }) {
  const held = `In the whole cluster, it holds ${plural(versions, "version")} with ${size(bytes)}`;
  const limit = completeSince === since ? "" : `, but in some folders only to ${exactTime(Date.parse(completeSince))}`;
  return `${netKeeps("replaced and deleted files", days)} ${held}. It reaches back to ${exactTime(Date.parse(since))}${limit}.`;
}

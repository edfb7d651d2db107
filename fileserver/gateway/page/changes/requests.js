/** Lists changes. The server selects them as it does for an undo, by the cluster's clock. */

/**
 * @typedef {object} Change
 * @property {number} version
 * @property {"write"|"append"|"delete"|"expire"} what
 * @property {string} path
 * @property {string|null} client
 * @property {string|null} date by the cluster's clock. If it is unknown, `atMs` is an estimate.
 * @property {boolean} [isLive] whether it came from a watch, which doesn't mark renames
 * @property {number} atMs
 * @property {{from: string|null, to: string|null}|null} rename for both of its halves. An unknown path is null.
 */

const LISTED_AT_ONCE = 5000;
/** How many renames of one file are followed. */
const RENAMES_MAX = 16;

/** Return the `Change` for an entry of the log or a watch. */
export function changeOf({ age = 0, renamed_from: from, renamed_to: to, ...change }) {
  let rename = null;
  if (from !== undefined) rename = { from, to: change.path };
  if (to !== undefined) rename = { from: change.path, to };
  return { ...change, rename, atMs: Date.parse(change.date) || Date.now() - age * 1000 };
}

/** Return whether a change has deleted a file, and not just moved it. */
export function isDeletion({ what, rename }) {
  return what === "delete" && rename === null;
}

/**
 * List the changes that an undo of a period would take back, from the version `from` on.
 *
 * @returns the `changes`, newest first; `knownSince`, if earlier ones may be missing; and `isCut`, if there are more
 *   than `max`, so that the newest are missing
 */
export async function listChanges({ servers }, period, { from = 1, max = Infinity, signal = null } = {}) {
  const changes = [];
  let knownSince = null;
  let next = from;
  while (next && changes.length < max) {
    const parameters = { ...period, from: next, limit: Math.min(LISTED_AT_ONCE, max - changes.length) };
    const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value !== null));
    const { body } = await servers.request(`log?${String(query).replaceAll("+", "%20")}`, { as: "json", signal });
    changes.push(...body.changes.map(changeOf));
    if (body.known_since) knownSince = { version: body.known_since.version, atMs: Date.parse(body.known_since.date) || null };
    next = body.next;
  }
  return { changes: changes.reverse(), knownSince, isCut: Boolean(next) };
}

/** Return where renames have taken a version of a file, as `{to, client}`; null if it wasn't renamed. */
export async function findRename(page, path, version) {
  let [found, period] = [null, { prefix: path, since: version }];
  for (let count = 0; count < RENAMES_MAX && period.prefix !== null; count += 1) {
    const { changes } = await listChanges(page, period, { from: period.since + 1 });
    const removal = changes.findLast(({ what }) => what === "delete" || what === "expire");
    if (!removal) break;
    if (!removal.rename) return null;
    found = { to: removal.rename.to, client: removal.client };
    period = { prefix: found.to, since: removal.version };
  }
  return found;
}

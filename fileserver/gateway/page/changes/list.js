/** The changes that pass a filter, as the server selects them. An undo takes back exactly these. */

import { shownPath } from "../files/paths.js";
import { count, exactTime, plural } from "../parts/format.js";
import { listChanges } from "./requests.js";

/** One undo over HTTP can take back this many. */
const LISTED_MAX = 50_000;

export class ChangeList {
  /** Newest first. */
  changes = [];
  /** Null until the list has been loaded. */
  period = null;
  #knownSince = null;
  #isCut = false;
  #page;
  #periods;

  /** The first of the `periods` that has any changes is listed. */
  constructor(page, periods) {
    this.#page = page;
    this.#periods = periods;
  }

  /** Load the changes, or those that have been made since the last call. */
  async update(signal) {
    if (this.changes.length === 0) return this.#find(signal);
    if (this.#isCut) return;
    const options = { from: this.changes[0].version + 1, max: LISTED_MAX - this.changes.length || 1, signal };
    const news = await listChanges(this.#page, this.period, options);
    this.changes = [...news.changes, ...this.changes];
    this.#knownSince = news.knownSince ?? this.#knownSince;
    this.#isCut = news.isCut;
  }

  async #find(signal) {
    const [lists, errors] = [[], []];
    for (const period of this.#periods) {
      try {
        lists.push({ period, ...(await listChanges(this.#page, period, { max: LISTED_MAX, signal })) });
      } catch (error) {
        if (error.status !== 403) throw error;
        errors.push(error);
      }
      if (lists.at(-1)?.changes.length > 0) break;
    }
    if (lists.length === 0) throw errors[0];
    const found = lists.find(({ changes }) => changes.length > 0) ?? lists[0];
    [this.period, this.changes, this.#knownSince, this.#isCut] = [found.period, found.changes, found.knownSince, found.isCut];
  }

  /** Say which changes are missing from the list; empty if none are. */
  describeGaps() {
    const since = this.#knownSince;
    const gaps = [
      since &&
        `It is complete only from version ${since.version}${since.atMs ? ` (${exactTime(since.atMs)})` : ""} on, ` +
          "because neither versioning nor the history has kept all earlier changes.",
      this.#isCut && `It has only the oldest ${count(this.changes.length)} changes. Narrow the filter to see the others.`,
    ].filter(Boolean);
    return gaps.length > 0 ? ["This list is incomplete.", ...gaps].join(" ") : "";
  }

  /** Return the `Period` of the listed changes, in versions, so that no clock and no later change affects it. */
  listedPeriod() {
    return { ...this.period, since: this.changes.at(-1).version, until: this.changes[0].version };
  }

  /** Say which changes an undo takes back. */
  describe() {
    const { prefix, by } = this.period;
    const where = prefix === "" ? "to all files" : `${prefix.endsWith("/") ? "in" : "to"} ${shownPath(prefix)}`;
    const [from, until] = [this.changes.at(-1), this.changes[0]].map(({ atMs }) => exactTime(atMs));
    const number = plural(withWholeRenames(this.changes).length, "listed change");
    return `The ${number} by ${by ?? "everybody"} ${where}, from ${from} until ${until}. ${this.describeGaps()}`.trim();
  }
}

/** Leave out the deletion of each rename whose write is among the changes. */
export function withWholeRenames(changes) {
  const keyOf = ({ date, rename }) => JSON.stringify([date, rename.from, rename.to]);
  const written = new Set(changes.filter(({ what, rename }) => rename && what !== "delete").map(keyOf));
  return changes.filter((change) => !(change.rename && change.what === "delete" && written.has(keyOf(change))));
}

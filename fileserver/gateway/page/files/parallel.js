/** Works on many files, several at a time. */

import { notify } from "../parts/dialogs.js";
import { count } from "../parts/format.js";
import { Conflict } from "./requests.js";

const AT_ONCE = 8;
const TELL_EVERY_MS = 1000;

/**
 * Do something with all entries, and show how far it is. Stop at the first error, and report it.
 *
 * Return which are `done`, and which are `left` because of a conflict.
 */
export async function forEach(entries, did, work) {
  const waiting = entries.toReversed();
  const [done, left] = [[], []];
  let failure = null;
  let toldAtMs = performance.now();
  const worker = async () => {
    while (waiting.length > 0 && failure === null) {
      const entry = waiting.pop();
      try {
        await work(entry);
        done.push(entry);
      } catch (error) {
        if (error instanceof Conflict || error.status === 409) left.push(entry);
        else failure = error;
      }
      if (performance.now() - toldAtMs < TELL_EVERY_MS) continue;
      toldAtMs = performance.now();
      notify(`${did} ${count(done.length)} of ${count(entries.length)}…`);
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, worker));
  if (failure !== null) notify(failure.message, { isProblem: true });
  return { done, left };
}

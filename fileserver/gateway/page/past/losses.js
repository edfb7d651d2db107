/** Asks before an undo or a revert removes something for good. The server decides when that is the case. */

import { ask } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { WouldLose } from "./requests.js";

/** Return whether the user accepts a loss. `verb` names the action. */
export async function confirmLoss(loss, verb) {
  const hint = loss.isSaferOnCommandLine
    ? "Versioning is off, so an interruption could lose the files that aren't back yet. On the command line, quintet-fs undo saves a copy first."
    : "Versioning is off, and it doesn't fit into the history. Download it first, or turn versioning on.";
  const pressed = await ask({
    title: "This can't be undone",
    content: [element("p", {}, loss.message), element("p", { class: "hint" }, hint)],
    buttons: [{ name: "lose", text: `${verb} anyway`, kind: "danger" }],
  });
  return pressed !== null;
}

/** Return the result of `revert(allowsLoss)`, or undefined if that would lose something and the user declines. */
export async function askingBeforeLoss(revert) {
  try {
    return await revert(false);
  } catch (error) {
    if (!(error instanceof WouldLose)) throw error;
    return (await confirmLoss(error, "Revert")) ? revert(true) : undefined;
  }
}

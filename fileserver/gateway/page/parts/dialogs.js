/** Questions that need an answer, and short notices that don't. */

import { element, fill } from "./elements.js";
import { icon } from "./icons.js";

const NOTICE_MS = 6000;
const NOTICE_WITH_ACTION_MS = 15000;
let dialogs = 0;

/**
 * Ask something in a dialog, and return the name of the button that was pressed, or null.
 *
 * @param {object} options
 * @param {string} options.title
 * @param {(Node|string)[]} options.content
 * @param {{name: string, text: string, kind?: string}[]} options.buttons the last one is for Enter
 * @param {(name: string) => string|null} options.check returns why the answer isn't valid yet, or null
 * @param {(name: string) => Promise} options.run acts on a valid answer. If it throws or returns false, the dialog stays
 *   open with what the user has entered.
 * @param {boolean} options.canCancel whether there is another button to do nothing
 * @param {boolean} options.canEscape whether the key Escape closes the dialog
 * @param {string} options.kind "wide" for more room
 */
export function ask({ title, content, buttons, check = () => null, run = null, ...options }) {
  const { canCancel = true, canEscape = true, kind = null } = options;
  const problem = element("p", { class: "problem", role: "alert" });
  const heading = element("h2", { id: `dialog-title-${(dialogs += 1)}` }, title);
  const form = element(
    "form",
    { method: "dialog" },
    heading,
    ...content,
    problem,
    element(
      "div",
      { class: "buttons" },
      canCancel && element("button", { type: "button", onclick: () => dialog.close() }, "Cancel"),
      buttons.map(({ name, text, kind = "" }) => element("button", { value: name, class: kind }, text)),
    ),
  );
  const dialog = element("dialog", { "aria-labelledby": heading.id, class: kind, closedby: !canEscape && "none" }, form);
  let running = null;
  let isEdited = false;
  const runAndClose = async (name) => {
    isEdited = false;
    try {
      if ((await run(name)) === false) return;
      dialog.returnValue = name;
      dialog.close();
    } catch (error) {
      if (dialog.open) fill(problem, error.message);
      else notify(error.message, { isProblem: true });
    }
  };
  form.addEventListener("input", () => (isEdited = true));
  form.addEventListener("submit", (event) => {
    // A correction follows the answer that is still being tried, whereas a double click counts once.
    if (isEdited) running?.then(() => dialog.open && form.requestSubmit(event.submitter));
    const why = check(event.submitter.value);
    fill(problem, why);
    if (why !== null || run !== null) event.preventDefault();
    if (why === null && run !== null) running ??= runAndClose(event.submitter.value).finally(() => (running = null));
  });
  // Enter in a text field presses the first submit button, which needn't be the main one.
  form.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || event.target.tagName !== "INPUT") return;
    event.preventDefault();
    form.requestSubmit([...form.querySelectorAll("button[value]")].at(-1));
  });
  if (!canEscape) dialog.addEventListener("cancel", (event) => event.preventDefault()); // Safari ignores `closedby`.
  document.body.append(dialog);
  dialog.showModal();
  selectText(dialog.querySelector("input[autofocus]"));
  return new Promise((resolve) => {
    dialog.addEventListener("close", async () => {
      dialog.remove();
      await running; // Closing the dialog can't take back a request, so the caller learns its outcome.
      resolve(dialog.returnValue || null);
    });
  });
}

/** Return whether the user wants something that is hard to undo. Cancel gets the focus. Texts become paragraphs. */
export async function confirmDanger(title, action, parts) {
  const content = parts.filter(Boolean).map((part) => (part instanceof Node ? part : element("p", {}, part)));
  return (await ask({ title, content, buttons: [{ name: "confirm", text: action, kind: "danger" }] })) !== null;
}

/** Select a focused field's text, or the part that it names. WebKit would undo this in a `focus` handler. */
function selectText(field) {
  if (field === null) return;
  const { selectFrom, selectTo } = field.dataset;
  if (selectFrom === undefined) field.select();
  else field.setSelectionRange(Number(selectFrom), Number(selectTo));
}

/**
 * Show a notice for some seconds, or until the next one, with a button for each `action`: `{text, run}`, or a list.
 *
 * A problem stays until the user closes it, or until there is another notice with the same `subject`.
 */
export function notify(text, { action = null, isProblem = false, subject = null } = {}) {
  const actions = [action].flat().filter(Boolean);
  const close = () => notice.remove();
  const buttonFor = ({ text: caption, run }) => {
    const onclick = () => {
      close();
      run();
    };
    return element("button", { onclick }, caption);
  };
  const notice = element(
    "div",
    { class: `notice ${isProblem ? "bad" : actions.length > 0 ? "" : "passing"}`, role: isProblem ? "alert" : "status" },
    isProblem && icon("alert"),
    element("span", {}, text),
    actions.map(buttonFor),
    element("button", { class: "plain", "aria-label": "Close", onclick: close }, icon("close")),
  );
  dismissNotices();
  if (subject !== null) {
    for (const other of document.querySelectorAll("#notices .notice")) if (other.dataset.subject === subject) other.remove();
    notice.dataset.subject = subject;
  }
  document.getElementById("notices").append(notice);
  if (!isProblem) setTimeout(close, actions.length > 0 ? NOTICE_WITH_ACTION_MS : NOTICE_MS);
}

/** Show or remove the notice that a change is still unanswered. */
export function showWaiting(isWaiting) {
  const shown = document.getElementById("waiting");
  if (!isWaiting) return shown?.remove();
  const notice = element("div", { id: "waiting", class: "notice", role: "status" }, element("span", {}, "Waiting for the servers…"));
  if (shown === null) document.getElementById("notices").append(notice);
}

/** Remove notices that only say what was done: something else is being done now. */
export function dismissNotices() {
  for (const notice of document.querySelectorAll("#notices .passing")) notice.remove();
}

/** Remove all notices, including problems and those with an action. */
export function clearNotices() {
  document.getElementById("notices").replaceChildren();
}

/** Run something for the user, and say why if it fails. If it `canRepeat`, the user can do so after an outage. */
export async function attempt(run, { canRepeat = false } = {}) {
  try {
    return await run();
  } catch (error) {
    const again = canRepeat && error.isTemporary && { text: "Try again", run: () => attempt(run, { canRepeat }) };
    if (error.name !== "AbortError") notify(error.message, { isProblem: true, action: again });
    return undefined;
  }
}

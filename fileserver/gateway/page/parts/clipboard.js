/** Copies text to the clipboard, also on pages without HTTPS. */

import { element, setText } from "./elements.js";
import { icon } from "./icons.js";

const CONFIRM_MS = 2000;

/** Copy text in response to a click or a key. @throws {Error} the browser refuses */
export async function copyText(text) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // Browsers offer `navigator.clipboard` only over HTTPS and on localhost.
    if (!copyBySelecting(text)) throw new Error("The browser doesn't allow copying. Select the text and copy it.");
  }
}

function copyBySelecting(text) {
  const focused = document.activeElement;
  const field = element("textarea", { class: "unseen", readonly: true }, text);
  // While a dialog is open, nothing outside of it can be selected.
  ([...document.querySelectorAll("dialog[open]")].at(-1) ?? document.body).append(field);
  field.select();
  const isCopied = document.execCommand("copy");
  field.remove();
  focused.focus();
  return isCopied;
}

/** Create a button that copies what `textOf` returns. `label` replaces the caption for screen readers. */
export function copyButton(textOf, { caption = "Copy", label = null } = {}) {
  const status = element("span", { "aria-live": "polite" }, caption);
  let timer = null;
  const show = (text) => {
    setText(status, text);
    // For speech input, the name has to contain the visible text.
    if (label !== null) button.setAttribute("aria-label", text === caption ? label : `${label}: ${text}`);
  };
  const onclick = async () => {
    const outcome = await copyText(textOf()).then(
      () => "Copied",
      () => "Can't copy",
    );
    show(outcome);
    clearTimeout(timer);
    timer = setTimeout(() => show(caption), CONFIRM_MS);
  };
  const button = element("button", { type: "button", "aria-label": label, onclick }, icon("copy"), status);
  return button;
}

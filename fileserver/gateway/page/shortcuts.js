/** The keys that work everywhere. Views handle their own. */

import { ask } from "./parts/dialogs.js";
import { element } from "./parts/elements.js";
import { keyName } from "./parts/keys.js";

const KEYS = [
  ["/", "Search the files"],
  ["↑ ↓ Home End", "Move in a list"],
  ["Enter", "Open"],
  ["Backspace", "Go to the folder above"],
  ["Space", "Select a file or folder; with Shift, a range"],
  ["Ctrl A", "Select everything"],
  ["F2", "Rename"],
  ["M", "Move to another folder"],
  ["N", "New file"],
  ["U", "Upload files"],
  ["E", "Edit the open file"],
  ["Delete", "Delete what is selected"],
  ["Ctrl S", "Save and keep editing"],
  ["Tab", "Indent in the editor; with Shift, unindent"],
  ["Esc", "Stop editing or selecting, or close the file"],
  ["?", "Show this list"],
];

export function handleShortcuts({ settings }) {
  addEventListener("keydown", (event) => {
    const isTyping = event.target.closest("input:not([type=checkbox]), textarea, select, dialog, .editor") !== null;
    if (isTyping || event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey) return;
    if (document.getElementById("sign-in") !== null) return;
    if (event.key.length === 1 && !settings.hasLetterKeys) return;
    // Letters that were meant for the editor must not move the file, even if the field has lost the focus.
    if (/^[a-z]$/i.test(keyName(event)) && document.querySelector(".editor") !== null) return;
    if (event.key === "?") showKeys(settings);
    else if (event.key === "/") focusSearch();
    else {
      const targets = document.querySelectorAll(`[data-key="${CSS.escape(keyName(event))}"]:not([disabled])`);
      const target = [...targets].find((each) => each.closest("[hidden]") === null);
      if (target === undefined) return;
      target.click();
    }
    event.preventDefault();
  });
}

function focusSearch() {
  const focus = () => document.getElementById("search").select();
  if (document.getElementById("search") !== null) return focus();
  location.hash = "#/files/";
  // By then the view is there.
  addEventListener("hashchange", focus, { once: true });
}

/** Show all keys, and let users turn off those that are single letters. */
export async function showKeys(settings) {
  const isOn = element("input", { type: "checkbox", id: "letter-keys", checked: settings.hasLetterKeys });
  await ask({
    title: "Keyboard",
    content: [
      element(
        "dl",
        { class: "keys" },
        KEYS.map(([keys, what]) => [
          element(
            "dt",
            {},
            keys.split(" ").map((key) => element("kbd", {}, key)),
          ),
          element("dd", {}, what),
        ]),
      ),
      element("label", { class: "choice" }, isOn, "Use keys without Ctrl"),
    ],
    buttons: [{ name: "done", text: "Done", kind: "main" }],
    canCancel: false,
  });
  settings.hasLetterKeys = isOn.checked;
}

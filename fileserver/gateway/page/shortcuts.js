/** The keys that work everywhere. Views handle their own. */

import { ask } from "./parts/dialogs.js";
import { element } from "./parts/elements.js";

const KEYS = [
  ["/", "Search the files"],
  ["↑ ↓ Home End", "Move in a list"],
  ["Enter", "Open"],
  ["Backspace", "Go to the folder above"],
  ["N", "New file"],
  ["U", "Upload files"],
  ["E", "Edit the open file"],
  ["Delete", "Delete the selected file or folder"],
  ["Ctrl S", "Save"],
  ["Esc", "Stop editing, or close the file"],
  ["?", "Show this list"],
];

export function handleShortcuts({ settings }) {
  addEventListener("keydown", (event) => {
    const isTyping = event.target.closest("input, textarea, select, dialog") !== null;
    if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key.length === 1 && !settings.hasLetterKeys) return;
    if (event.key === "?") showKeys(settings);
    else if (event.key === "/") focusSearch();
    else {
      const target = document.querySelector(`[data-key="${CSS.escape(event.key.toLowerCase())}"]:not([disabled])`);
      if (target === null) return;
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

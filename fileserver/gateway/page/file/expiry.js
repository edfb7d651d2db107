/** Shows when a file expires, and lets users change it. */

import { finalityWarning } from "../files/questions.js";
import { ask, attempt, notify } from "../parts/dialogs.js";
import { element, fill, setText } from "../parts/elements.js";
import { remaining } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { isCount, numberField, numberIn } from "../parts/numbers.js";
import { safetyOfRemoving } from "../past/safety.js";

const UNITS = { minutes: 60, hours: 3600, days: 86400 };
const NUMBER_MAX = 1000000;
const NUMBER_RULE = "Enter a whole number from 1 to 1,000,000, and choose its unit.";

/** Create a button with the time that is left. `update(expiresAtMs, fate)` has to be called every second. */
export function expiryButton(page, path) {
  const text = element("span", {});
  const button = element("button", { class: "plain expiry" }, icon("clock"), text);
  button.addEventListener("click", () => changeExpiry(page, path));
  return {
    button,
    update(expiresAtMs, fate) {
      const seconds = expiresAtMs === null ? null : Math.max(0, Math.ceil((expiresAtMs - Date.now()) / 1000));
      const none = fate?.deletedAtMs ? "Set an expiry" : "Never expires";
      setText(text, seconds === null ? none : `Expires in ${remaining(seconds)}`);
      button.title =
        expiresAtMs === null ? "Let it expire" : `${new Date(expiresAtMs).toLocaleString("en-GB")}: change it`;
      button.classList.toggle("soon", seconds !== null && seconds < 60);
    },
  };
}

/** Report that a version is back. Say so if the file will expire, or may have lost its expiry. */
export function notifyBack(page, path, text, { hasExpiry, isBackPermanent }, undo = null) {
  if (hasExpiry) return notify(`${text}. It will expire.`, { action: undo });
  if (!isBackPermanent) return notify(text, { action: undo });
  const setExpiry = { text: "Set an expiry", run: () => changeExpiry(page, path) };
  notify(`${text}. It has no expiry.`, { action: [setExpiry, undo] });
}

async function changeExpiry(page, path) {
  await attempt(async () => {
    const file = await page.files.info(path);
    if (file === null) throw new Error("The file no longer exists.");
    if (file.isLock) throw new Error("This is a held lock. Only its holder can change when it expires.");
    const { final } = await safetyOfRemoving(page, [file]);
    const chosen = await askForExpiry(file.expiresAtMs, final.length === 0);
    if (chosen === undefined) return;
    await page.files.expire(path, file.version, chosen);
    page.history.expiryChanged(path, chosen);
  });
}

/** Return when the file shall expire, null for never, or undefined if the user doesn't want to change it. */
async function askForExpiry(expiresAtMs, isKept) {
  const option = (value, text) => element("option", { value }, text);
  const number = numberField("expiry", "1", { autofocus: true });
  const isValid = () => isCount(numberIn(number)) && numberIn(number) <= NUMBER_MAX;
  const unit = element(
    "select",
    { "aria-label": "Unit" },
    Object.keys(UNITS).map((each) => option(each, each)),
  );
  unit.value = "hours";
  const pressed = await ask({
    title: "When does this file expire?",
    content: [
      element("p", {}, "It is then deleted on all servers. Its content doesn't change before that."),
      element("label", { for: "expiry" }, "From now, in"),
      element("div", { class: "together" }, number, unit),
      isKept ? "" : finalityWarning("this file", "its deletion"),
    ],
    buttons: [
      ...(expiresAtMs === null ? [] : [{ name: "never", text: "Never" }]),
      { name: "set", text: "Set", kind: "main" },
    ],
    check: (name) => (name === "never" || isValid() ? null : NUMBER_RULE),
  });
  if (pressed === null) return undefined;
  return pressed === "never" ? null : Date.now() + numberIn(number) * UNITS[unit.value] * 1000;
}

/**
 * Fields for numbers.
 *
 * They are text fields, because Chromium's number field silently drops other characters: "1y" would become 1 day,
 * "1,5" would become 15, and "500 MB" would become 500 of whichever unit is selected.
 */

import { element } from "./elements.js";

export function numberField(id, value, properties = {}) {
  return element("input", { id, value, inputmode: "decimal", autocomplete: "off", ...properties });
}

/** Return the number in a field: null if it is empty, and NaN if it has anything but digits and a decimal point. */
export function numberIn(field) {
  const text = field.value.trim();
  if (text === "") return null;
  return /^\d*\.?\d+$/.test(text) ? Number(text) : NaN;
}

/** Return whether a value is a whole number of at least 1. */
export function isCount(number) {
  return Number.isSafeInteger(number) && number > 0;
}

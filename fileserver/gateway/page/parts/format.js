/** Numbers, sizes and times as people read them. */

const UNITS = ["bytes", "KB", "MB", "GB", "TB"];
const whole = new Intl.NumberFormat("en");

/** 1234567 as "1,234,567". */
export function count(number) {
  return whole.format(number);
}

/** "1 file", "3 files". */
export function plural(number, noun, nouns = `${noun}s`) {
  return `${count(number)} ${number === 1 ? noun : nouns}`;
}

/** A size with at most three digits: "512 bytes", "1.4 MB". */
export function size(bytes) {
  let unit = 0;
  let value = bytes;
  while (value >= 999.5 && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  if (unit === 0) return bytes === 1 ? "1 byte" : `${bytes} bytes`;
  return `${value < 9.95 ? value.toFixed(1) : Math.round(value)} ${UNITS[unit]}`;
}

/** How long ago something happened, as "now", "40 s ago", "3 h ago". */
export function ago(atMs) {
  const seconds = Math.max(0, (Date.now() - atMs) / 1000);
  return seconds < 3 ? "now" : `${roughly(seconds)} ago`;
}

/** A duration in its greatest unit: "40 s", "3 min", "2 h", "5 days". */
export function roughly(seconds) {
  if (seconds < 60) return `${Math.floor(seconds)} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 86400) return `${Math.floor(seconds / 3600)} h`;
  const days = Math.floor(seconds / 86400);
  return days === 1 ? "1 day" : `${count(days)} days`;
}

/** The time that is left, exact to the second below a day: "2:03:07", "0:09", "3 days". */
export function remaining(seconds) {
  if (seconds >= 2 * 86400) return `${count(Math.round(seconds / 86400))} days`;
  const [hours, minutes, rest] = [Math.floor(seconds / 3600), Math.floor(seconds / 60) % 60, Math.floor(seconds) % 60];
  const two = (number) => String(number).padStart(2, "0");
  return hours > 0 ? `${hours}:${two(minutes)}:${two(rest)}` : `${minutes}:${two(rest)}`;
}

/** The date and time, as short as is unambiguous: "Today, 14:05", "3 Mar, 14:05", "3 Mar 2024". */
export function date(atMs) {
  const [then, now] = [new Date(atMs), new Date()];
  if (then.toDateString() === now.toDateString()) return `Today, ${timeOfDay(atMs)}`;
  if (then.getFullYear() !== now.getFullYear()) return day(atMs);
  return `${then.toLocaleDateString("en-GB", { day: "numeric", month: "short" })}, ${timeOfDay(atMs)}`;
}

/** The date with its year: "3 Mar 2024". */
export function day(atMs) {
  return new Date(atMs).toLocaleDateString("en-GB", { dateStyle: "medium" });
}

/** The date and time, for tooltips. */
export function exactTime(atMs) {
  return new Date(atMs).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });
}

/** The date and time to the second, with the year only if it isn't this one: "3 Mar, 14:05:30". */
export function dateWithSeconds(atMs) {
  return exactTime(atMs).replace(` ${new Date().getFullYear()},`, ",");
}

/** The time of day: "14:05", or with seconds "14:05:30". */
export function timeOfDay(atMs, hasSeconds = false) {
  return new Date(atMs).toLocaleTimeString("en-GB", { timeStyle: hasSeconds ? "medium" : "short" });
}

/** A duration in milliseconds: "0.42 ms", "12 ms", "1.3 s". */
export function milliseconds(value) {
  if (value >= 1000) return `${(value / 1000).toFixed(1)} s`;
  return `${value < 1 ? value.toFixed(2) : value < 10 ? value.toFixed(1) : Math.round(value)} ms`;
}

/** A rate: "0.5", "12", "15,300". */
export function rate(value) {
  return value > 0 && value < 9.95 ? value.toFixed(1) : count(Math.round(value));
}

/** Turn an explanation into a sentence. Servers send it in lower case and without a full stop. */
export function sentence(text) {
  return `${text[0].toUpperCase()}${text.slice(1)}${/[.!?]$/.test(text) ? "" : "."}`;
}

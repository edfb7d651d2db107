/** Small charts of recent values: one line per series, with the latest values as text. */

import { element, fill, setText, svg } from "../parts/elements.js";
import { ago, timeOfDay } from "../parts/format.js";

const [WIDTH, HEIGHT] = [600, 120];
const GAP_MS = 10_000;
const SPAN_MS_MIN = 60_000;
const TICKS_MAX = 5;
const TICK_SECONDS = [15, 30, 60, 120, 300, 600, 1800, 3600];

export class Chart {
  #series;
  #format;
  #samples = [];
  /** How much time is shown: grows with the samples. */
  #spanMs = SPAN_MS_MIN;
  #lines;
  #grid = svg("g", { class: "grid" });
  #cursor = svg("line", { class: "cursor", y1: 0, y2: HEIGHT, visibility: "hidden" });
  #top = element("span", { class: "top" });
  #axis = element("div", { class: "axis", "aria-hidden": "true" });
  #values;
  #when = element("span", { class: "when" });
  #pointedAt = null;

  /**
   * @param {string} title
   * @param {{key: string, text: string}[]} series `key` is the property of the samples
   * @param {(value: number) => string} format
   */
  constructor(title, series, format) {
    this.#series = series;
    this.#format = format;
    this.#lines = series.map(({ key }) => svg("path", { class: `line ${key}` }));
    this.#values = series.map(() => element("strong", {}));
    const drawing = svg(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
      this.#grid,
      this.#lines,
      this.#cursor,
    );
    drawing.addEventListener("pointermove", (event) => this.#point(event.offsetX / drawing.clientWidth));
    drawing.addEventListener("pointerleave", () => this.#point(null));
    this.element = element(
      "section",
      { class: "chart" },
      element("h2", {}, title, this.#when),
      element(
        "dl",
        {},
        series.map(({ key, text }, at) =>
          element("div", { class: key }, element("dt", {}, text), element("dd", {}, this.#values[at])),
        ),
      ),
      element("div", { class: "plot" }, drawing, this.#top),
      this.#axis,
    );
  }

  /** Draw samples: `{atMs, ...values}`, oldest first. A value is null if there was none. */
  show(samples) {
    this.#samples = samples;
    const now = samples.at(-1)?.atMs ?? Date.now();
    this.#spanMs = Math.max(SPAN_MS_MIN, now - (samples[0]?.atMs ?? now));
    const values = samples
      .flatMap((sample) => this.#series.map(({ key }) => sample[key]))
      .filter((value) => value !== null);
    const top = roundUp(Math.max(0, ...values));
    const x = (atMs) => WIDTH * (1 - (now - atMs) / this.#spanMs);
    const y = (value) => HEIGHT - 2 - (value / top) * (HEIGHT - 6);
    this.#series.forEach(({ key }, at) => this.#lines[at].setAttribute("d", pathOf(samples, key, x, y)));
    const ticks = ticksBetween(now - this.#spanMs, now);
    fill(
      this.#grid,
      ticks.map(({ atMs }) => svg("line", { x1: x(atMs), x2: x(atMs), y1: y(top), y2: HEIGHT })),
      [0, 0.5, 1].map((part) => svg("line", { x1: 0, x2: WIDTH, y1: y(part * top), y2: y(part * top) })),
    );
    fill(
      this.#axis,
      ticks.map(({ atMs, text }) => {
        const label = element("time", {}, text);
        label.style.setProperty("--at", `${(100 * x(atMs)) / WIDTH}%`);
        return label;
      }),
    );
    setText(this.#top, this.#format(top));
    this.#showValues();
  }

  #point(part) {
    this.#pointedAt = part;
    this.#showValues();
  }

  /** Show the values under the pointer, or else the latest. */
  #showValues() {
    const last = this.#samples.at(-1);
    let chosen = last;
    if (this.#pointedAt !== null && last) {
      const atMs = last.atMs - (1 - this.#pointedAt) * this.#spanMs;
      const distance = (sample) => Math.abs(sample.atMs - atMs);
      chosen = this.#samples.reduce((best, sample) => (distance(sample) < distance(best) ? sample : best));
      const x = WIDTH * (1 - (last.atMs - chosen.atMs) / this.#spanMs);
      this.#cursor.setAttribute("x1", x);
      this.#cursor.setAttribute("x2", x);
    }
    this.#cursor.setAttribute("visibility", this.#pointedAt === null ? "hidden" : "visible");
    setText(this.#when, chosen && chosen !== last ? ago(chosen.atMs) : "");
    this.#series.forEach(({ key }, at) => {
      const value = chosen?.[key] ?? null;
      setText(this.#values[at], value === null ? "–" : this.#format(value));
    });
  }
}

/** Return a few round times for the axis: `{atMs, text}`. */
function ticksBetween(fromMs, toMs) {
  const leastSeconds = (toMs - fromMs) / 1000 / TICKS_MAX;
  const stepSeconds = TICK_SECONDS.find((each) => each >= leastSeconds) ?? Math.ceil(leastSeconds / 3600) * 3600;
  const stepMs = stepSeconds * 1000;
  const ticks = [];
  for (let atMs = Math.ceil(fromMs / stepMs) * stepMs; atMs <= toMs; atMs += stepMs) {
    ticks.push({ atMs, text: timeOfDay(atMs, stepSeconds < 60) });
  }
  return ticks;
}

/** Return a line through the values, with gaps where there are none. */
function pathOf(samples, key, x, y) {
  const commands = [];
  let previousMs = -Infinity;
  for (const { atMs, [key]: value } of samples) {
    if (value === null) continue;
    commands.push(`${atMs - previousMs > GAP_MS ? "M" : "L"}${x(atMs).toFixed(1)} ${y(value).toFixed(1)}`);
    previousMs = atMs;
  }
  return commands.join("");
}

/** Return the next of 1, 2, 5, 10, 20, 50 and so on. */
function roundUp(value) {
  if (value <= 0) return 1;
  const unit = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((factor) => factor * unit >= value) * unit;
}

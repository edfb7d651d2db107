/** The cluster as a ring of dots, one per server: the page's emblem, which is also a live picture of the cluster. */

import { svg } from "./parts/elements.js";
import { isUp } from "./health.js";

const SIZE = 100;
const RADIUS = 36;

/** Create the picture. Before anything is known, it has five equal dots. */
export function emblem(servers = null, leader = null, { hasNumbers = false } = {}) {
  const shown = servers ?? Array.from({ length: 5 }, (_, at) => ({ id: at + 1, status: {} }));
  const radius = shown.length > 1 ? RADIUS : 0;
  const places = shown.map((server, at) => {
    const angle = (at / shown.length) * 2 * Math.PI - Math.PI / 2;
    return { server, x: SIZE / 2 + radius * Math.cos(angle), y: SIZE / 2 + radius * Math.sin(angle) };
  });
  const leading = places.find(({ server }) => server.id === leader);
  const others = leading ? places.filter((place) => place !== leading && isUp(place.server)) : [];
  const lines = others.map(({ x, y }) => svg("line", { x1: leading.x, y1: leading.y, x2: x, y2: y }));
  const dots = places.map(({ server, x, y }) => {
    const kind = !isUp(server) ? "down" : server.id === leader ? "leader" : "up";
    const ring = kind === "leader" && svg("circle", { class: "ring", cx: x, cy: y, r: 13 });
    const dot = svg("circle", { cx: x, cy: y, r: 9.5 });
    const number = hasNumbers && svg("text", { x, y: y + 3.4 }, String(server.id));
    return svg("g", { class: kind }, ring, dot, number);
  });
  return svg("svg", { class: "emblem", viewBox: `0 0 ${SIZE} ${SIZE}`, "aria-hidden": "true" }, lines, dots);
}

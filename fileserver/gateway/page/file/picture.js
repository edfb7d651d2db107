/**
 * Shows stored bytes as a picture that stays harmless when the user opens it in a tab of its own.
 *
 * A blob: URL would have the page's origin there. A data: URL has none.
 */

import { element } from "../parts/elements.js";

const SVG = "image/svg+xml";

/** Create an image. `type` is what `imageType` has returned. */
export function picture(type, bytes, alt) {
  const image = element("img", { alt });
  const reader = new FileReader();
  reader.addEventListener("load", async () => {
    image.src = type === SVG ? await wrapped(reader.result) : reader.result;
  });
  reader.readAsDataURL(new Blob([bytes], { type }));
  return image;
}

/** Return the URL of an SVG that embeds another one, which then has no scripts or links and can load nothing. */
async function wrapped(url) {
  const inner = element("img", { src: url });
  const { type } = await new Promise((resolve) => (inner.onload = inner.onerror = resolve));
  if (type === "error") return "data:,";
  // Some browsers report no size for an SVG that states none. These are the defaults of CSS.
  const [width, height] = [inner.naturalWidth || 300, inner.naturalHeight || 150];
  const size = `width="${width}" height="${height}"`;
  const start = `<svg xmlns="http://www.w3.org/2000/svg" ${size} viewBox="0 0 ${width} ${height}">`;
  return `data:${SVG},${start}<image ${size} href="${url}"/></svg>`;
}

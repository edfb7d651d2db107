/** What a file's bytes are. */

const IMAGES = [
  ["image/png", [0x89, 0x50, 0x4e, 0x47]],
  ["image/jpeg", [0xff, 0xd8, 0xff]],
  ["image/gif", [0x47, 0x49, 0x46, 0x38]],
  ["image/webp", [0x52, 0x49, 0x46, 0x46]],
];

/** Return the text in these bytes, or null if they are no text. `isWhole` is false if more bytes follow. */
export function textOf(bytes, isWhole = true) {
  if (bytes.includes(0)) return null;
  try {
    // A character may be cut in two at the end. A byte order mark is kept, so that saving doesn't remove it.
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: !isWhole });
  } catch {
    return null;
  }
}

/** Return the type of an image that browsers can show, or null. */
export function imageType(path, bytes) {
  if (/\.svg$/i.test(path)) return "image/svg+xml";
  if (/\.avif$/i.test(path)) return "image/avif";
  return IMAGES.find(([, start]) => start.every((byte, at) => bytes[at] === byte))?.[0] ?? null;
}

/**
 * Return the line ends of a text: "\n" or "\r\n", or null if it has several kinds.
 *
 * Text fields turn all of them into "\n".
 */
export function lineEnd(text) {
  const ends = new Set(text.match(/\r\n|\r|\n/g));
  if (ends.size > 1 || ends.has("\r")) return null;
  return ends.has("\r\n") ? "\r\n" : "\n";
}

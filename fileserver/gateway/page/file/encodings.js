/** Detects the encoding of a file, and encodes edited text the same way. Untouched text always keeps its bytes. */

/** @typedef {{name: string, hasBom: boolean}} Encoding */

export const UTF_8 = { name: "UTF-8", hasBom: false };
const BOM = "\ufeff";
const BOMS = { "UTF-8": [0xef, 0xbb, 0xbf], "UTF-16LE": [0xff, 0xfe], "UTF-16BE": [0xfe, 0xff] };
/** Control characters other than white space and the escape that begins a colour. */
const CONTROL = /[\0-\x08\x0e-\x1a\x1c-\x1f\x7f-\x9f]/;
const SAMPLE_BYTES = 4096;

/** The text contains a character that the file's encoding can't represent. */
export class Unencodable extends Error {
  constructor(text, position, name) {
    const character = String.fromCodePoint(text.codePointAt(position));
    const line = text.slice(0, position).split(/\r\n|\r|\n/).length;
    super(`This file is encoded in ${name}, which can't store the “${character}” on line ${line}. Replace it.`);
  }
}

/** Return `{text, encoding}`, or null for binary data. The text excludes the BOM. `isWhole` is false for a preview. */
export function decode(bytes, isWhole = true) {
  const declared = Object.keys(BOMS).find((name) => BOMS[name].every((byte, at) => bytes[at] === byte));
  const candidates = declared ? [declared] : guessEncodings(bytes);
  for (const name of candidates) {
    const text = decodeAs(name, bytes, isWhole);
    if (text === null || text.includes("\0")) continue;
    // Almost any bytes are valid in the other encodings, so validity alone proves nothing.
    if (name !== "UTF-8" && CONTROL.test(text)) continue;
    return { text, encoding: { name, hasBom: declared !== undefined } };
  }
  return null;
}

/** Return the bytes of a text. @throws {Unencodable} */
export function encode(text, { name, hasBom }) {
  const marked = hasBom ? BOM + text : text;
  if (name === "UTF-8") return new TextEncoder().encode(marked);
  if (name.startsWith("UTF-16")) return encodeUtf16(marked.toWellFormed(), name === "UTF-16LE");
  return encodeSingleBytes(text, name);
}

/** Return the name of an encoding as editors show it. */
export function describeEncoding({ name, hasBom }) {
  return hasBom ? `${name} with BOM` : name;
}

/** Yield the encodings that a file without a BOM may use, the most likely first. */
function* guessEncodings(bytes) {
  yield "UTF-8";
  // In UTF-16, the high byte of each Latin letter is zero.
  const sample = bytes.subarray(0, SAMPLE_BYTES);
  const zerosAt = (parity) => sample.filter((byte, at) => byte === 0 && at % 2 === parity).length;
  const halfOfCharacters = Math.max(1, sample.length / 4);
  if (zerosAt(1) > halfOfCharacters) yield "UTF-16LE";
  if (zerosAt(0) > halfOfCharacters) yield "UTF-16BE";
  if (!bytes.includes(0)) yield bytes.some(isWindowsOnly) ? "Windows-1252" : "Latin-1";
}

function isWindowsOnly(byte) {
  return byte >= 0x80 && byte < 0xa0;
}

function decodeAs(name, bytes, isWhole) {
  const decoder = new TextDecoder(name === "Latin-1" ? "latin1" : name, { fatal: true });
  try {
    return decoder.decode(bytes, { stream: !isWhole }); // A preview may end in the middle of a character.
  } catch {
    return null;
  }
}

function encodeUtf16(text, isLittleEndian) {
  const view = new DataView(new ArrayBuffer(2 * text.length));
  for (let at = 0; at < text.length; at += 1) view.setUint16(2 * at, text.charCodeAt(at), isLittleEndian);
  return new Uint8Array(view.buffer);
}

/** Browsers only encode UTF-8, so invert the decoder. */
function encodeSingleBytes(text, name) {
  const byteOf = new Map();
  for (let byte = 0; byte < 256; byte += 1) {
    if (name === "Latin-1" && isWindowsOnly(byte)) continue;
    byteOf.set(decodeAs(name, Uint8Array.of(byte), true), byte);
  }
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at += 1) {
    if (!byteOf.has(text[at])) throw new Unencodable(text, at, name);
    bytes[at] = byteOf.get(text[at]);
  }
  return bytes;
}

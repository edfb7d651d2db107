/** Detects the encoding of a file, and encodes edited text the same way. Untouched text always keeps its bytes. */

/** @typedef {{name: string, hasBom: boolean}} Encoding */

export const UTF_8 = { name: "UTF-8", hasBom: false };
const DAMAGED_UTF_8 = "UTF-8 (damaged)";
const BOM = "\ufeff";
const BOMS = { "UTF-8": [0xef, 0xbb, 0xbf], "UTF-16LE": [0xff, 0xfe], "UTF-16BE": [0xfe, 0xff] };
/** Control characters other than white space and the escape that begins a colour. */
const CONTROL = /[\0-\x08\x0e-\x1a\x1c-\x1f\x7f-\x9f]/;
const SAMPLE_BYTES = 4096;
/** Each invalid byte of UTF-8 becomes a lone surrogate, which no valid text contains, as in Python's surrogateescape. */
const ESCAPE_BASE = 0xdc00;
const ESCAPED_BYTE = /([\udc80-\udcff])/u;
/** After these first bytes, a narrower range excludes overlong forms, surrogates, and numbers beyond Unicode. */
const SECOND_BYTES = { 0xe0: [0xa0, 0xbf], 0xed: [0x80, 0x9f], 0xf0: [0x90, 0xbf], 0xf4: [0x80, 0x8f] };
const CONTINUATION_BYTES = [0x80, 0xbf];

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
  if (declared === "UTF-8") candidates.push(DAMAGED_UTF_8);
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
  if (name.startsWith("UTF-8")) return encodeUtf8(marked);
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
  if (bytes.includes(0)) return;
  if (isMostlyUtf8(bytes)) yield DAMAGED_UTF_8;
  else yield bytes.some(isWindowsOnly) ? "Windows-1252" : "Latin-1";
}

/** Return whether at least half of the non-ASCII bytes form UTF-8 characters, which is rare in other encodings. */
function isMostlyUtf8(bytes) {
  const nonAscii = bytes.reduce((count, byte) => count + Number(byte >= 0x80), 0);
  let invalid = 0;
  for (const _ of invalidPositions(bytes)) invalid += 1;
  return 2 * invalid <= nonAscii;
}

/** Yield the position of each byte that isn't part of a UTF-8 character. */
function* invalidPositions(bytes) {
  for (let at = 0; at < bytes.length; ) {
    const length = characterLength(bytes, at);
    if (length === 0) yield at;
    at += Math.max(length, 1);
  }
}

/** Return the length of the UTF-8 character at a position, or 0 if none begins there. */
function characterLength(bytes, at) {
  const first = bytes[at];
  if (first < 0x80) return 1;
  if (first < 0xc2 || first > 0xf4) return 0;
  const length = first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
  if (!isWithin(bytes[at + 1], SECOND_BYTES[first] ?? CONTINUATION_BYTES)) return 0;
  for (let next = at + 2; next < at + length; next += 1) {
    if (!isWithin(bytes[next], CONTINUATION_BYTES)) return 0;
  }
  return length;
}

function isWithin(byte, [lowest, highest]) {
  return byte >= lowest && byte <= highest;
}

function isWindowsOnly(byte) {
  return byte >= 0x80 && byte < 0xa0;
}

function decodeAs(name, bytes, isWhole) {
  if (name === DAMAGED_UTF_8) return decodeDamaged(bytes);
  const decoder = new TextDecoder(name === "Latin-1" ? "latin1" : name, { fatal: true });
  try {
    return decoder.decode(bytes, { stream: !isWhole }); // A preview may end in the middle of a character.
  } catch {
    return null;
  }
}

function decodeDamaged(bytes) {
  const decoder = new TextDecoder("UTF-8", { ignoreBOM: true });
  let text = "";
  let start = 0;
  for (const at of invalidPositions(bytes)) {
    text += decoder.decode(bytes.subarray(start, at)) + String.fromCharCode(ESCAPE_BASE + bytes[at]);
    start = at + 1;
  }
  text += decoder.decode(bytes.subarray(start));
  return text.startsWith(BOM) ? text.slice(1) : text;
}

/** Encode text, and restore the invalid bytes that `decodeDamaged` has escaped. */
function encodeUtf8(text) {
  const encoder = new TextEncoder();
  const encodePart = (part) => (ESCAPED_BYTE.test(part) ? [part.charCodeAt(0) - ESCAPE_BASE] : encoder.encode(part));
  const parts = text.split(ESCAPED_BYTE).map(encodePart);
  const bytes = new Uint8Array(parts.reduce((total, part) => total + part.length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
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

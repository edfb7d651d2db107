/** What a file's bytes are. */

import { decode } from "./encodings.js";

export const PDF = "application/pdf";
const IMAGES = [
  ["image/png", [0x89, 0x50, 0x4e, 0x47]],
  ["image/jpeg", [0xff, 0xd8, 0xff]],
  ["image/gif", [0x47, 0x49, 0x46, 0x38]],
];
/** The beginnings of formats, read as Latin-1. The first match counts. */
const MEDIA = [
  [PDF, /^%PDF-/],
  ["audio/mpeg", /^(ID3[\x02-\x04]|\xff[\xe2\xe3\xf2\xf3\xfa\xfb])/],
  ["audio/aac", /^\xff[\xf1\xf9]/],
  ["audio/flac", /^fLaC/],
  ["audio/wav", /^RIFF....WAVE/s],
  ["audio/mp4", /^....ftypM4[AB]/s],
  ["video/quicktime", /^....ftypqt/s],
  ["video/mp4", /^....ftyp(?!avi[fs]|hei[cx]|mif1)/s],
  ["video/x-matroska", /^\x1a\x45\xdf\xa3.*matroska/s],
  ["video/webm", /^\x1a\x45\xdf\xa3/],
  ["video/ogg", /^OggS\0.*theora/s],
  ["audio/ogg", /^OggS\0/],
];
const SIGNATURE_BYTES = 64;

/** Return the text in these bytes, or null if they are binary. `isWhole` is false if more bytes follow. */
export function textOf(bytes, isWhole = true) {
  return decode(bytes, isWhole)?.text ?? null;
}

/** Return the type of an image that browsers can show, or null. */
export function imageType(path, bytes) {
  if (/\.svg$/i.test(path)) return "image/svg+xml";
  if (/\.avif$/i.test(path)) return "image/avif";
  if (/^RIFF....WEBP/s.test(beginningOf(bytes))) return "image/webp";
  return IMAGES.find(([, start]) => start.every((byte, at) => bytes[at] === byte))?.[0] ?? null;
}

/** Return the type of a PDF, of audio or of video, or null. Names and stored types can be wrong. */
export function mediaType(bytes) {
  const beginning = beginningOf(bytes);
  const type = MEDIA.find(([, pattern]) => pattern.test(beginning))?.[0] ?? null;
  return type === PDF || (type !== null && textOf(bytes, false) === null) ? type : null;
}

function beginningOf(bytes) {
  return String.fromCharCode(...bytes.subarray(0, SIGNATURE_BYTES));
}

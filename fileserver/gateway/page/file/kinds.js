/** What a file's bytes are. */

import { decode } from "./encodings.js";

export const PDF = "application/pdf";
/** The beginnings of formats, read as Latin-1. The first match counts. */
const IMAGES = [
  ["image/png", /^\x89PNG/],
  ["image/jpeg", /^\xff\xd8\xff/],
  ["image/gif", /^GIF8/],
  ["image/webp", /^RIFF....WEBP/s],
  ["image/avif", /^....ftypavi[fs]/s],
  ["image/heic", /^....ftyp(hei[cx]|mif1)/s],
  ["image/tiff", /^(II\*\0|MM\0\*)/],
  ["image/bmp", /^BM....\0\0\0\0/s],
  ["image/x-icon", /^\0\0\x01\0[^\0]\0/],
];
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

/** Return the type of an image that at least some browsers can show, or null. */
export function imageType(path, bytes) {
  if (/\.svg$/i.test(path)) return "image/svg+xml";
  if (/\.avif$/i.test(path)) return "image/avif";
  const beginning = beginningOf(bytes);
  return IMAGES.find(([, pattern]) => pattern.test(beginning))?.[0] ?? null;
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

/** The addresses of the page's own views. */

/** Return the address of a folder; its path is empty or ends in "/". */
export function folderAddress(folder) {
  return `#/files/${readable(folder)}`;
}

/** Return the address of a bucket's settings. */
export function bucketAddress(bucket) {
  return `#/bucket/${readable(bucket)}`;
}

/** Return the address of a file; `tab` may be "history". */
export function fileAddress(path, tab = "") {
  return `#/file/${readable(path)}${tab && `?${tab}`}`;
}

/** Return the address of a file's history, with one version chosen. */
export function versionAddress(path, version) {
  return fileAddress(path, `history=${version}`);
}

/** Return the address of a folder's deleted files, or of its state at a version or date. */
export function pastAddress(folder, at = "") {
  return `#/past/${readable(folder)}${at === "" ? "" : `?${at}`}`;
}

/**
 * Return what the present address asks for: "#/overview", "#/files/<folder>", "#/file/<path>?<tab>",
 * "#/bucket/<folder>", "#/past/<folder>?<tab>", "#/changes" or "#/admin".
 */
export function currentAddress() {
  const [, kind = "", encoded = "", tab = ""] = /^#\/([a-z]*)\/?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { kind, path: decoded(encoded), tab };
}

/** Encode a path, but leave slashes as they are: people read and type these addresses. */
function readable(path) {
  return path.split("/").map(encodeURIComponent).join("/");
}

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

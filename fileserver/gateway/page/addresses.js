/** The addresses of the page's own views. */

/** Return the address of a folder; its name is empty or ends in "/". */
export function folderAddress(folder) {
  return `#/files/${readable(folder)}`;
}

/** Return the address of a file; `tab` may be "history". */
export function fileAddress(name, tab = "") {
  return `#/file/${readable(name)}${tab && `?${tab}`}`;
}

/** Return the folder that a file or folder is in: everything up to the last "/" before its end. */
export function folderOf(name) {
  return name.slice(0, name.slice(0, -1).lastIndexOf("/") + 1);
}

/** Encode a name, but leave slashes as they are: people read and type these addresses. */
function readable(name) {
  return name.split("/").map(encodeURIComponent).join("/");
}

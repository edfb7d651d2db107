/** Paths of files and folders. Any text is a path, and "." and ".." mean nothing special. A folder's ends in "/". */

const PATH_BYTES_MAX = 1024;
const collator = new Intl.Collator(undefined, { numeric: true, sensitivity: "accent" });

/** Return the folder that a file is in: everything up to the last "/". */
export function folderOf(path) {
  return path.slice(0, path.lastIndexOf("/") + 1);
}

/** Return the folder that a folder is in. */
export function parentOf(folder) {
  return folderOf(folder.slice(0, -1));
}

/** Return the last part of a path, with the "/" of a folder. */
export function baseName(path) {
  return path.slice(parentOf(path).length);
}

/** Return the path of a folder that was typed with or without its last "/". */
export function asFolder(text) {
  return text === "" || text.endsWith("/") ? text : `${text}/`;
}

/** Compare entries as file managers do: folders first, whatever the case, and "2" before "10". */
export function naturalOrder(one, other) {
  if (one.isFolder !== other.isFolder) return one.isFolder ? -1 : 1;
  const [first, second] = one.isFolder ? [one.path.slice(0, -1), other.path.slice(0, -1)] : [one.path, other.path];
  return collator.compare(first, second) || (first < second ? -1 : Number(first > second));
}

/** Return a path with symbols in place of control characters, which can't be seen. */
export function shownPath(path) {
  return path.replace(/[\0-\x1f]/g, (character) => String.fromCharCode(0x2400 + character.charCodeAt(0)));
}

/** Browsers and proxies resolve "." and ".." in a URL's path, even percent-encoded ones, and merge slashes. */
export function isSafeInUrl(text) {
  return !text.split("/").some((part) => ["", ".", ".."].includes(part));
}

/** Return why nothing can have this path, or null. */
export function whyInvalidPath(path) {
  const bytes = new TextEncoder().encode(path).length;
  return bytes > PATH_BYTES_MAX ? `The path has ${bytes} bytes; at most ${PATH_BYTES_MAX} are possible.` : null;
}

/**
 * Return why a typed path is probably a mistake, or null. The store would accept it, but other programs would read it
 * differently. The folders that it shares with a `known` path aren't checked, since the user didn't name them.
 */
export function whyMistyped(path, known) {
  let shared = folderOf(known);
  while (!path.startsWith(shared)) shared = parentOf(shared);
  if (path === shared) return null;
  const parts = path.slice(shared.length).replace(/\/$/, "").split("/");
  if (parts.some((part) => [".", ".."].includes(part))) return 'A file or folder can\'t be named "." or "..".';
  if (parts.includes("")) return "A path can't start with a slash, or have two in a row.";
  return parts.some((part) => part.trim() === "") ? "A name can't consist only of spaces." : null;
}

/** Return the prefix of a setting as it is typed: with a star, unless it is empty or ends in a separator. */
export function starred(prefix) {
  return /(^|[/_.:-])$/.test(prefix) ? prefix : `${prefix}*`;
}

/** Return the smallest folder that has all of these paths, or the path itself if it is the only one. */
export function commonPrefix(paths) {
  let prefix = folderOf(paths[0]);
  while (!paths.every((path) => path.startsWith(prefix))) prefix = parentOf(prefix);
  return paths.length === 1 ? paths[0] : prefix;
}

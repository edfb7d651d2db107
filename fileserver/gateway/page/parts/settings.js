/**
 * What this browser remembers: the user's name and sign-in, and text that hasn't been saved yet.
 *
 * Everything also works without storage, for as long as the page is open.
 */

const NAME_BYTES_MAX = 64;
const DRAFT = "quintet.draft.";
/** Like the cookie, this is separate for each cluster behind the same proxy. */
const SIGN_IN = `quintet.sign-in.${location.pathname}`;

export class Settings extends EventTarget {
  /** Only what the storage has refused. The rest is read from there each time, since other tabs change it too. */
  #memory = new Map();
  #keepsDrafts = true;

  /** The `{user, shares}` that all tabs use; null if nobody has signed in. */
  get signIn() {
    return JSON.parse(this.#get(SIGN_IN));
  }

  set signIn(value) {
    this.#set(SIGN_IN, value && JSON.stringify(value));
  }

  /** The name under which changes are recorded; empty if the user hasn't given one. */
  get clientName() {
    return this.#get("quintet.name") ?? "";
  }

  set clientName(name) {
    this.#set("quintet.name", name);
    this.dispatchEvent(new Event("change"));
  }

  /** Whether single letters are shortcuts. Users of speech input may have to turn them off. */
  get hasLetterKeys() {
    return this.#get("quintet.keys") !== "off";
  }

  set hasLetterKeys(isOn) {
    this.#set("quintet.keys", isOn ? "on" : "off");
  }

  /** The address with which the user's last share link began; empty for a server's own. */
  get linkEndpoint() {
    return this.#get("quintet.endpoint") ?? "";
  }

  set linkEndpoint(url) {
    this.#set("quintet.endpoint", url);
  }

  /** Return the unsaved text of a file: `{text, version, atMs}`, `version` being the one that was edited; or null. */
  draft(path) {
    const stored = this.#get(DRAFT + path);
    return stored === null ? null : JSON.parse(stored);
  }

  /** Remember unsaved text. Return false if it is only kept until the page is closed. */
  keepDraft(path, text, version) {
    return this.#keepsDrafts && this.#set(DRAFT + path, JSON.stringify({ text, version, atMs: Date.now() }));
  }

  /** Whether closing the page would lose unsaved text, because the storage is full or disabled. */
  get hasUnstoredDraft() {
    return [...this.#memory].some(([key, value]) => key.startsWith(DRAFT) && value !== null);
  }

  dropDraft(path) {
    this.#set(DRAFT + path, null);
  }

  /** The paths of the files that have unsaved text. */
  get draftPaths() {
    const keys = new Set([...this.#memory.keys(), ...storedKeys()]);
    const drafts = [...keys].filter((key) => key.startsWith(DRAFT) && this.#get(key) !== null);
    return drafts.map((key) => key.slice(DRAFT.length));
  }

  dropAllDrafts() {
    for (const path of this.draftPaths) this.dropDraft(path);
  }

  /** Accept no more drafts from this tab, whose user has left. An editor would store one when it closes. */
  stopKeepingDrafts() {
    this.#keepsDrafts = false;
    this.#memory.clear();
  }

  /** Let unsaved text follow a file that was renamed. Its version can only be read under the draft's `oldPath`. */
  moveDraft(from, to) {
    const draft = this.draft(from);
    if (draft === null) return;
    this.#set(DRAFT + to, JSON.stringify({ oldPath: from, ...draft }));
    this.dropDraft(from);
  }

  #get(key) {
    if (this.#memory.has(key)) return this.#memory.get(key);
    try {
      return localStorage.getItem(key);
    } catch {
      return null;
    }
  }

  #set(key, value) {
    try {
      if (value === null) localStorage.removeItem(key);
      else localStorage.setItem(key, value);
      this.#memory.delete(key);
      return true;
    } catch {
      this.#memory.set(key, value);
      return false;
    }
  }
}

function storedKeys() {
  try {
    return Object.keys(localStorage);
  } catch {
    return [];
  }
}

/** Return why a text can't be a user's name, or null. */
export function whyInvalidName(text) {
  if (/[\s\p{Cc}]/u.test(text)) return "The name can't contain spaces. Try a hyphen.";
  if (new TextEncoder().encode(text).length > NAME_BYTES_MAX)
    return `The name can have at most ${NAME_BYTES_MAX} bytes.`;
  return null;
}

/** Uploads files that are chosen or dropped, with progress, and goes on with another server if one dies. */

import { refuseInvalidBuckets } from "../buckets/requests.js";
import { attempt, notify } from "../parts/dialogs.js";
import { element } from "../parts/elements.js";
import { plural, size } from "../parts/format.js";
import { isRecorded, safetyOfOverwriting } from "../past/safety.js";
import { complain, notifyUndone, periodOf, undoAction } from "../past/undo.js";
import { shownPath, whyInvalidPath } from "./paths.js";
import { askToReplace } from "./questions.js";
import { fileTarget, versionOf } from "./requests.js";
import { UploadProgress } from "./upload_progress.js";

/** Browsers allow six connections per server, and the rest of the page needs some. */
const AT_ONCE = 3;

export class Uploads {
  #page;
  /** Those that wait, the next one last. */
  #queue = [];
  #running = 0;
  /** The replacements for which no Undo has been offered yet: `{path, version}`. */
  #replaced = [];
  #cancelled = new AbortController();
  #beforeUnload = (event) => this.#running > 0 && event.preventDefault();
  #progress = new UploadProgress({ oncancel: () => this.#cancelAll(), onretry: (failed) => this.#retry(failed) });

  constructor(servers, cluster, files, kept, history, rights) {
    this.#page = { servers, cluster, files, kept, history, rights };
    // A file that is dropped next to the target would replace the page.
    for (const type of ["dragover", "drop"]) addEventListener(type, (event) => event.preventDefault());
    addEventListener("beforeunload", this.#beforeUnload);
  }

  /** Let the user choose files, or a folder, to be uploaded into a folder. */
  choose(folder, { isFolder = false } = {}) {
    const input = element("input", { type: "file", multiple: true, webkitdirectory: isFolder });
    input.addEventListener("change", () => {
      const chosen = [...input.files].map((file) => ({ file, path: folder + relativePathOf(file) }));
      attempt(() => this.#add(chosen, folder));
    });
    input.click();
  }

  /** Upload what is dropped on an element, folders included. `folder` returns the destination, or null to refuse. */
  acceptDrops(target, folder, signal) {
    const highlight = (isOver) => target.classList.toggle("drop-here", isOver);
    const isWelcome = ({ dataTransfer }) => dataTransfer.types.includes("Files") && folder() !== null;
    target.addEventListener("dragover", (event) => highlight(isWelcome(event)), { signal });
    target.addEventListener("dragleave", (event) => !target.contains(event.relatedTarget) && highlight(false), {
      signal,
    });
    target.addEventListener(
      "drop",
      (event) => {
        highlight(false);
        const into = folder();
        if (into === null) return;
        // The items are only valid until this function returns.
        const items = [...event.dataTransfer.items].filter(({ kind }) => kind === "file");
        const dropped = items.map((item) => [item.webkitGetAsEntry(), item.getAsFile()]);
        attempt(async () => {
          const found = dropped.map(([entry, file]) =>
            entry ? filesIn(entry, into) : { file, path: into + file.name },
          );
          await this.#add((await Promise.all(found)).flat(), into);
        });
      },
      { signal },
    );
  }

  /** Upload files into a folder: `{file, path}`. Ask first if that would replace others. */
  async #add(chosen, folder) {
    if (folder === "") await refuseInvalidBuckets(this.#page.files, chosen.map(({ path }) => path));
    const present = await this.#filesInTheWay(chosen, folder);
    const isLock = (path) => present.get(path)?.isLock;
    complain("Not replaced, because they are held locks", chosen.map(({ path }) => path).filter(isLock));
    const uploads = chosen
      .filter(({ path }) => !isLock(path) && !(path.endsWith("/") && present.has(path)))
      .map(({ file, path }) => ({ file, path, folder, version: present.get(path)?.version ?? null }));
    const existing = uploads.filter(({ version }) => version !== null);
    const safety = await safetyOfOverwriting(this.#page, existing.map(({ path }) => present.get(path)));
    const answer = existing.length > 0 ? await askToReplace(existing.map(({ path }) => path), safety) : "replace";
    const wanted = uploads.filter(({ version }) => version === null || answer === "replace");
    if (answer === null || wanted.length === 0) return;
    this.#progress.add(wanted);
    this.#queue = wanted.toReversed().concat(this.#queue);
    this.#startNext();
  }

  /** Return, by path, the files of a folder and of those folders in it that get uploads. */
  async #filesInTheWay(chosen, folder) {
    const { files } = this.#page;
    const inner = new Set(chosen.map(({ path }) => path.slice(0, path.indexOf("/", folder.length) + 1)));
    const lists = [...inner].map((each) =>
      each === "" ? files.list(folder) : files.list(each, { isRecursive: true }),
    );
    const found = (await Promise.all(lists)).flat().filter(({ isFolder }) => !isFolder);
    return new Map(found.map((entry) => [entry.path, entry]));
  }

  async #retry(failed) {
    for (const [folder, uploads] of Map.groupBy(failed, (upload) => upload.folder)) {
      await attempt(() => this.#add(uploads, folder));
    }
  }

  /** Cancel all uploads, and let the page close without a question. */
  abandon() {
    this.#replaced = [];
    this.#cancelAll();
    removeEventListener("beforeunload", this.#beforeUnload);
  }

  #cancelAll() {
    this.#queue = [];
    this.#cancelled.abort();
    this.#cancelled = new AbortController();
  }

  #startNext() {
    while (this.#running < AT_ONCE && this.#queue.length > 0) {
      const [upload, { signal }] = [this.#queue.pop(), this.#cancelled];
      this.#running += 1;
      this.#upload(upload, signal)
        .then(
          () => signal.aborted || this.#progress.finish(upload),
          (error) => signal.aborted || this.#progress.finish(upload, error.message),
        )
        .finally(() => {
          this.#running -= 1;
          this.#startNext();
          if (this.#running === 0) attempt(() => this.#offerUndo(this.#replaced.splice(0)));
        });
    }
  }

  /** Offer to bring back the content that some uploads have replaced. The new files among the uploads stay. */
  async #offerUndo(replaced) {
    if (replaced.length === 0 || !(await isRecorded(this.#page, replaced[0].path))) return;
    const periods = replaced.toReversed().map(({ path, version }) => periodOf(version, [path]));
    const report = (total) => notifyUndone(`Undid the replacement of ${plural(total.undone, "file")}`, total);
    const what = replaced.length === 1 ? shownPath(replaced[0].path) : plural(replaced.length, "file");
    notify(`Replaced ${what}`, { action: undoAction(this.#page, periods, report, { areIndependent: true }) });
  }

  async #upload(upload, cancelled) {
    const { file, path, version } = upload;
    const { servers, cluster, files } = this.#page;
    const limit = cluster.state?.max_file_bytes ?? Infinity;
    if (file.size > limit) throw new Error(`It has ${size(file.size)}; the cluster accepts up to ${size(limit)}.`);
    if (whyInvalidPath(path) !== null) throw new Error(whyInvalidPath(path));
    const show = (sent) => this.#progress.advance(upload, sent);
    const send = (url, request) => sendWithProgress(url, request, show);
    const options = { method: "PUT", headers: files.writeHeaders(version), body: file, signal: cancelled, send };
    const answer = await servers.request(fileTarget(path), { ...options, accept: [412, 413] });
    if (answer.status === 413) throw new Error("The file is too large for this cluster, or for a proxy in front of it.");
    if (answer.status === 412 && !(await files.has(path, file))) throw new Error("Somebody has changed this file meanwhile.");
    if (answer.ok && version !== null) this.#replaced.push({ path, version: versionOf(answer) });
  }
}

/** Return the path of a chosen file. In the path that Chromium reports, the name's backslashes have become slashes. */
function relativePathOf({ name, webkitRelativePath: path }) {
  return path.slice(0, -name.length) + name;
}

/** Do what `fetch` does, and `show` how many bytes are sent. Only XMLHttpRequest reports that. */
function sendWithProgress(url, { method, headers, body, signal }, show) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open(method, url);
    request.withCredentials = true;
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.upload.onprogress = (event) => show(event.loaded);
    request.onload = () => resolve(responseOf(request));
    request.onerror = () => reject(new TypeError("the connection was lost"));
    request.onabort = request.onerror;
    const abort = () => request.abort();
    signal.throwIfAborted();
    signal.addEventListener("abort", abort);
    request.onloadend = () => signal.removeEventListener("abort", abort);
    show(0);
    request.send(body);
  });
}

function responseOf(request) {
  const lines = request.getAllResponseHeaders().split("\r\n").filter(Boolean);
  const headers = lines.map((line) => /^(.*?): ?(.*)$/.exec(line).slice(1));
  return new Response(request.responseText || null, { status: request.status, headers });
}

/** Return the files of a dropped file or folder, with their paths in a folder. */
async function filesIn(entry, folder) {
  const path = folder + entry.name;
  if (entry.isFile) return [{ file: await new Promise((resolve, reject) => entry.file(resolve, reject)), path }];
  const reader = entry.createReader();
  const found = [];
  // Each call returns only some of the entries.
  for (let some = null; some === null || some.length > 0;) {
    some = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    found.push(...some);
  }
  if (found.length === 0) return [{ file: new Blob(), path: `${path}/` }];
  return (await Promise.all(found.map((each) => filesIn(each, `${path}/`)))).flat();
}

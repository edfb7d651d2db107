/** Uploads files that are chosen or dropped, with progress, and goes on with another server if one dies. */

import { ask, notify } from "../parts/dialogs.js";
import { element, fill, setText } from "../parts/elements.js";
import { plural, shownName, size, storedName, whyInvalidFileName } from "../parts/format.js";
import { icon } from "../parts/icons.js";
import { path } from "./requests.js";

const AT_ONCE = 2;
const DONE_MS = 5000;

export class Uploads {
  #page;
  #queue = [];
  #running = 0;
  #list = element("ul", {});

  constructor(servers, cluster, history, files) {
    this.#page = { servers, cluster, history, files };
    // A file that is dropped next to the target would replace the page.
    for (const type of ["dragover", "drop"]) addEventListener(type, (event) => event.preventDefault());
    addEventListener("beforeunload", (event) => this.#running > 0 && event.preventDefault());
    document.getElementById("uploads").append(this.#list);
  }

  /** Let the user choose files for a folder. */
  choose(folder) {
    const input = element("input", { type: "file", multiple: true });
    input.addEventListener("change", () =>
      this.add([...input.files].map((file) => ({ file, name: folder + file.name }))),
    );
    input.click();
  }

  /** Upload what is dropped on an element, folders included. */
  acceptDrops(target, folder, signal) {
    const highlight = (isOver) => target.classList.toggle("drop-here", isOver);
    target.addEventListener("dragover", (event) => highlight(event.dataTransfer.types.includes("Files")), { signal });
    target.addEventListener("dragleave", (event) => !target.contains(event.relatedTarget) && highlight(false), {
      signal,
    });
    target.addEventListener(
      "drop",
      async (event) => {
        highlight(false);
        const into = folder();
        // The items are only valid until this function returns for the first time.
        const items = [...event.dataTransfer.items].filter(({ kind }) => kind === "file");
        const dropped = items.map((item) => [item.webkitGetAsEntry(), item.getAsFile()]);
        const found = (
          await Promise.all(dropped.map(([entry, file]) => (entry ? filesIn(entry) : { file, name: file.name })))
        ).flat();
        this.add(found.map(({ file, name }) => ({ file, name: into + name })));
      },
      { signal },
    );
  }

  /** Upload files: `{file, name}`. Ask first if that would replace others. */
  async add(chosen) {
    const { cluster, history } = this.#page;
    const accepted = [];
    for (const { file, name } of chosen) {
      const limit = cluster.state?.max_file_bytes ?? Infinity;
      const why =
        file.size > limit
          ? `It has ${size(file.size)}; the cluster accepts up to ${size(limit)}.`
          : whyInvalidFileName(name);
      if (why === null) accepted.push({ file, name: storedName(name), version: null });
      else notify(`${file.name} can't be uploaded. ${why}`, { isProblem: true });
    }
    const existing = accepted.filter(({ name }) => history.names.get(name));
    for (const each of existing) {
      const { version, expiresAtMs } = history.names.get(each.name);
      Object.assign(each, { version, expiresAtMs });
    }
    const answer = existing.length > 0 ? await askToReplace(existing) : "replace";
    if (answer === null) return;
    this.#queue.push(...accepted.filter(({ version }) => version === null || answer === "replace"));
    this.#startNext();
  }

  #startNext() {
    while (this.#running < AT_ONCE && this.#queue.length > 0) {
      this.#running += 1;
      this.#upload(this.#queue.shift()).finally(() => {
        this.#running -= 1;
        this.#startNext();
      });
    }
  }

  async #upload({ file, name, version, expiresAtMs }) {
    const cancelled = new AbortController();
    const progress = element("progress", { max: 1, value: 0, "aria-label": `Uploading ${shownName(name)}` });
    const state = element("span", { class: "state" }, "Starting…");
    const close = element(
      "button",
      { class: "plain", "aria-label": `Cancel ${shownName(name)}`, onclick: () => cancelled.abort() },
      icon("close"),
    );
    const row = element("li", {}, element("span", { class: "name" }, shownName(name)), state, close, progress);
    this.#list.append(row);
    const show = (sent) => {
      progress.value = file.size === 0 ? 1 : sent / file.size;
      setText(state, sent < file.size ? `${size(sent)} of ${size(file.size)}` : "Saving…");
    };
    const { servers, files } = this.#page;
    const headers = files.headers(version, expiresAtMs);
    try {
      const attempt = (base, givenUp) => {
        const all = { ...servers.headers(base, "PUT"), ...headers };
        return send(new URL(path(name), base), file, all, show, [givenUp, cancelled.signal]);
      };
      let status;
      do status = await servers.onAnyServer(attempt, cancelled.signal);
      while (status === 401 && (await servers.signIn()));
      // After a lost connection, the file may be there already.
      if (status >= 400 && !(status === 412 && (await files.has(name, file)))) throw new Error(explain(status));
      progress.remove();
      row.classList.add("done");
      fill(state, icon("check"), `${size(file.size)}`);
      setTimeout(() => row.remove(), DONE_MS);
    } catch (error) {
      if (cancelled.signal.aborted) return row.remove();
      row.classList.add("failed");
      progress.remove();
      fill(state, error.message);
      const again = () => (row.remove(), this.add([{ file, name }]));
      state.after(element("button", { onclick: again }, "Try again"));
      close.addEventListener("click", () => row.remove());
    }
  }
}

/** Send a file, and return the status. XMLHttpRequest tells the progress of uploads, which fetch doesn't. */
function send(url, file, headers, show, signals) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open("PUT", url);
    request.withCredentials = true;
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.upload.onprogress = (event) => show(event.loaded);
    request.onload = () => resolve(request.status);
    request.onerror = () => reject(new TypeError("the connection was lost"));
    request.onabort = request.onerror;
    for (const signal of signals) signal.addEventListener("abort", () => request.abort());
    request.send(file);
  });
}

function explain(status) {
  if (status === 412) return "Somebody has changed this file meanwhile.";
  if (status === 413) return "The file is too large for this cluster.";
  if (status === 507) return "There is no room for the file, or it exceeds a quota.";
  if (status === 503) return "The servers are busy.";
  return `The server refused it with status ${status}.`;
}

async function askToReplace(existing) {
  const names = existing.slice(0, 5).map(({ name }) => element("li", {}, shownName(name)));
  return ask({
    title: `Replace ${plural(existing.length, "file")}?`,
    content: [
      element("p", {}, "These exist already. Their present content stays in the history for a while."),
      element("ul", {}, names, existing.length > 5 && element("li", {}, `and ${existing.length - 5} more`)),
    ],
    buttons: [
      { name: "skip", text: "Skip them" },
      { name: "replace", text: "Replace", kind: "main" },
    ],
  });
}

/** Return the files of a dropped file or folder, with their paths. */
async function filesIn(entry) {
  const name = entry.fullPath.slice(1);
  if (entry.isFile) return [{ file: await new Promise((resolve, reject) => entry.file(resolve, reject)), name }];
  const reader = entry.createReader();
  const found = [];
  // Each call returns only some of the entries.
  for (let some = null; some === null || some.length > 0;) {
    some = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    found.push(...some);
  }
  return (await Promise.all(found.map(filesIn))).flat();
}

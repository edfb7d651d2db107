/** The view of one bucket: its size, its settings, the users who can reach it, and how to connect. */

import { folderAddress } from "../addresses.js";
import { isDenial } from "../connection/servers.js";
import { asFolder, shownPath } from "../files/paths.js";
import { attempt } from "../parts/dialogs.js";
import { element, fill, setText } from "../parts/elements.js";
import { sentence } from "../parts/format.js";
import { icon, labelledButton } from "../parts/icons.js";
import { changeRule, describeRule, loadRules } from "../past/rule.js";
import { UserList } from "../users/list.js";
import { clientSettings } from "../users/secrets.js";
import { changeExpiry, changePublicAccess, changeQuota, describeUploads, describeUsage, publicAccessAction } from "./changes.js";
import { connectApplication } from "./connection.js";
import { deleteBucket } from "./deletion.js";
import {
  describeExpiry,
  describeLifecycleRule,
  describeProtection,
  describePublicAccess,
  describeQuota,
  formatPolicy,
} from "./descriptions.js";
import { nameOf } from "./requests.js";

/** Wait many times as long as the last answers took, so that an open page is never a burden. */
const [PAUSE_MS_MIN, PAUSE_FACTOR] = [5000, 150];

/** One line of the settings. It is updated in place, so that its button keeps the focus. */
class Setting {
  #text = element("p", {});
  #source = element("pre", { hidden: true });
  #button;

  constructor(title, onclick) {
    this.#button = element("button", { onclick, hidden: true });
    this.element = element("li", {}, element("h3", {}, title), element("div", {}, this.#text, this.#source), this.#button);
  }

  /** Show a description, the `action` that changes it if there is one, and the `source` of a custom setting. */
  show(text, action, source = "") {
    setText(this.#text, text);
    setText(this.#button, action || "");
    setText(this.#source, source);
    this.#button.hidden = !action;
    this.#source.hidden = source === "";
  }
}

export class BucketView {
  #page;
  #bucket = null;
  #users = null;
  #closed = new AbortController();
  #loading = new AbortController();
  #timer = null;
  #title = element("h1", {});
  #usage = element("p", { class: "hint" });
  #files = element("a", { class: "button" }, icon("files"), "Browse files");
  #note = element("p", { class: "note warn", role: "status", hidden: true });
  #versioning = new Setting("Versioning", () => this.#changeRule({}));
  #protection = new Setting("Protection", () => this.#changeRule({ protects: true }));
  #publicAccess = new Setting("Public access", () => this.#change(changePublicAccess));
  #quota = new Setting("Quota", () => this.#change(changeQuota));
  #expiry = new Setting("Expiry", () => this.#change(changeExpiry));
  #connection = element("div", { class: "connection" });
  #userSpace = element("div", {});
  #delete = labelledButton("trash", "Delete this bucket", () => this.#act(deleteBucket), { class: "destructive" });
  #parts = element(
    "div",
    { class: "parts", hidden: true },
    section(
      "Settings",
      element(
        "ul",
        { class: "settings" },
        [this.#versioning, this.#protection, this.#publicAccess, this.#quota, this.#expiry].map((each) => each.element),
      ),
    ),
    this.#userSpace,
    section("How to connect", this.#connection),
    element("div", {}, this.#delete),
  );

  constructor(page) {
    this.#page = page;
    const header = element("header", {}, icon("bucket"), element("div", {}, this.#title, this.#usage), this.#files);
    this.element = element(
      "div",
      { class: "overview admin bucket", role: "region", "aria-label": "Bucket", tabindex: "0" },
      element("div", {}, header, this.#note, this.#parts),
    );
    const { signal } = this.#closed;
    page.servers.addEventListener("edit", () => this.#load(), { signal });
    page.rights.addEventListener("change", () => this.#load(), { signal });
    document.addEventListener("visibilitychange", () => this.#load(), { signal });
  }

  close() {
    this.#closed.abort();
    this.#stop();
  }

  show({ path }) {
    const bucket = asFolder(path);
    this.#bucket = bucket;
    const connect = { text: "Connect an application", run: (page) => connectApplication(page, bucket) };
    this.#users = new UserList(this.#page, this.#closed.signal, { folder: bucket, adding: connect });
    fill(this.#userSpace, this.#users.element);
    fill(this.#connection);
    setText(this.#title, shownPath(nameOf(bucket)));
    setText(this.#usage, "Loading…");
    this.#files.href = folderAddress(bucket);
    this.#parts.hidden = true;
    if (document.activeElement === document.body) this.element.focus();
    this.#load();
  }

  #stop() {
    clearTimeout(this.#timer);
    this.#loading.abort();
  }

  async #load() {
    this.#stop();
    if (document.hidden) return;
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    const beganMs = performance.now();
    try {
      await this.#update(signal);
      this.#say("");
    } catch (error) {
      if (signal.aborted) return;
      this.#say(error.status === 404 ? "There is no such bucket." : error.message);
      setText(this.#usage, "");
      this.#parts.hidden ||= [401, 403, 404].includes(error.status);
      if (isDenial(error)) return;
      this.#timer = setTimeout(() => this.#load(), PAUSE_MS_MIN);
      return;
    }
    const pauseMs = Math.max(PAUSE_MS_MIN, PAUSE_FACTOR * (performance.now() - beganMs));
    if (!signal.aborted) this.#timer = setTimeout(() => this.#load(), pauseMs);
  }

  async #update(signal) {
    const { buckets, rights, users } = this.#page;
    const bucket = this.#bucket;
    const [details, rules] = await Promise.all([buckets.details(bucket, signal), loadRules(this.#page, bucket, signal)]);
    this.#showSettings(details, rules);
    this.#userSpace.hidden = !details.is_admin;
    this.#delete.hidden = !(details.is_admin || (rights.mayChange(bucket) && !details.needs_admin_to_delete));
    this.#parts.hidden = false;
    if (details.is_admin) await this.#users.load();
    if (!this.#connection.hasChildNodes()) {
      const s3 = await users.s3Settings(signal);
      fill(this.#connection, clientSettings({ ...s3, bucket: nameOf(bucket) }));
    }
    const usage = await buckets.usage(bucket, { signal });
    setText(this.#usage, `${sentence(describeUsage(usage))} ${describeUploads(usage)}`.replace(/\. ?$/, ""));
  }

  #showSettings(details, rules) {
    const { is_admin: isAdmin, policy, lifecycle } = details;
    const bucket = this.#bucket;
    const hasOwnRule = rules.rule?.prefix === bucket;
    this.#versioning.show(describeRule(rules, "bucket"), isAdmin && (hasOwnRule ? "Change versioning" : "Set versioning"));
    this.#protection.show(describeProtection(details), isAdmin && !details.locked_days && "Protect versions");

    const policyText = policy?.is_custom ? formatPolicy(policy) : "";
    this.#publicAccess.show(describePublicAccess(details), publicAccessAction(details), policyText);

    const hasQuota = details.quota?.prefix === bucket && details.quota.bytes_max !== null;
    this.#quota.show(describeQuota(details, bucket), this.#page.rights.isAdmin && (hasQuota ? "Change quota" : "Set quota"));

    const expiryAction = lifecycle.rules.length > 0 ? "Change expiry" : "Set expiry";
    const customRules = lifecycle.is_custom ? lifecycle.rules.map(describeLifecycleRule).join("\n") : "";
    this.#expiry.show(describeExpiry(details), isAdmin && !lifecycle.is_custom && expiryAction, customRules);
  }

  #act(action) {
    return attempt(() => action(this.#page, this.#bucket));
  }

  /** Open a dialog with the current settings, which may be newer than those that are shown. */
  #change(dialog) {
    return this.#act(async (page, bucket) => dialog(page, bucket, await page.buckets.details(bucket)));
  }

  #changeRule(options) {
    return this.#act(async (page, bucket) => changeRule(page, bucket, await loadRules(page, bucket), options));
  }

  #say(text) {
    setText(this.#note, text);
    this.#note.hidden = text === "";
  }
}

function section(title, ...content) {
  return element("section", { "aria-label": title }, element("h2", {}, title), content);
}

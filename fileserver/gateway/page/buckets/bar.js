/** The bar above the files of a bucket, with its settings at a glance and the way to change them. */

import { bucketAddress } from "../addresses.js";
import { badgeList, showBadges } from "../parts/badges.js";
import { attempt } from "../parts/dialogs.js";
import { element, setText } from "../parts/elements.js";
import { icon, labelledButton } from "../parts/icons.js";
import { connectApplication } from "./connection.js";
import { isBucket } from "./requests.js";
import { BucketRights } from "./rights.js";
import { BucketSettings } from "./settings.js";

export class BucketBar {
  #page;
  /** Null while the list shows neither the top level nor a bucket. */
  #folder = null;
  #isMissing = false;
  #hint = element("span", { class: "hint" });
  #badges = badgeList();
  #link = element("a", { class: "button" }, icon("settings"), "Settings");
  #connect = labelledButton("key", "Connect an application", () =>
    attempt(() => connectApplication(this.#page, this.#folder)),
  );
  element = element(
    "div",
    { class: "bucket-bar", role: "group", "aria-label": "Bucket", hidden: true },
    this.#hint,
    this.#badges,
    element("div", { class: "buttons" }, this.#link, this.#connect),
  );

  constructor(page, signal) {
    this.#page = page;
    this.settings = new BucketSettings(page.buckets);
    this.rights = new BucketRights(page);
    this.settings.addEventListener("change", () => this.rights.expire());
    for (const source of [this.settings, this.rights]) source.addEventListener("change", () => this.#render());
    page.rights.addEventListener("change", () => this.settings.isKnown || this.#load(true), { signal });
    page.servers.addEventListener("edit", () => this.#load(true), { signal });
    const timer = setInterval(() => this.#load(), 1000);
    signal.addEventListener("abort", () => clearInterval(timer));
  }

  /** Show the bar if a folder is a bucket that exists. Keep the `settings` current there, and at the top level. */
  show(folder, isMissing) {
    this.#isMissing = isMissing;
    const shown = folder === "" || isBucket(folder ?? "") ? folder : null;
    if (shown !== this.#folder) {
      this.#folder = shown;
      this.#load();
    }
    this.#render();
  }

  #load(isUrgent = false) {
    if (this.#folder === null) return;
    if (isUrgent) this.settings.refresh();
    else this.settings.refreshIfOld();
  }

  #render() {
    const bucket = this.#folder;
    this.element.hidden = !bucket || this.#isMissing || !this.settings.isKnown;
    if (this.element.hidden) return;
    const badges = this.settings.badgesOf(bucket);
    const isPlain = badges.length === 0 && this.settings.covers(bucket);
    setText(this.#hint, isPlain ? "This bucket is private, and versioning is off." : "");
    showBadges(this.#badges, badges);
    this.#link.href = bucketAddress(bucket);
    this.#connect.hidden = !this.rights.of(bucket).isAdmin;
  }
}

/** The bar above the list of files. It creates buckets at the top level, and shows a bucket's settings inside it. */

import { folderAddress } from "../addresses.js";
import { parentOf } from "../files/paths.js";
import { pathField } from "../files/questions.js";
import { badgeList, showBadges } from "../parts/badges.js";
import { ask, attempt } from "../parts/dialogs.js";
import { element, setText } from "../parts/elements.js";
import { icon } from "../parts/icons.js";
import { changeRule, loadRules } from "../past/rule.js";
import { BucketSettings } from "./settings.js";

const NAME_RULE = "Use 3 to 63 lower-case letters, digits, hyphens and dots.";

export class BucketBar {
  #page;
  #onrule;
  /** Null while the list shows neither the top level nor a bucket. */
  #folder = null;
  /** The bucket that the user has turned out to be an admin of. */
  #administered = null;
  #hint = element("span", { class: "hint" });
  #badges = badgeList();
  #create = element("button", { onclick: () => createBucket(this.#page) }, icon("plus"), "New bucket");
  #retain = element("button", { onclick: () => attempt(() => this.#setRetention()) }, icon("shield"), "Set retention");
  element = element(
    "div",
    { class: "bucket-bar", role: "group", "aria-label": "Bucket", hidden: true },
    this.#hint,
    this.#badges,
    this.#create,
    this.#retain,
  );

  /** @param {() => void} onrule called when the user may have changed the bucket's retention rule */
  constructor(page, onrule, signal) {
    this.#page = page;
    this.#onrule = onrule;
    this.settings = new BucketSettings(page.servers);
    this.settings.addEventListener("change", () => this.#render());
    page.rights.addEventListener("change", () => this.settings.isKnown || this.#load(true), { signal });
    const timer = setInterval(() => this.#load(), 1000);
    signal.addEventListener("abort", () => clearInterval(timer));
  }

  /** Show the bar for a folder, if that is the top level or a bucket. Null hides it. */
  show(folder) {
    const shown = folder !== null && parentOf(folder) === "" ? folder : null;
    if (shown !== this.#folder) {
      this.#folder = shown;
      this.#load();
      this.#checkAdmin().catch(() => {}); // Without an answer, the button stays hidden.
    }
    this.#render();
  }

  #load(isUrgent = false) {
    if (this.#folder === null) return;
    if (isUrgent) this.settings.refresh();
    else this.settings.refreshIfOld();
  }

  async #checkAdmin() {
    const { rights, kept } = this.#page;
    const bucket = this.#folder;
    await rights.ready;
    if (!bucket || rights.isAdmin || !rights.mayChange(bucket)) return;
    if ((await kept.rules(bucket)).isAdmin) this.#administered = bucket;
    this.#render();
  }

  #render() {
    const { rights } = this.#page;
    const folder = this.#folder;
    const badges = folder ? this.settings.badgesOf(folder) : [];
    const plain = this.settings.isKnown && badges.length === 0 ? "This bucket isn't versioned." : "";
    setText(this.#hint, folder === "" ? "Each folder is a bucket." : plain);
    showBadges(this.#badges, badges);
    this.#create.hidden = folder !== "" || !rights.mayChangeIn("");
    this.#retain.hidden = !folder || !(rights.isAdmin || this.#administered === folder);
    this.element.hidden = badges.length === 0 && this.#create.hidden && this.#retain.hidden;
  }

  async #setRetention() {
    const bucket = this.#folder;
    await changeRule(this.#page, bucket, await loadRules(this.#page, bucket));
    this.#onrule();
    await this.settings.refresh();
  }
}

/** Ask for the name of a new bucket, create it and open it. */
async function createBucket({ files }) {
  const field = pathField("new-name", "", 0);
  const name = () => field.value.trim().replace(/\/$/, "");
  const pressed = await ask({
    title: "New bucket",
    content: [element("label", { for: field.id }, "Name"), field, element("p", { class: "hint" }, NAME_RULE)],
    buttons: [{ name: "create", text: "Create", kind: "main" }],
    // The server checks the rest. These characters could lead the request to another route.
    check: () => (/^[^/.][^/]*$/.test(name()) ? null : "Enter a name that has no slash, and doesn't start with a dot."),
    run: () => files.createBucket(name()),
  });
  if (pressed) location.hash = folderAddress(`${name()}/`);
}

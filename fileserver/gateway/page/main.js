/** Starts the page: creates the parts that all views share, and shows the view that the address asks for. */

import { currentAddress, folderAddress } from "./addresses.js";
import { AdminView } from "./admin/view.js";
import { createBanner } from "./banner.js";
import { Buckets } from "./buckets/requests.js";
import { BucketView } from "./buckets/view.js";
import { ChangesView } from "./changes/view.js";
import { Cluster } from "./connection/cluster.js";
import { conceal } from "./connection/concealment.js";
import { History } from "./connection/history.js";
import { Rights } from "./connection/rights.js";
import { Servers } from "./connection/servers.js";
import { Login } from "./connection/login.js";
import { shownPath } from "./files/paths.js";
import { Files } from "./files/requests.js";
import { Uploads } from "./files/uploads.js";
import { FilesView } from "./files/view.js";
import { createFrame } from "./frame.js";
import { OverviewView } from "./overview/view.js";
import { clearNotices, showWaiting } from "./parts/dialogs.js";
import { Settings } from "./parts/settings.js";
import { Kept } from "./past/requests.js";
import { PastView } from "./past/view.js";
import { handleShortcuts } from "./shortcuts.js";
import { Users } from "./users/requests.js";

const VIEWS = {
  overview: OverviewView,
  files: FilesView,
  file: FilesView,
  bucket: BucketView,
  past: PastView,
  changes: ChangesView,
  admin: AdminView,
};

const settings = new Settings();
const login = new Login(settings);
const servers = new Servers(login);
const rights = new Rights(servers, login, settings);
const cluster = new Cluster(servers);
const history = new History(servers);
const files = new Files(servers, settings);
const kept = new Kept(servers, files);
const buckets = new Buckets(servers, files);
const uploads = new Uploads(servers, cluster, files, kept, history, rights);
const users = new Users(servers);

/** What every view gets. */
const page = { settings, login, servers, rights, cluster, history, files, kept, buckets, uploads, users };

let shown = null;
/** While the user's sign-in isn't valid: the `address` that was open, and the function that will `reveal` its view. */
let suspension = null;

/** Show what the address asks for. */
function route() {
  if (suspension !== null) return;
  const address = currentAddress();
  const View = VIEWS[address.kind] ?? FilesView;
  if (!(shown instanceof View)) {
    shown?.close();
    shown = new View(page);
    document.getElementById("view").replaceChildren(shown.element);
  }
  frame.mark([PastView, BucketView].includes(View) ? FilesView : View, shownPath(address.path));
  shown.show(address);
}

function reopenView() {
  shown?.close();
  shown = null;
  route();
}

/** Load everything again, because the user now sees other files. */
function restart() {
  history.restart();
  reopenView();
}

/** Stop showing what the user may no longer see. A dialog that can't be escaped has the only copy of a secret. */
function dropForbidden() {
  for (const dialog of document.querySelectorAll("dialog[open]:not(#sign-in, [closedby=none])")) dialog.close();
  clearNotices();
  restart();
}

/** Show nothing of the user's, not even in the title or the address. Unsaved work waits in memory for the same user. */
function suspend() {
  suspension ??= { address: location.hash, reveal: conceal() };
  clearNotices();
  window.history.replaceState(null, "", folderAddress(""));
  frame.mark(FilesView, "");
}

function resume() {
  // The URLs of players and frames have the previous sign-in's share.
  const hasMedia = Boolean(shown?.element.querySelector("audio, video, iframe"));
  if (suspension !== null) {
    if (location.hash === folderAddress("")) window.history.replaceState(null, "", suspension.address || "#");
    if (hasMedia) document.getElementById("view").replaceChildren(); // Putting them back would load these URLs.
    suspension.reveal();
    suspension = null;
    if (!hasMedia) route();
  }
  if (hasMedia) reopenView();
}

/** Leave nothing of the user's in this tab. Only a reload reaches every cache and every request in progress. */
function forgetUser() {
  shown?.close();
  uploads.abandon();
  suspend();
  location.reload();
}

const frame = createFrame(page, { OverviewView, FilesView, ChangesView, AdminView });
createBanner(page);
handleShortcuts(page);
addEventListener("hashchange", route);
addEventListener("beforeunload", (event) => {
  if (settings.hasUnstoredDraft) event.preventDefault();
});
servers.addEventListener("wait", () => showWaiting(servers.isWaiting));
login.addEventListener("switch", restart);
login.addEventListener("suspend", suspend);
login.addEventListener("resume", resume);
login.addEventListener("end", forgetUser);
rights.addEventListener("change", () => history.problem && history.start());
rights.addEventListener("narrow", dropForbidden);
route();
cluster.start();
history.start();
login.check(servers).catch(() => {}); // The rights reveal an expired sign-in too.

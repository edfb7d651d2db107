/** Starts the page: creates the parts that all views share, and shows the view that the address asks for. */

import { currentAddress, folderAddress } from "./addresses.js";
import { AdminView } from "./admin/view.js";
import { createBanner } from "./banner.js";
import { Buckets } from "./buckets/requests.js";
import { BucketView } from "./buckets/view.js";
import { ChangesView } from "./changes/view.js";
import { Cluster } from "./connection/cluster.js";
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
const rights = new Rights(servers, settings);
const cluster = new Cluster(servers);
const history = new History(servers);
const files = new Files(servers, settings);
const kept = new Kept(servers, files);
const buckets = new Buckets(servers, files);
const uploads = new Uploads(servers, cluster, files);
const users = new Users(servers);

/** What every view gets. */
const page = { settings, login, servers, rights, cluster, history, files, kept, buckets, uploads, users };

let shown = null;

/** Show what the address asks for. */
function route() {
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

/** Load everything again, because another user sees other files. */
function restart() {
  shown.close();
  shown = null;
  route();
  history.start();
}

/** Leave nothing of the user's files in the browser. An editor stores its draft when it closes, so that comes first. */
function forgetUser() {
  shown.close();
  settings.dropAllDrafts();
  window.history.replaceState(null, "", folderAddress(""));
  location.reload();
}

const frame = createFrame(page, { OverviewView, FilesView, ChangesView, AdminView });
createBanner(page);
handleShortcuts(page);
addEventListener("hashchange", route);
addEventListener("beforeunload", (event) => {
  if (settings.hasUnstoredDraft) event.preventDefault();
});
login.addEventListener("switch", restart);
login.addEventListener("sign-out", forgetUser);
route();
cluster.start();
history.start();
login.greet(servers).catch(() => {}); // The name is only shown.

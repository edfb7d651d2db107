"""Servers pack their files to different degrees (see ``limits``), and no user may notice that."""

from random import Random

from tests.product.clusters import await_servers, eventually
from tests.product.model import DAY_SECONDS, require
from tests.product.steps import step
from tests.product.steps.bounds import separate_folder
from tests.product.steps.retries import check_repetition, keyed_write, send_keyed
from tests.product.steps.servers import mend, send, start
from tests.product.ways import listing
from tests.product.world import assume

_LEAVES = ("n", "n b", "n!", "n#", "n%", "n/x", "n0", "né")
"""Names that sort differently once they are escaped. A page has to respect both orders."""
_SIZES = (9, 0, 900, 9, 5000, 9, 140_000)
"""Medium files are never packed, and large ones only as references to blobs."""
_SHORT_TTL_SECONDS = 5


def _description(client, folder):
    """Return all that one server says about the files. Only the TTLs may differ from those of another."""
    files = {}
    for file in client.read_all(folder):
        info = client.info(file.name)
        sizes = len(file.content), info.size_bytes
        fields = info.version, info.identity, info.modified, info.attributes, info.expires_in_seconds > 0
        files[file.path] = hash(file.content), sizes, fields
    return files


def _compare_servers(world, folder):
    descriptions = {}
    for machine in world.here.machines:
        if machine.serves:
            world.note("fs", world.here.name, "admin", "--servers", world.address_of(machine), "ls", "-lR", folder)
            login = world.here.login()._replace(servers=(machine.address,))
            descriptions[machine.directory.name] = _description(world.way("client", login).client, folder)
    for path in sorted({path for files in descriptions.values() for path in files}):
        shown = {server: files.get(path) for server, files in descriptions.items()}
        first, *others = shown.values()
        require(all(each == first for each in others), f"the servers differ about {path}: {shown}")


@step(weight=3)
def compare_servers(world):
    _compare_servers(world, world.top)


class _Crowd:
    """Enough files for a dozen pages, in a folder of their own. `files` has the content that each should have."""

    def __init__(self, world, folder):
        self._world, self.folder = world, folder
        self.files: dict[str, bytes] = {}
        paths = [f"{folder}{part}/{leaf}" for part in "pqr" for leaf in _LEAVES]
        Random(0).shuffle(paths)
        for number, path in enumerate(paths):
            self.write(path, _SIZES[number % len(_SIZES)])

    def do(self, method, *words, data=None):
        require(not self._world.via("client", method, *words, data=data).status, f"{method} has failed")

    def write(self, path, size):
        data = self._world.data(size)
        self.do("write", path, data=data)
        self.files[path] = data.content

    def change_some(self):
        """Leave gaps in most pages, and give the remaining files attributes, deadlines and former names."""
        for number, path in enumerate(sorted(self.files)):
            match number % 6:
                case 0:
                    self.do("delete", path)
                    del self.files[path]
                case 1:
                    self.do("rename", path, f"{path}~")
                    self.files[f"{path}~"] = self.files.pop(path)
                case 2:
                    self.do("make_private", path)
                case 3:
                    self.do("touch", path, DAY_SECONDS)
                case 4:
                    self.write(path, 10)

    def under(self, prefix):
        return {path: content for path, content in sorted(self.files.items()) if path.startswith(prefix)}

    def check(self):
        world = self._world
        for prefix in (self.folder, f"{self.folder}q/n", f"{self.folder}q/n "):
            wanted = listing((path, len(content)) for path, content in self.under(prefix).items())
            shown = world.via("http", "list", prefix).output
            require(shown == wanted, f"the listing of {prefix} is {shown}, not {wanted}")
        admin = world.admin(world.here)
        wrong = [path for path, content in self.files.items() if admin.read(path).content != content]
        require(not wrong, f"{wrong} have other content")
        _compare_servers(world, self.folder)

    def check_quota(self):
        """Check that a quota has counted exactly the files that exist."""
        quotas = self._world.admin(self._world.here).users.quotas()
        quota = next(each for each in quotas if each.prefix.decode() == self.folder)
        wanted = len(self.files), sum(map(len, self.files.values()))
        require((quota.used_files, quota.used_bytes) == wanted, f"{quota} doesn't count {wanted} files and bytes")


@step(weight=0.3)
def crowd_folder(world):
    """Requests for ranges of names find each file once, whichever pages they begin and end in."""
    with separate_folder(world) as folder:
        crowd = _Crowd(world, folder)
        crowd.check()
        crowd.change_some()
        world.manage("quota", folder, "--files", 1000)
        crowd.check_quota()
        crowd.check()
        crowd.do("rename_all", f"{folder}p/", f"{folder}s/")
        for path in crowd.under(f"{folder}p/"):
            crowd.files[path.replace(f"{folder}p/", f"{folder}s/")] = crowd.files.pop(path)
        crowd.do("delete_all", f"{folder}r/")
        for path in crowd.under(f"{folder}r/"):
            del crowd.files[path]
        crowd.check_quota()
        crowd.check()
        world.manage("quota", folder, "--none")


@step(weight=0.5, is_costly=True)
def restart_from_snapshots(world):
    """Snapshots preserve files with their deadlines, deletions and quotas, and the receipts of keys."""
    assume(world.here is world.main)
    mend(world)
    with separate_folder(world) as folder:
        crowd = _Crowd(world, folder)
        world.manage("quota", folder, "--files", 1000)
        crowd.change_some()
        request = keyed_write(world, f"{folder}keyed")
        first = send_keyed(world, request)
        crowd.write(f"{folder}keyed", 10)
        before = _description(world.admin(world.here), folder)
        crowd.do("write_expiring", f"{folder}brief", _SHORT_TTL_SECONDS, data=world.data(9))
        for path in sorted(crowd.files)[1::4]:  # Delete last, since a write would close the gaps in its page.
            crowd.do("delete", path)
            del crowd.files[path], before[path]
        _restart_after_snapshots(world, f"{folder}keyed")
        # Unlike a read, a quota counts an overdue file until the store has really removed it.
        world.note("sleep", _SHORT_TTL_SECONDS)
        eventually(lambda: crowd.check_quota() is None, "a file doesn't expire after a restart, or a quota is wrong")
        require(_description(world.admin(world.here), folder) == before, "a restart has changed files")
        check_repetition(world, request, first)
        crowd.change_some()
        crowd.check()
        world.manage("quota", folder, "--none")


def _restart_after_snapshots(world, overwritten):
    """A purge makes each server write a snapshot, in order to erase its log."""
    machines = world.main.machines
    index = max(machine.status()["last_index"] for machine in machines)
    world.manage("purge", overwritten)
    world.note("sleep", 3)
    eventually(lambda: all(each.status()["first_index"] > index for each in machines), "a purge causes no snapshot")
    for machine in machines:
        send(world, machine, "KILL")
    for machine in machines:
        start(world, machine)
    await_servers(machines)

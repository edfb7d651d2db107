"""Two clusters and a user's machine, which steps act on. Each action is also noted as a line for a shell.

The clusters outlive an example, since starting them takes seconds. Each example has a new folder in both.
"""

import errno
import fcntl
import os
import re
import shlex
import shutil
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

from fileserver.client import Client, ClientError, LockHeldError
from tests.product import audit, clusters
from tests.product.clusters import PATIENCE_SECONDS, DeployedCluster, Login, eventually
from tests.product.limits import PROGRAM, small_limits
from tests.product.losses import TAKING_BACK, folder_in, is_refused_for_loss, run_without_loss
from tests.product.model import NAMES, Broken, File, Instant, Intent, Model, Protection, Tree, check_outcome, require
from tests.product.protection import check_protected
from tests.product.ways import REFUSALS, WAYS, Gateway, Way, as_argument, listing
from tests.support import ports
from tests.support.mounts import Mounted, why_no_mounts
from tests.support.processes import Process
from tests.support.programs import invoke

_ADMIN_TOKEN = "k7Qx2mVd9Lp4Zr8Tb1Nw6Hc3"


class Skipped(Exception):
    """A step makes no sense in this state."""


def assume(condition: object) -> None:
    if not condition:
        raise Skipped


class Result(NamedTuple):
    status: int
    output: bytes = b""
    errors: str = ""
    exception: Exception | None = None
    """What a library has raised."""


class Computed(str):
    """An argument whose value differs in a replay, with the shell's expression for it."""

    __slots__ = ("expression",)

    def __new__(cls, value: object, expression: str):
        word = super().__new__(cls, value)
        word.expression = expression
        return word


class Data(NamedTuple):
    """Content that no other step writes, and the shell command that prints that content."""

    content: bytes
    command: str


class OpenFile(NamedTuple):
    descriptor: int
    number: int
    """The descriptor in a shell."""
    name: str
    is_locked: bool
    identity: int
    generation: int


class World(ExitStack):
    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory, self.local = directory, directory / "local"
        self.ports = ports.reserve()
        self.callback(self.ports.release)
        self.main = DeployedCluster(directory / "main", self.ports.first)
        self.other = DeployedCluster(directory / "other", self.ports.first + 8)
        self.commands_run: set[str] = set()
        self.excuses = 0
        """How many commands have failed where the model allows both outcomes. Such a command proves little."""
        self.cleanups = ExitStack()
        """What to end with the example."""
        self._ways: dict[tuple[str, Login], Way] = {}
        self._listings: dict[DeployedCluster, set[tuple]] = {}
        """The paths, versions and expiries of each cluster's last dump."""
        self._examples = 0
        (directory / "admin.token").write_text(_ADMIN_TOKEN)
        variables = {name: value for name, value in os.environ.items() if not name.startswith("QUINTET_")}
        variables |= {
            name: str(directory / "home") for name in ("XDG_CONFIG_HOME", "XDG_STATE_HOME", "_QUINTET_DEFAULT_DIR")
        }
        variables["QUINTET_UNRELEASED"] = os.environ.get("QUINTET_UNRELEASED", "1")
        variables |= {"QUINTET_TO_USER": "admin", "QUINTET_TO_TOKEN": _ADMIN_TOKEN}
        self.enter_context(patch.dict(os.environ, variables, clear=True))
        self.callback(self._erase, self.main, self.other)

    # Examples

    def begin(self) -> None:
        """Prepare an example. `replay` begins in the same state."""
        self._examples += 1
        self.top = f"ex{self._examples}/"
        """The example's folder, which is also a bucket."""
        self.here, self.there = self.main, self.other
        """The cluster that users work with, and the other one."""
        self.user = "admin"
        self.notes: dict[object, Any] = {}
        """What steps remember for later ones, by subject."""
        self.unchecked: DeployedCluster | None = None
        """The target of a running standby, which changes at any time."""
        self.detour: Callable[..., Result] | None = None
        """What runs commands instead of `fs`, as when the user sits behind a tunnel."""
        self.lines: list[str] = []
        self.last = Result(0)
        self._numbers = 0
        self._renew_clusters()
        for cluster in (self.main, self.other):
            cluster.model, cluster.generation, cluster.is_spoilt = Model(), 0, False
            self.admin(cluster).write(self.top, b"")
            self._remember(cluster, self.observe(cluster))
        shutil.rmtree(self.local, ignore_errors=True)
        self.local.mkdir()

    def _renew_clusters(self) -> None:
        spoilt = [each for each in (self.main, self.other) if each.is_spoilt]
        self._erase(*spoilt)
        if self.other.image.exists():
            for cluster in spoilt:
                cluster.start_image()
        else:
            clusters.found({self.main: 3, self.other: 1}, self.directory / "admin.token")
            for cluster in spoilt:
                self.make_users(cluster)
                cluster.save_image()
        for cluster in spoilt:
            clusters.await_servers(cluster.machines)

    def end(self) -> None:
        """Remove what an example has left, so that the next one doesn't depend on it."""
        self.cleanups.close()
        for cluster in (self.main, self.other):
            cluster.check_logs()
            if not cluster.model.lacks_room:
                audit.check_everywhere(cluster)
            if cluster.is_spoilt:
                continue
            if cluster.model.protection.is_used:
                self.unlock(cluster)
            admin = self.admin(cluster)
            _delete_with_locks(admin, self.top)
            for rule in admin.rules(self.top):
                if rule.state != "ended":
                    admin.stop_keeping(rule.prefix)
                admin.purge_all(rule.prefix)
            for prefix in cluster.model.quotas:
                admin.users.set_quota(self.top + prefix)
            if "anyone" in cluster.model.permissions:
                admin.users.remove("anyone")

    def make_users(self, cluster: DeployedCluster) -> None:
        """Give a new cluster the user anna, without permissions, and keys for S3."""
        users = self.admin(cluster).users
        (cluster.directory / "anna.token").write_text(users.add("anna"))
        for user in ("admin", "anna"):
            (cluster.directory / f"{user}.key").write_text(users.new_key(user))

    def _erase(self, *doomed: DeployedCluster) -> None:
        with ExitStack() as stack:
            for cluster in doomed:
                stack.callback(cluster.erase)
                stack.callback(cluster.unmount)
                stack.callback(self.disconnect)
            self.cleanups.close()

    def disconnect(self) -> None:
        while self._ways:
            self._ways.popitem()[1].close()

    # Lines for a shell

    def note(self, *words: object, before: str = "", after: str = "") -> None:
        """Note a command. ``before`` and ``after`` are the shell's own syntax."""
        quoted = [getattr(word, "expression", None) or shlex.quote(str(word)) for word in words]
        self.lines.append(" ".join(filter(None, (before, *quoted, after))).replace(f"{self.directory}/", ""))

    def script(self) -> str:
        """Return the example's lines, without variables that nothing uses."""
        text = re.sub(rf"\b{self.top[:-1]}\b", "ex1", "\n".join(self.lines))  # A bucket's name has no slash.
        used = {*re.findall(r"\$(\w+)", text)}
        return "".join(
            f"{it}\n" for it in text.splitlines() if not (set_ := re.match(r"(V\w+)=", it)) or set_[1] in used
        )

    def number(self) -> int:
        """Return a number that the example hasn't used."""
        self._numbers += 1
        return self._numbers

    def data(self, size_bytes: int) -> Data:
        word = f"x{self.number()}"
        return Data((f"{word}\n".encode() * size_bytes)[:size_bytes], f"yes {word} | head -c {size_bytes}")

    def version_of(self, instant: Instant) -> Computed:
        return Computed(instant.version, f"$V{self.here.name}{self.here.model.instants.index(instant)}")

    def id_of(self, machine: clusters.Machine) -> Computed:
        """Machines join side by side, so their ids differ from run to run."""
        return Computed(machine.server_id, f"$(setting id {machine.directory})")

    def address_of(self, *machines: clusters.Machine) -> Computed:
        shown = (f"{it.address.split(':')[0]}:$((PORT + {it.port - self.ports.first}))" for it in machines)
        return Computed(",".join(it.address for it in machines), ",".join(shown))

    # Actions

    @property
    def model(self) -> Model:
        return self.here.model

    @property
    def visible(self) -> Tree:
        return self.model.seen_by(self.user)

    def run(self, program: str, *words: object, content: bytes = b"") -> Result:
        """Run a program in this process, which takes a fifth of the time of a fork."""
        with small_limits({program, *map(str, words)}):
            done = invoke(program, *words, content=content)
        self.last = Result(done.returncode, done.stdout, done.stderr.decode())
        return self.last

    def fs(
        self,
        *words: object,
        on: DeployedCluster | None = None,
        user: str = "",
        data: Data | None = None,
        into: Path | None = None,
    ) -> Result:
        """Run ``bin/fs``, by default as the present user of the present cluster."""
        words = self._spelled(words)
        if self.detour:
            return self.detour(*words, data=data)
        if words[0] in ("keep", "quota") and audit.event_of(words) and "--json" not in words:
            words += ("--json",)  # The output then says whether the audit log must have a new line.
        options = self._note_fs(words, on, user, f"{data.command} |" if data else "", f"> {into}" if into else "")
        cluster, event = on or self.here, audit.event_of(words)
        before = audit.changes(cluster) if event else set()
        with self.using(cluster, self.user):
            content = data.content if data else b""
            result = run_without_loss(self, words, lambda: self.run("fs", *options, *words, content=content))
        if words[0] in TAKING_BACK and is_refused_for_loss(result):
            self._check_loss_is_possible(folder_in(self, words))
            return self.fs(*words, "--yes", on=on, user=user)
        is_repetition = result.output == b'{"changed": false}\n'
        if event and not result.status and not is_repetition and not cluster.model.lacks_room:
            audit.check_recorded(cluster, event, before)
        if into:
            into.write_bytes(result.output)
        return result

    def manage(self, *words: object, **options: Any) -> Result:
        """Run ``bin/fs`` as the admin, and check that it succeeds."""
        result = self.fs(*words, user="admin", **options)
        require(result.status == 0, "the admin's command has failed")
        return result

    def as_operator(self, cluster: DeployedCluster, *words: object, into: Path | None = None) -> Result:
        """Run ``bin/fs`` on the machine of a running server, as its operator."""
        machine = next(each for each in cluster.machines if each.serves)
        options = "--servers", self.address_of(machine), "--ca", cluster.login().authority, "--user", "operator"
        self.commands_run |= {" ".join(map(str, words[:length])) for length in (1, 2)}
        words = *options, "--timeout", PATIENCE_SECONDS, *words
        self.note("plain_fs", *words, after=f"> {into}" if into else "")
        result = self.run("fs", *words)
        if into:
            into.write_bytes(result.output)
        return result

    def unlock(self, cluster: DeployedCluster) -> None:
        """Lift all protection in the example's folder, as the operator."""
        before = audit.changes(cluster)
        require(
            not self.as_operator(cluster, "keep", self.top, "--unlock").status, "the operator can't lift protection"
        )
        if not cluster.model.lacks_room:
            audit.check_recorded(cluster, "unlocked", before)
        cluster.model.protection = Protection()

    def start_fs(self, *words: object, pause_seconds: float = 3) -> tuple[Process, Path]:
        """Start ``bin/fs`` in the background. Return the process and its output file.

        In a shell, the variable with that file's name has the process id.
        """
        words = self._spelled(words)
        output = self.directory / f"P{self.number()}"
        options = self._note_fs(words, None, "", "spawn", f"& {output.name}=$!; connected $!; sleep {pause_seconds}")
        process = self.cleanups.enter_context(clusters.spawn("fs", *options, *words, output=output))
        self.cleanups.callback(process.kill)
        return process, output

    def end_program(self, process: Process, output: Path, signal_name: str) -> None:
        """Send a signal to a program of `start_fs`, and wait for its end."""
        self.note(before=f"kill -{signal_name} ${output.name}; wait ${output.name}")
        process.send_signal(signal.Signals[f"SIG{signal_name}"])
        self.last = Result(process.wait(PATIENCE_SECONDS), errors=output.with_suffix(".err").read_text())
        require("Traceback" not in self.last.errors or signal_name == "INT", "the program has printed a traceback")

    def _spelled(self, words: tuple) -> tuple:
        """Return a command with its paths as it takes them. What is already a name has another type, and stays."""
        if words[0] in ("put", "get"):
            return words
        return tuple(as_argument(word) if type(word) is str and word.startswith(self.top) else word for word in words)

    def _note_fs(self, words: tuple, cluster: DeployedCluster | None, user: str, before: str, after: str) -> list[str]:
        cluster, user = cluster or self.here, user or self.user
        self.note("fs", cluster.name, user, *words, before=before, after=after)
        self.commands_run |= {" ".join(map(str, words[:length])) for length in (1, 2)}
        return cluster.login(user).options()

    def via(self, way: str, method: str, *words: object, data: Data | None = None, user: str = "") -> Result:
        """Do something to a file through one of `WAYS`, or through the command of ``bin/fs`` with that name."""
        if way == "fs":
            return self.fs(method, *words, *["--empty"] * (data is not None and not data.content), data=data, user=user)
        if way == "mount":
            self.await_mount()
        if issubclass(WAYS[way], Gateway):
            self.way("http", self.here.login()).await_gateway()
        user = user or self.user
        self.note("via", way, self.here.name, user, method, *words, before=f"{data.command} |" if data else "")
        action = getattr(self.way(way, self.here.login(user)), method)

        def act() -> Result:
            try:
                return Result(0, action(*words, *([data.content] if data else [])) or b"")
            except REFUSALS as error:
                return Result(2, errors=f"{error!r}: {error}", exception=error)

        self.last = run_without_loss(self, (method, *words), act)
        if method in TAKING_BACK and is_refused_for_loss(self.last):
            self._check_loss_is_possible(folder_in(self, words))
            return self.via(way, method, *words, "allow_loss", user=user)
        return self.last

    def _check_loss_is_possible(self, folder: str) -> None:
        """A user insists after such a refusal. It is never needed under a rule for all files."""
        states = {rule.prefix: rule.state for rule in self.admin(self.here).rules(folder)}
        is_all_kept = folder.encode() in states and {*states.values()} == {"keeping"}
        require(not is_all_kept, "a loss is announced, although a rule keeps every version")

    def way(self, name: str, login: Login) -> Way:
        if (name, login) not in self._ways:
            self._ways[name, login] = WAYS[name](login)
        return self._ways[name, login]

    def admin(self, cluster: DeployedCluster) -> Client:
        return self.way("client", cluster.login()).client

    def await_mount(self) -> None:
        """Mount the present cluster if needed. Wait until the mount shows the model's files."""
        assume(self.user == "admin" and not why_no_mounts())
        cluster, login = self.here, self.here.login()
        if cluster.mount is None:
            place, options = cluster.directory / "mnt", login.options()[2:]
            cluster.mount = Mounted(
                login.servers, place, options=options, program=(*PROGRAM, "fs"), env=clusters.environment()
            )
            cluster.mount.ready()
        self.commands_run.add("mount")
        if cluster.mount not in self.notes:
            self.notes[cluster.mount] = []  # The open files.
            self.note("mounted", cluster.name)
        tree = self.model.tree
        wanted = self.listing({name: file for name, file in tree.files.items() if not tree.has_folder(f"{name}/")})

        def is_current() -> bool:
            try:
                shown = self.way("mount", login).list(self.top)
            except OSError as error:
                raise Broken(repr(error)) from None
            require(shown == wanted, f"the mount has {shown}, and the cluster {wanted}")
            for name in (*NAMES, "a/d", "z", ""):  # A listing doesn't use the kernel's cache of names.
                path, is_folder = cluster.directory / "mnt" / self.top / name, tree.has_folder(f"{name}/".lstrip("/"))
                kinds = os.path.isdir(path), os.path.isfile(path)
                require(kinds == (is_folder, name in tree.files and not is_folder), f"'{name}' is out of date")
            return True

        cluster.check_processes()
        eventually(is_current, "the mount shows other files")
        self._release_lost_locks(cluster)

    def _release_lost_locks(self, cluster: DeployedCluster) -> None:
        """Check that a mount is fenced if it held a lock when its cluster was replaced, and end that as programs do."""
        files: list[OpenFile] = self.notes[cluster.mount]
        for position, file in enumerate(files):
            if not file.is_locked or file.generation == cluster.generation:
                continue
            self.note("touch", path := cluster.directory / "mnt" / "fenced")
            try:
                path.touch()
            except OSError as error:
                require(error.errno == errno.EIO, f"a mount that has lost a lock reports {error!r}")
            else:
                raise Broken("a mount that has lost a lock still makes changes")
            self.note("flock", "-u", file.number)
            fcntl.flock(file.descriptor, fcntl.LOCK_UN)
            files[position] = file._replace(is_locked=False)

    def unmount(self, cluster: DeployedCluster) -> None:
        if cluster.mount is not None:
            self.note("unmount", cluster.name)
            cluster.unmount()

    def listing(self, files: dict[str, File]) -> bytes:
        return listing((self.top + name, len(file.content)) for name, file in sorted(files.items()))

    @contextmanager
    def using(self, cluster: DeployedCluster, user: str = "admin") -> Iterator[None]:
        """Act on a cluster, as a user, for the length of a ``with`` block."""
        before = self.here, self.there, self.user
        self.here, self.there, self.user = cluster, self.other if cluster is self.main else self.main, user
        yield
        self.here, self.there, self.user = before

    # Checks

    def observe(self, cluster: DeployedCluster) -> Instant:
        """Return what a cluster really has."""

        def dump() -> Instant:
            files, markers = {}, set()
            self._listings[cluster] = summaries = set()
            try:
                with self.admin(cluster).dump(self.top) as entries:
                    for entry in entries:
                        name, attributes = entry.path.removeprefix(self.top), entry.attributes
                        summaries.add(_summary(entry))
                        if entry.path.endswith("/"):
                            markers.add(name)
                            continue
                        is_private = attributes.get("mode", "").endswith("600")
                        tags = attributes.get("x-amz-tagging", "")
                        expires, has_mark = entry.expires_in_seconds > 0, "quintet-lock" in attributes
                        files[name] = File(entries.read(), expires, has_mark, is_private, tags)
                    return Instant(entries.version, Tree(files, markers))
            except ClientError as error:  # A dump ends with its server's contact to the leader.
                raise Broken(repr(error)) from None

        return eventually(dump, f"{cluster.name} can't be read")

    def derived(self, file: File) -> File:
        """Return what any change but a renewal inherits from a file: everything except being a lock."""
        return file._replace(has_lock_mark=False)

    def touched(self, file: File, seconds: int) -> File:
        """Return a file after a touch, which renews a lock or turns it into data."""
        return file._replace(expires=True) if seconds else self.derived(file)._replace(expires=False)

    def edited(self, old: File, content: bytes) -> File:
        """Return a file after an edit."""
        return self.derived(old)._replace(content=content)

    def expect(self, result: Result, intent: Intent) -> None:
        """Check what a command has done to the present cluster, and bring the model up to date."""
        now = self.observe(self.here)
        had_to_fail = self.model.check_change(self.user, now.tree, result.status, intent)
        if result.status and not had_to_fail:
            self.excuses += 1
        self._remember(self.here, now)

    def free_name(self, name: str) -> None:
        """Delete a file if it exists, even if it is a held lock."""
        if name in self.model.tree.files:
            result = self.via("client", "delete_current", self.top + name)
            self.expect(result, Intent({name: None}, names_version=True))

    def break_lock(self, name: str) -> None:
        """Free a name of a held lock, for a step that has to change that file."""
        if self.model.tree.has_lock(name):
            self.free_name(name)

    def adopt(self, cluster: DeployedCluster) -> Tree:
        """Take a cluster's files as they are. The caller checks them."""
        self._remember(cluster, self.observe(cluster))
        return cluster.model.tree

    def check_rest(self, *, reads_content: bool) -> None:
        """Check that nothing has happened which no step has expected.

        A dump needs a new connection, and costs ten times as much as the listing that usually shows no change.
        """
        for cluster in (self.main, self.other):
            cluster.check_processes()
            if cluster is not self.unchecked and (reads_content or self._has_changed(cluster)):
                now = self.observe(cluster)
                try:
                    check_outcome(cluster.model.tree, now.tree, 0, Intent())
                except Broken as error:
                    raise Broken(f"{cluster.name} has changed unasked: {error}") from None
                self._remember(cluster, now)
            if cluster is not self.unchecked and cluster.model.protection.is_used:
                with self.using(cluster):
                    check_protected(self, reads_content=reads_content)

    def _has_changed(self, cluster: DeployedCluster) -> bool:
        return {*map(_summary, self.admin(cluster).list(self.top))} != self._listings[cluster]

    def _remember(self, cluster: DeployedCluster, now: Instant) -> None:
        model = cluster.model
        if not model.instants or now.tree != model.tree:
            self.note(before=f"V{cluster.name}{len(model.instants)}=$(version {cluster.name})")
            model.instants.append(now)
        for name, file in now.tree.files.items():
            old = model.tree.files.get(name)
            if old and old.has_lock_mark and old.content == file.content and old.is_lock != file.is_lock:
                model.converted_locks.add(file.content)
        model.tree = now.tree


def _delete_with_locks(admin: Client, folder: str) -> None:
    """Delete a folder. Its held locks have to be named with their versions."""
    try:
        admin.delete_all(folder)
    except LockHeldError:
        for file in admin.list(folder):
            if file.expires_in_seconds:
                admin.delete(file.name, file.version, missing_ok=True)
        admin.delete_all(folder)


def _summary(file: Any) -> tuple:
    return file.path, file.version, file.expires_in_seconds > 0

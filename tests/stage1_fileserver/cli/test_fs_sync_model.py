"""Random histories of ``bin/fs put`` and ``get``, checked against a model of the three trees.

People edit the source and the target, another program writes over S3, and runs are killed. ``SYNC_EXAMPLES=2000`` tries
that many new histories for each kind of target, instead of the same few.
"""

from __future__ import annotations

import errno
import json
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest
from hypothesis import HealthCheck, Phase, given, note, settings
from hypothesis import strategies as st

from fileserver.client import Client
from tests.stage1_fileserver.cli.syncing import client, exfat, running, s3  # noqa: F401 - fixtures
from tests.support.effort import examples, first
from tests.support.programs import invoke
from tests.support.without_raft import Server

pytestmark = pytest.mark.full

# ruff: noqa: F811

EXAMPLES = int(os.environ.get("SYNC_EXAMPLES", "0"))
LARGE = 300_000


class Entry(NamedTuple):
    """A file, link or directory. None stands for what its writer hasn't stored."""

    kind: str
    content: bytes = b""
    mode: int | None = None
    mtime_ns: int | None = None

    def __repr__(self) -> str:
        return f"<{self.kind} {self.content[:20]!r} ({len(self.content)} bytes) {self.mode or 0:o} {self.mtime_ns}>"


Tree = dict[str, Entry]
"""By path. That of a directory ends in a slash."""


class Edit(NamedTuple):
    side: str
    path: str
    entry: Entry | None


class Sync(NamedTuple):
    command: str
    deletes: bool = False
    excludes: bool = False
    is_forced: bool = False
    allows_all_links: bool = False
    killed_after: int | None = None
    """How many calls of the file system succeed."""

    def is_excluded(self, path: str) -> bool:
        return self.excludes and "x y" in path.split("/")


class Killed(Exception):
    """The program has ended, so none of its further calls has an effect."""


PATHS = st.lists(st.sampled_from(["a", "a", "A", "b", "x y"]), min_size=1, max_size=3).map("/".join)
TIMES = st.sampled_from([1_600_000_000 * 10**9, 1_600_000_001_123_456_789])
CONTENTS = st.sampled_from([b"1", b"2", b"", b"22", b"1", b"2", b"1" * LARGE, b"2" * LARGE])
TARGETS = st.sampled_from([b"b", b".", b"..", b"a/b", b"a/../..", b"../outside", b"../../outside/f"])
FILES = st.builds(Entry, st.just("file"), CONTENTS, st.sampled_from([0o644, 0o600, 0o755, 0o440]), TIMES)
ENTRIES = st.one_of(
    FILES,
    FILES.map(lambda entry: entry),  # Files are twice as likely.
    st.sampled_from([Entry("directory", b"", mode) for mode in (0o755, 0o700, 0o770, 0o1777)]),
    TARGETS.map(lambda target: Entry("link", target)),
    st.none(),
)
EDITS = st.builds(Edit, st.sampled_from(["source"] * 3 + ["target"] * 2 + ["aws", "rclone", "s3fs"]), PATHS, ENTRIES)
RARELY = st.sampled_from([False, False, False, True])
KILLS = st.none() | st.none().map(lambda _: None) | st.integers(0, 80)
SYNCS = st.builds(Sync, st.sampled_from(["put", "get"]), st.booleans(), RARELY, RARELY, RARELY, KILLS)
ROUNDS = st.tuples(st.lists(EDITS, min_size=2, max_size=8), st.lists(SYNCS, min_size=1, max_size=3))


def lineage(path: str) -> list[str]:
    """Return a path and the directories above it."""
    return [path[: at + 1] for at, character in enumerate(path[:-1]) if character == "/"] + [path]


def twin(path: str) -> str:
    """Return the directory with the name of a file, or the other way round."""
    return path[:-1] if path.endswith("/") else f"{path}/"


def local_tree(root: Path) -> Tree:
    tree = {}
    for directory, directories, files in os.walk(root):
        for path in (Path(directory, name) for name in directories + files):
            status, name = path.lstat(), str(path.relative_to(root))
            if stat.S_ISLNK(status.st_mode):
                tree[name] = Entry("link", os.readlink(bytes(path)))
            elif stat.S_ISDIR(status.st_mode):
                tree[f"{name}/"] = Entry("directory", b"", stat.S_IMODE(status.st_mode))
            else:
                tree[name] = Entry("file", path.read_bytes(), stat.S_IMODE(status.st_mode), status.st_mtime_ns)
    return tree


def remote_tree(client: Client) -> Tree:
    tree = {}
    for file in client.dir("t/", recursive=True):
        if not (path := file.path.removeprefix("t/")):
            continue
        for folder in lineage(path)[:-1]:
            tree.setdefault(folder, Entry("directory"))
        text, content = file.attributes.get("mode"), client.read(file.name).content
        # A mode can outlive its writer's other attributes, so only the type in it tells octal from s3fs's decimal.
        is_octal = text is not None and text.lstrip("0").startswith("4" if path.endswith("/") else "1")
        mode = None if text is None else int(text, 8 if is_octal else 10)
        if path.endswith("/"):
            tree[path] = Entry("directory", b"", mode and stat.S_IMODE(mode))
        elif mode and stat.S_ISLNK(mode):
            tree[path] = Entry("link", content)
        else:
            mtime = file.attributes.get("mtime")
            tree[path] = Entry("file", content, mode and stat.S_IMODE(mode), mtime and int(mtime.replace(".", "")))
    return tree


@contextmanager
def file_system(quirk: str, killed_after: int | None) -> Iterator[None]:
    """Let the calls that this process makes on descriptors behave like those of another file system."""
    calls = 0

    def spelled(name: bytes, directory: int | None) -> bytes:
        if quirk != "ignores case" or directory is None:
            return name
        return next((each for each in map(os.fsencode, os.listdir(directory)) if each.lower() == name.lower()), name)

    def wrapped(function: Callable, name: str) -> Callable:
        def call(*arguments, **options):
            nonlocal calls
            arguments = [*arguments]
            if isinstance(arguments[0], int) or any(key.endswith("dir_fd") for key in options):
                calls += 1
                if killed_after is not None and calls > killed_after:
                    raise Killed
            if name == "fchmod" and quirk == "refuses chmod":
                raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
            if name == "utime" and quirk == "rounds times":
                options["ns"] = tuple(each - each % (2 * 10**9) for each in options["ns"])
            if name == "rename":
                arguments = [spelled(each, options.get("src_dir_fd")) for each in arguments]
            else:
                at = int(name == "symlink")
                arguments[at] = spelled(arguments[at], options.get("dir_fd"))
            return function(*arguments, **options)

        return call

    names = ("open", "lstat", "readlink", "mkdir", "symlink", "rename", "unlink", "rmdir", "fchmod", "utime")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "fileserver.client.transfer.target._in_progress", set()
        )  # A killed process takes its memory along.
        for name in names:
            patch.setattr(os, name, wrapped(getattr(os, name), name))
        yield


class World:
    def __init__(self, running: Server, client: Client, home: Path, disk: Path, quirk: str) -> None:
        self.running, self.client, self.quirk = running, client, quirk
        self.source, self.target, self.disk = home / "source", disk / "target", disk
        self.ignores_case = quirk in ("ignores case", "exFAT")
        for directory in (self.source, self.target, disk / "outside"):
            directory.mkdir()
        (disk / "outside/f").write_bytes(b"not ours")
        client.delete_all("t/")
        client.write("t/", b"")

    def edit(self, edit: Edit) -> None:
        if edit.side in ("source", "target"):
            with suppress(*[OSError] * (self.quirk == "exFAT")):
                self._edit_locally(getattr(self, edit.side), edit.path, edit.entry)
            return
        entry, headers = edit.entry, {}
        if entry is None:
            s3(self.running, "DELETE", f"t/{edit.path}")
            return
        if edit.side != "aws":
            kind = {"file": stat.S_IFREG, "directory": stat.S_IFDIR, "link": stat.S_IFLNK}[entry.kind]
            headers["x_amz_meta_mode"] = format(kind | (entry.mode or 0o777), "d" if edit.side == "s3fs" else "o")
            headers["x_amz_meta_mtime"] = "{}.{:09}".format(*divmod(entry.mtime_ns or 1_500_000_000 * 10**9, 10**9))
        s3(self.running, "PUT", f"t/{edit.path}" + "/" * (entry.kind == "directory"), entry.content, **headers)

    def _edit_locally(self, path: Path, relative: str, entry: Entry | None) -> None:
        *parents, _ = names = relative.split("/")
        folds = self.ignores_case and path == self.target
        for depth, name in enumerate(names):
            path /= next((each.name for each in path.iterdir() if folds and each.name.lower() == name.lower()), name)
            is_directory = path.is_dir() and not path.is_symlink()
            if depth < len(parents) or (entry and entry.kind == "directory"):
                if not is_directory:
                    path.unlink(missing_ok=True)
                    path.mkdir()
            elif is_directory:
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)
        if entry and entry.kind == "link":
            os.symlink(entry.content, path)
        elif entry and entry.kind == "file":
            path.write_bytes(entry.content)
            os.utime(path, ns=(0, entry.mtime_ns))
        if entry and entry.mode:
            path.chmod(entry.mode)

    def run(self, sync: Sync, *more: str) -> tuple[set[str], set[str]] | None:
        """Return the paths that have changed and those that have failed; None if the run was killed."""
        is_put = sync.command == "put"
        ends = (str(self.source), "t") if is_put else ("t", str(self.target))
        flags = {
            "--delete": sync.deletes,
            "--yes": sync.deletes,  # The source may be empty.
            "--exclude=x y": sync.excludes,
            "--force": sync.is_forced,
            "--all-links": sync.allows_all_links and not is_put,
        }
        arguments = [sync.command, *ends, "--json", *more, *(flag for flag, is_set in flags.items() if is_set)]
        done = None
        note(f"{sync} {more}")
        try:
            with file_system("" if is_put else self.quirk, sync.killed_after):
                done = invoke("fs", "--servers", self.running.servers[0], *arguments)
        except* Killed:
            self.client.write("barrier", b"")  # The writes in flight come before this one.
        if done is None:
            return None
        *lines, _ = map(json.loads, done.stdout.splitlines())
        changed = {line["path"].removeprefix(f"{ends[1]}/") for line in lines if line["action"] != "fail"}
        failed = {line["path"].removeprefix(f"{ends[0]}/") for line in lines if line["action"] == "fail"}
        note(f"changed {changed}, failed {failed}")
        assert bool(done.returncode) == bool(failed)
        return changed, failed

    def sync(self, sync: Sync) -> None:
        is_put = sync.command == "put"

        def result() -> Tree:
            return remote_tree(self.client) if is_put else local_tree(self.target)

        def rest() -> tuple[Tree, Tree, Tree | None]:
            outside = {path: entry for path, entry in local_tree(self.disk).items() if not path.startswith("target/")}
            return local_tree(self.source), outside, local_tree(self.target) if is_put else remote_tree(self.client)

        source, before, untouched = local_tree(self.source) if is_put else remote_tree(self.client), result(), rest()
        if is_put and any(len(entry.content) == LARGE for entry in source.values()):
            sync = sync._replace(killed_after=None)  # The server could finish a large upload after the barrier.
        note(f"from {source}\nonto {before}")
        self.run(sync._replace(killed_after=None), "--dry-run")
        assert result() == before, "a dry run changes nothing"
        outcome = self.run(sync)
        after = result()
        assert rest() == untouched, "nothing outside the target changes"
        self.check_safety(sync, source, before, after)
        if outcome is not None:
            self.check_result(sync, source, before, after, outcome[1])
            again = self.run(sync._replace(is_forced=False, killed_after=None))
            assert (again[0], result()) == (set(), after), "a second run does nothing"

    def key(self, sync: Sync, path: str) -> str:
        return path.lower() if self.ignores_case and sync.command == "get" else path

    def check_safety(self, sync: Sync, source: Tree, before: Tree, after: Tree) -> None:
        """Check what must hold even after a kill."""
        is_get = sync.command == "get"
        if any("quintet-renamed" in path for path in (*before, *after)):
            return  # A kill has hit the middle of a change of case.
        for path, entry in after.items():
            if ".quintet-" in path:
                continue
            key = self.key(sync, path)
            old, new = ([each for at, each in tree.items() if self.key(sync, at) == key] for tree in (before, source))
            assert entry[:2] in [each[:2] for each in old + new], f"{path} is neither old nor new"
            if entry.mode is not None and entry not in old and (self.quirk != "exFAT" or not is_get):
                default = 0o755 if entry.kind == "directory" else 0o644
                allowed = [each.mode or default for each in old + new]
                if is_get and self.quirk == "refuses chmod":
                    allowed = [mode | stat.S_IRWXU for mode in allowed]
                assert any(not entry.mode & ~mode for mode in allowed), f"{path} has got wider permissions"
            if is_get and entry.kind == "link" and entry not in old and not sync.allows_all_links:
                assert Path(os.path.realpath(self.target / path)).is_relative_to(self.target), f"{path} leads outside"
        remaining = {self.key(sync, path) for path in after}
        wanted = {self.key(sync, path) for path in source}
        for path, entry in before.items():
            key = self.key(sync, path)
            if sync.is_excluded(path):
                assert [each for at, each in after.items() if self.key(sync, at) == key] == [entry], path
            elif key not in remaining and not (is_get and entry.kind == "link" and twin(key) in wanted):
                is_stale = ".quintet-" in path
                assert is_stale or (sync.deletes and (key not in wanted or self.is_ambiguous(sync, path, source))), path

    def is_ambiguous(self, sync: Sync, path: str, source: Tree) -> bool:
        """Return whether the target has only one name for this path, or a directory above it, and another one."""
        names = [self.key(sync, each).rstrip("/") for each in source]
        return any(names.count(self.key(sync, each).rstrip("/")) > 1 for each in lineage(path))

    def may_fail(self, sync: Sync, path: str, source: Tree, before: Tree) -> bool:
        obstacles = [each for each in before if self.key(sync, each).startswith(self.key(sync, path.rstrip("/")))]
        if any(self.key(sync, each) == self.key(sync, twin(path)) for each in obstacles) and (
            not sync.deletes or any(map(sync.is_excluded, obstacles))
        ):
            return True
        if sync.command == "put":
            return False
        if (entry := source[path]).kind == "link" and (self.quirk == "exFAT" or not sync.allows_all_links):
            has_other_links = any(each.kind == "link" for each in (*before.values(), *source.values()) if each != entry)
            if self.quirk == "exFAT" or b".." in entry.content or has_other_links:
                return True
        return self.is_ambiguous(sync, path, source)

    def check_result(self, sync: Sync, source: Tree, before: Tree, after: Tree, failed: set[str]) -> None:
        """Check that the trees are equal, except for what the model expects to be impossible."""
        is_get = sync.command == "get"
        if not is_get and failed > {""}:  # After a failure, put deletes nothing, and reports that for the top.
            sync, failed = sync._replace(deletes=False), failed - {""}
        for path in failed:
            assert self.may_fail(sync, path, source, before), f"{path} has failed without a reason"
        for path, entry in source.items():
            if sync.is_excluded(path):
                assert after.get(path) in (before.get(path), None) or self.ignores_case
            elif failed.isdisjoint(lineage(path)):
                found = after[path]
                assert found[:2] == entry[:2], path
                if entry.mode is not None and not (is_get and self.quirk in ("refuses chmod", "exFAT")):
                    assert (found.mode or (0o755 if entry.kind == "directory" else 0o644)) == entry.mode, path
                if entry.mtime_ns is not None and found.mtime_ns is not None:
                    tick = 2 * 10**9 if is_get and self.quirk in ("rounds times", "exFAT") else 1
                    assert abs(found.mtime_ns - entry.mtime_ns) < tick, path
        if sync.deletes:
            needed = {each for path in after if sync.is_excluded(path) for each in lineage(path)}
            assert after.keys() <= source.keys() | needed


def test_the_next_get_removes_what_a_killed_one_has_left(
    running: Server, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(globals(), "note", print)  # This test has no random examples.
    left = 0
    for calls in range(0, 16, 2):
        (home := tmp_path / str(calls)).mkdir()
        world = World(running, client, home, home.resolve(), "POSIX")
        client.write("t/a", b"1")
        world.run(Sync("get", killed_after=calls))
        left += any(path.endswith(".part") for path in local_tree(world.target))
        world.run(Sync("get"))
        assert [*local_tree(world.target)] == ["a"]
    assert left


@pytest.mark.timeout(0 if EXAMPLES else None)
@pytest.mark.parametrize("quirk", first(2, ["POSIX", "ignores case", "rounds times", "refuses chmod", "exFAT"]))
def test_put_and_get_follow_the_model(
    running: Server, client: Client, tmp_path: Path, request: pytest.FixtureRequest, quirk: str
) -> None:
    disks = request.getfixturevalue("exfat") if quirk == "exFAT" else tmp_path

    # Shrinking would take many minutes.
    @settings(
        max_examples=EXAMPLES or examples(12),
        derandomize=not EXAMPLES,
        suppress_health_check=[*HealthCheck],
        phases=[Phase.generate],
    )
    @given(st.lists(ROUNDS, min_size=1, max_size=4))
    def check(rounds: list[tuple[list[Edit], list[Sync]]]) -> None:
        with TemporaryDirectory(dir=tmp_path) as home, TemporaryDirectory(dir=disks) as disk:
            world = World(running, client, Path(home), Path(disk).resolve(), quirk)
            for edits, syncs in rounds:
                for edit in edits:
                    world.edit(edit)
                for sync in syncs:
                    world.sync(sync)
            world.sync(Sync("put", deletes=True))
            world.sync(Sync("get", deletes=True, allows_all_links=True))

    before = os.umask(0o022)
    try:
        check()
    finally:
        os.umask(before)

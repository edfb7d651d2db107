"""Repeated transfers read no unchanged file, and still notice every change."""

import mmap
import os
import random
import stat
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.client.transfer.file_systems import FileSystems
from fileserver.client.transfer.local import Directory
from tests.support.effort import effort
from tests.support.standalone import standalone_server

pytestmark = [pytest.mark.full, pytest.mark.linux("the cache of checksums")]

LONG_AGO = (1_700_000_000, 1_700_000_000)
NAMES = ["a/0", "a/1", "b/0", "b/1", "large"]


@pytest.fixture
def client():
    with standalone_server() as address, Client([address]) as client:
        yield client


@pytest.fixture
def lists(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path / "cache/quintet/checksums"


@pytest.fixture
def tree(tmp_path, lists):
    if not FileSystems().has_reliable_ctime(tmp_path.stat().st_dev):
        pytest.skip("the temporary directory isn't on ext4 or XFS")
    return make_tree(tmp_path / "tree")


@pytest.fixture
def opened(monkeypatch):
    """The files whose content the transfers have asked for."""
    paths = set()
    read = Directory.read
    monkeypatch.setattr(Directory, "read", lambda self, path: paths.add(path.decode()) or read(self, path))
    return paths


def make_tree(top):
    for name in NAMES:
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_bytes(os.urandom(1 << 20 if name == "large" else 5000))
        os.utime(top / name, LONG_AGO)
    return top


def contents(top):
    return {name: (top / name).read_bytes() for name in NAMES}


def stored(client):
    return {name: client.read(f"tree/{name}").content for name in NAMES}


def let_the_clock_tick():
    time.sleep(0.11)  # A file that has changed more recently isn't cached.


def fill_cache(client, tree, **options):
    client.put(tree, "tree/", **options)
    let_the_clock_tick()
    client.put(tree, "tree/", **options)


def test_a_repeated_put_reads_only_what_has_changed(client, tree, opened):
    fill_cache(client, tree)
    (tree / "a/1").write_bytes(bytes(5000))
    opened.clear()
    summary = client.put(tree, "tree/")
    assert (summary.transferred, summary.unchanged, opened) == (["tree/a/1"], 4, {"a/1"})


def test_a_repeated_get_reads_nothing(client, tree, tmp_path, opened):
    client.put(tree, "tree/")
    client.get("tree/", tmp_path / "copy")
    let_the_clock_tick()
    client.get("tree/", tmp_path / "copy")
    opened.clear()
    assert (client.get("tree/", tmp_path / "copy").unchanged, opened) == (5, set())


def test_a_cached_checksum_is_still_compared_with_the_clusters(client, tree):
    fill_cache(client, tree)
    client.write("tree/a/0", bytes(5000), attributes={"mtime": client.info("tree/a/0").attributes["mtime"]})
    assert client.put(tree, "tree/").transferred == ["tree/a/0"]


def test_force_reads_everything(client, tree, opened):
    fill_cache(client, tree)
    opened.clear()
    client.put(tree, "tree/", force=True)
    assert opened == {*NAMES}


def test_everything_is_read_again_after_a_reboot(client, tree, tmp_path, opened, monkeypatch):
    fill_cache(client, tree)
    (tmp_path / "boot_id").write_text("another boot\n")
    monkeypatch.setattr("fileserver.client.transfer.checksum_cache._BOOT_ID", tmp_path / "boot_id")
    opened.clear()
    client.put(tree, "tree/")
    assert opened == {*NAMES}


def test_a_file_that_was_written_within_a_minute_is_read_again(client, tree, opened):
    os.utime(tree / "a/0")
    fill_cache(client, tree)
    opened.clear()
    client.put(tree, "tree/")
    assert opened == {"a/0"}


def test_a_file_whose_ctime_is_in_the_current_tick_is_read_again(client, tree, opened, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: (tree / "large").stat().st_ctime_ns + 9_000_000)
        fill_cache(client, tree)
    opened.clear()
    client.put(tree, "tree/")
    assert "large" in opened


@pytest.mark.parametrize("name", ["a/0", "large"])
def test_a_second_write_through_mmap_is_noticed(client, tree, name):
    with open(tree / name, "r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[:5] = b"first"
        os.utime(tree / name, LONG_AGO)
        fill_cache(client, tree)
        mapping[:5] = b"later"
        client.put(tree, "tree/")
    assert stored(client) == contents(tree)


def test_files_in_memory_are_never_cached(client, lists, tmp_path, monkeypatch):
    monkeypatch.setattr("fileserver.client.transfer.file_systems.file_system_types", lambda: lambda _: b"tmpfs")
    fill_cache(client, make_tree(tmp_path / "tree"))
    assert not lists.exists()


@pytest.mark.parametrize("damage", [lambda _: b"", lambda text: text[:-3], lambda text: os.urandom(len(text))])
def test_a_damaged_list_is_replaced(client, tree, lists, opened, damage):
    fill_cache(client, tree)
    (path,) = lists.iterdir()
    path.write_bytes(damage(path.read_bytes()))
    assert client.put(tree, "tree/").unchanged == 5
    opened.clear()
    client.put(tree, "tree/")
    assert not opened


def test_an_unusable_cache_directory_is_no_error(client, tree, tmp_path):
    (tmp_path / "cache").write_text("a file")
    fill_cache(client, tree)
    summary = client.put(tree, "tree/")
    assert (summary.unchanged, summary.warnings) == (5, [])


def test_only_the_owner_can_read_the_lists(client, tree, lists):
    fill_cache(client, tree)
    assert [stat.S_IMODE(each.stat().st_mode) for each in (lists, *lists.iterdir())] == [0o700, 0o600]


@pytest.mark.skipif(os.name != "posix" or os.geteuid() != 0, reason="needs root")
def test_root_leaves_another_users_cache_alone(client, tree, tmp_path):
    (tmp_path / "cache").mkdir()
    os.chown(tmp_path / "cache", 1234, 1234)
    fill_cache(client, tree)
    assert not [*(tmp_path / "cache").iterdir()]


def test_a_dry_run_writes_no_list(client, tree, lists):
    client.put(tree, "tree/")
    let_the_clock_tick()
    client.put(tree, "tree/", dry_run=True)
    assert not lists.exists()


def test_a_cache_inside_the_tree_is_only_used_if_it_is_excluded(client, tree, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tree / ".cache"))
    fill_cache(client, tree)
    assert not (tree / ".cache").exists()
    fill_cache(client, tree, exclude=".cache")
    assert len([*tree.glob(".cache/quintet/checksums/*")]) == 1


def test_a_list_forgets_files_that_are_gone(client, tree, lists):
    fill_cache(client, tree)
    (tree / "a/0").unlink()
    client.put(tree, "tree/")
    (path,) = lists.iterdir()
    assert len(path.read_text().splitlines()[1:]) == 4


@pytest.mark.parametrize(("count", "size_bytes", "kept"), [(1005, 0, 999), (4, 100 << 20, 2)])
def test_the_oldest_lists_are_evicted(client, tree, lists, count, size_bytes, kept):
    lists.mkdir(parents=True)
    for age in range(count):
        with open(lists / f"old-{age}", "wb") as file:
            file.truncate(size_bytes)
        os.utime(lists / f"old-{age}", (LONG_AGO[0] - age,) * 2)
    fill_cache(client, tree)
    assert {each.name for each in lists.glob("old-*")} == {f"old-{age}" for age in range(kept)}
    assert len([*lists.iterdir()]) == kept + 1


def test_concurrent_runs_leave_one_whole_list(client, tree, lists, opened):
    client.put(tree, "tree/")
    let_the_clock_tick()
    with ThreadPoolExecutor(4) as pool:
        assert [*pool.map(lambda _: client.put(tree, "tree/").unchanged, range(4))] == [5] * 4
    opened.clear()
    client.put(tree, "tree/")
    assert (opened, len([*lists.iterdir()])) == (set(), 1)


class SlyEditor:
    """Changes the content of files, but keeps their sizes and mtimes where it can."""

    def __init__(self, top: Path, rng: random.Random, stack: ExitStack):
        self.top, self.rng, self.stack = top, rng, stack
        self.mappings = []

    def edit(self):
        edits = self.overwrite, self.replace, self.through_link, self.map, self.write_mapped, self.swap_folders
        self.rng.choice(edits)(self.top / self.rng.choice(NAMES))

    def overwrite(self, path):
        with open(path, "r+b") as file:
            file.write(self.rng.randbytes(8))
        os.utime(path, LONG_AGO)

    def replace(self, path):
        size_bytes = path.stat().st_size
        path.unlink()  # The new file usually gets the same inode.
        path.write_bytes(self.rng.randbytes(size_bytes))
        os.utime(path, LONG_AGO)

    def through_link(self, path):
        link = self.top.parent / "link"
        os.link(path, link)
        self.overwrite(link)
        link.unlink()

    def map(self, path):
        with open(path, "r+b") as file:
            self.mappings.append(self.stack.enter_context(mmap.mmap(file.fileno(), 0)))
        self.write_mapped(path)
        os.utime(path, LONG_AGO)

    def write_mapped(self, _):
        for mapping in self.mappings[-2:]:
            mapping[:8] = self.rng.randbytes(8)

    def swap_folders(self, _):
        """Files that were created in one tick then differ only in their inodes."""
        for old, new in ("a", "c"), ("b", "a"), ("c", "b"):
            (self.top / old).rename(self.top / new)


@pytest.mark.parametrize("seed", range(effort(2, thorough=20)))
def test_no_sly_edit_is_skipped(client, tree, seed):
    rng = random.Random(seed)
    fill_cache(client, tree)
    with ExitStack() as stack:
        editor = SlyEditor(tree, rng, stack)
        for _ in range(25):
            editor.edit()
            if rng.random() < 0.8:
                expected = contents(tree)
                client.put(tree, "tree/")
            else:
                expected = stored(client)
                client.get("tree/", tree)
            assert contents(tree) == stored(client) == expected
            if rng.random() < 0.7:
                let_the_clock_tick()
                assert not client.put(tree, "tree/").size_bytes

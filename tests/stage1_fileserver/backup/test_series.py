"""Every backup in a directory restores its instant, whatever happens to the cluster, the job or the other backups."""

from __future__ import annotations

import errno
import os
import re
import shlex
import shutil
import stat
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest

from fileserver.backup import tree_writer
from fileserver.backup.archive import BadBackup
from fileserver.backup.file_times import COMPARED_BACKUPS
from fileserver.backup.restoring import check, restore
from fileserver.client import BadRequestError, Client, NoSuchFileError, VersionError
from fileserver.model.names import name_of
from tests.stage1_fileserver.cli.syncing import exfat as exfat  # noqa: PLC0414 - a fixture
from tests.support.backups.progress import Count
from tests.support.backups.series import back_up, everything, new_cluster, restored, rot
from tests.support.backups.series import client as client  # noqa: PLC0414 - a fixture
from tests.support.backups.series import shared as shared  # noqa: PLC0414 - a fixture
from tests.support.clusters import program_command, program_environment
from tests.support.deployment.manual import local_restic_recipe
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full


class Once(Count):
    """Does something in the middle of a backup."""

    def __init__(self, action: Callable[[], object], after: int = 1) -> None:
        self._action, self._left = action, after

    def add(self, _size_bytes: int) -> None:
        self._left -= 1
        if not self._left:
            self._action()


def interrupt() -> None:
    raise InterruptedError


def change(client: Client, chance: Random) -> None:
    name, other = chance.sample(["a", "a/b", "../c", "k/a", "k/a/", "k/b c"], 2)
    content = chance.randbytes(chance.choice((0, 3, 3, 5000, 200_000)))
    changes = (
        *[lambda: client.write(name, content)] * 3,
        lambda: client.append(name, content),
        lambda: client.patch(name, 1, content[:2]),
        lambda: client.truncate(name, len(content)),
        lambda: client.rename(name, other),
        lambda: client.copy(name, other),
        lambda: client.delete(name),
        lambda: client.set_attributes(name, {"colour": str(len(content))}),
        lambda: client.purge(name, chance.choice(client.versions(name)).version),
    )
    # The client raises ValueError if the target of a rename or a copy is a folder.
    with suppress(NoSuchFileError, VersionError, BadRequestError, ValueError):
        chance.choice(changes)()


@pytest.mark.parametrize("seed", range(int(os.environ.get("BACKUP_SEEDS", "3"))))
def test_every_remaining_backup_of_a_random_history_restores_its_instant(tmp_path: Path, seed: int) -> None:
    chance, instants = Random(seed), {}
    with new_cluster() as client:
        client.keep("k/")
        for rounds_left in reversed(range(12)):
            for _ in range(chance.randrange(15)):
                change(client, chance)
            if (backups := sorted(tmp_path.glob("2*"))) and chance.random() < 0.25:
                shutil.rmtree(chance.choice(backups))
            expected, before = everything(client), ({*tmp_path.iterdir()}, (tmp_path / "latest").resolve())
            action = interrupt if rounds_left and chance.random() < 0.3 else lambda: change(client, chance)
            try:
                saved = back_up(client, tmp_path, Once(action, chance.randint(1, 6)), chance.choice((3, 99, 99)))
            except InterruptedError:
                assert ({*tmp_path.iterdir()}, (tmp_path / "latest").resolve()) == before
            else:
                instants[saved.path] = expected
    assert (tmp_path / "latest").resolve() == saved.path
    for path in tmp_path.glob("2*"):
        assert restored(path) == instants[path]


def local_files(backup: Path) -> dict[tuple, bytes]:
    """Return each content by what identifies it to rsync, or in ``other/`` by its path alone."""
    found = {}
    for path in filter(Path.is_file, backup.rglob("*")):
        relative, status = path.relative_to(backup), path.stat()
        looks = () if relative.parts[0] == "other" else (status.st_size, status.st_mtime_ns // 10**9)
        found[(relative, *looks)] = path.read_bytes()
    return found


@pytest.mark.parametrize("has_links", [True, False])
@pytest.mark.parametrize("seed", range(int(os.environ.get("BACKUP_SEEDS", "3"))))
def test_no_file_of_a_random_series_passes_for_another(
    tmp_path: Path, seed: int, has_links: bool, request: pytest.FixtureRequest
) -> None:
    """This also holds across a restore, and for a copy that has missed some backups."""
    if not has_links:
        request.getfixturevalue("without_links")
    chance, earlier = Random(seed), []
    names = ["a", "k/a", "k/b c", "../c", "k/d", "e"]
    for is_restored in (False, True):
        with new_cluster() as client:
            if is_restored:
                restore(client, tmp_path / "latest", Count())
            client.keep("k/")
            for _ in range(6):
                with client.transaction() as changes:
                    for name in chance.sample(names, 3):
                        changes.write(name, chance.randbytes(chance.choice((3, 3, 70_000))))
                for _ in range(chance.randrange(8)):
                    change(client, chance)
                    with suppress(NoSuchFileError):
                        client.rename(*chance.sample(names, 2))
                path = back_up(client, tmp_path).path
                check(path)
                files = local_files(path)
                for age, old in enumerate(reversed(earlier)):
                    for key in files.keys() & old.keys():
                        if age < COMPARED_BACKUPS or key[0].parts[0] == "other":
                            assert files[key] == old[key], key
                earlier.append(files)


def test_unchanged_files_keep_their_paths_and_times(tmp_path: Path) -> None:
    """Otherwise they would be sent off site again."""
    with new_cluster() as client:
        client.keep("k/")
        with client.transaction() as changes:
            for name in "abc":
                changes.write(f"k/{name}", name * 200_000)
        first = back_up(client, tmp_path).path
        client.rename("k/b", "k/a")
        second = back_up(client, tmp_path)
        third = back_up(client, tmp_path)
    with new_cluster() as client:
        restore(client, third.path, Count())
        refetched = back_up(client, tmp_path).path
    kept = [*third.path.glob("other/*/*")]
    assert (second.fetched_bytes, third.fetched_bytes, bool(kept)) == (0, 0, True)
    assert (second.path / "files/k/a").samefile(third.path / "files/k/a")
    assert {*second.path.glob("other/*/*")} == {second.path / it.relative_to(third.path) for it in kept}
    assert (refetched / "files/k/c").stat().st_mtime_ns == (first / "files/k/c").stat().st_mtime_ns


def test_content_is_not_fetched_again_after_a_rename_new_attributes_or_being_kept(tmp_path: Path) -> None:
    with new_cluster() as client:
        client.keep("k/")
        for name in ("k/a", "k/b", "k/c"):
            client.write(name, os.urandom(200_000))
        back_up(client, tmp_path)
        client.rename("k/a", "k/d")
        client.set_attributes("k/b", {"mode": "0755"})
        client.write("k/c", b"new")
        assert back_up(client, tmp_path).fetched_bytes == 3


@pytest.mark.parametrize("size", [200_000, 5 << 20])
def test_a_file_that_was_edited_under_a_rule_is_stored_once(tmp_path: Path, size: int) -> None:
    with new_cluster() as client:
        client.keep("k/")
        client.write("k/database", os.urandom(size))
        client.patch("k/database", 100, b"new")
        expected = everything(client)
        saved = back_up(client, tmp_path)
    sizes = {path.stat().st_ino: path.stat().st_size for path in saved.path.rglob("*") if path.is_file()}
    assert sum(sizes.values()) < 1.1 * size
    assert restored(saved.path) == expected


def test_new_parents_let_the_nightly_job_reach_the_private_directory(client: Client, tmp_path: Path) -> None:
    directory = tmp_path / "backups/quintet"
    umask = os.umask(0o022)
    try:
        back_up(client, directory)
    finally:
        os.umask(umask)
    assert stat.S_IMODE(directory.parent.stat().st_mode) == 0o755
    assert stat.S_IMODE(directory.stat().st_mode) == 0o700


def test_any_path_and_mode_becomes_a_private_regular_file_inside_the_backup(client: Client, tmp_path: Path) -> None:
    for path in (b"../../../../out", b"a/b", b"/x", b".", b"n\0", b"x" * 300, b"d/", b"l\r\n%20", b"e/" * 50 + b"f"):
        client.write(name_of(b"t/" + path), b"../elsewhere", attributes={"mode": "0124777"})
    client.write("t/empty/", b"")
    back_up(client, tmp_path / "all")
    saved = back_up(client, tmp_path / "all", keep=1)
    assert (saved.fetched_bytes, os.listdir(tmp_path)) == (0, ["all"])
    assert {it.lstat().st_mode for it in saved.path.glob("**/*")} == {stat.S_IFDIR | 0o700, stat.S_IFREG | 0o600}
    assert {*os.listdir(saved.path / "files/t")} == {"a", "b", "e", "empty", "l\r\n%20"}
    assert restored(saved.path) == everything(client)


@pytest.mark.parametrize("is_during", [False, True])
@pytest.mark.parametrize(
    "harm",
    [
        Path.unlink,
        lambda path: path.write_text("black"),
        lambda path: (path.unlink(), path.symlink_to("././a")),
        lambda path: (path.unlink(), os.mkfifo(path)),
        lambda path: shutil.rmtree(path.parents[1]),
    ],
)
def test_a_changed_file_is_never_linked(client: Client, tmp_path: Path, harm: Callable, is_during: bool) -> None:
    first = back_up(client, tmp_path).path
    progress = Once(lambda: harm(first / "files/t/b"))
    if not is_during:
        progress.add(0)
    assert check(back_up(client, tmp_path, progress).path).files == 2
    with pytest.raises(BadBackup):
        check(first)


@pytest.mark.parametrize("name", ["files/t/a", "manifest"])
def test_rot_is_found_and_then_fetched_again(client: Client, tmp_path: Path, name: str) -> None:
    first = back_up(client, tmp_path).path
    rot(first / name)
    back_up(client, tmp_path)
    with pytest.raises(BadBackup, match=f"{name} is damaged"):
        check(first)
    assert check(back_up(client, tmp_path).path).files == 2


def test_a_check_changes_no_file_outside_the_backup(client: Client, tmp_path: Path) -> None:
    first = back_up(client, tmp_path / "backups").path
    outside = (first / "files/t").rename(tmp_path / "outside")
    (first / "files/t").symlink_to(outside)
    (outside / "a").write_text("something else")
    with pytest.raises(BadBackup, match="files/t/a is damaged"):
        check(first)
    assert (outside / "a").stat().st_mtime > 0


def test_the_same_name_version_and_size_in_another_cluster_is_other_content(tmp_path: Path) -> None:
    for content in (b"a" * 200_000, b"b" * 200_000):
        with new_cluster() as client:
            client.write("a", content)
            assert (back_up(client, tmp_path).path / "files/a").read_bytes() == content


def test_keep_spares_the_last_backup_with_files_and_other_entries(client: Client, tmp_path: Path) -> None:
    foreign = {tmp_path / "2001-01-01T000000Z", tmp_path / "notes"}
    for path in (*foreign, tmp_path / ".incomplete-0123456789abcdef/files"):
        path.mkdir(parents=True)
    back_up(client, tmp_path).path.rename(tmp_path / "2999-01-01T000000Z")  # The clock was wrong.
    with_files = back_up(client, tmp_path).path
    client.delete_all("t/")
    back_up(client, tmp_path, keep=1)
    empty = back_up(client, tmp_path, keep=1).path
    assert {*tmp_path.iterdir()} == {*foreign, with_files, empty, tmp_path / "latest"}


@pytest.fixture
def without_links(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "link", refuse)


@pytest.mark.usefixtures("without_links")
def test_no_server_waits_while_unchanged_files_are_copied(client: Client, tmp_path: Path) -> None:
    """It would close the connection after `request_progress_timeout`."""
    back_up(client, tmp_path)
    client.write("t/c", b"new")
    sizes = {}
    at_last_file = Once(lambda: sizes.update({it.name: it.stat().st_size for it in tmp_path.glob(".*/files/t/*")}), 3)
    assert restored(back_up(client, tmp_path, at_last_file).path) == everything(client)
    assert sizes == {"a": 0, "b": 0, "c": 3}
    assert back_up(client, tmp_path).fetched_bytes == 0


@pytest.mark.usefixtures("without_links")
def test_rot_is_never_copied(client: Client, tmp_path: Path) -> None:
    rot(back_up(client, tmp_path).path / "files/t/a")
    saved = back_up(client, tmp_path)
    assert (saved.fetched_bytes, check(saved.path).files) == (3, 2)


@pytest.mark.usefixtures("flushes_with_fsync")
def test_a_large_file_is_flushed_in_steps(client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sizes = []
    monkeypatch.setattr(tree_writer, "UNFLUSHED_BYTES_MAX", 1 << 20)
    monkeypatch.setattr(os, "fsync", lambda descriptor: sizes.append(os.fstat(descriptor).st_size))
    client.truncate("t/a", 5 << 20)
    back_up(client, tmp_path)
    assert any(1 << 20 <= size < 3 << 20 for size in sizes)


def test_a_small_disk_without_links(client: Client, exfat: Path, capsys: pytest.CaptureFixture[str]) -> None:
    client.write("t/A", b"upper")
    client.write("t/why?", b"odd")
    first, second = back_up(client, exfat), back_up(client, exfat)
    assert (second.fetched_bytes, "were copied" in capsys.readouterr().out) == (0, True)
    expected = everything(client)
    client.truncate("t/b", 40 << 20)
    with pytest.raises(OSError, match=r"No space|Input/output"):
        back_up(client, exfat, keep=1)
    assert {*exfat.iterdir()} == {first.path, second.path}
    assert restored(second.path) == expected


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("restic"), reason="restic isn't installed")
def test_the_manuals_lines_for_restic(tmp_path: Path) -> None:
    def follow(lines: str, address: object) -> str:
        lines = lines.replace("/backups/", f"{tmp_path}/")
        lines = lines.replace("quintet-fs", shlex.join(program_command("fs", "--servers", str(address))))
        return subprocess.check_output(["sh", "-ec", lines], env=program_environment(), text=True)

    creating, saving, restoring = local_restic_recipe(tmp_path)
    with standalone_server() as address, Client([address]) as client:
        client.keep("k/")
        client.write("k/a", b"red")
        client.write("k/a", b"green")
        expected = everything(client)
        follow(creating + saving, address)
        assert re.search(r"Files: +0 new, +1 changed, +2 unmodified", follow(saving, address))  # The manifest.
    shutil.rmtree(tmp_path / "quintet")
    with standalone_server() as address, Client([address]) as client:
        client.write("k/", b"")  # A playbook has set up the bucket and the job before the restore.
        follow(saving, address)
    with standalone_server() as address, Client([address]) as client:
        follow(restoring, address)
        assert everything(client) == expected

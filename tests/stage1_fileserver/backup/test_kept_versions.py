"""A backup takes the rules, the kept versions and the past to a new cluster."""

from __future__ import annotations

import time
from io import BytesIO
from pathlib import Path
from random import Random

import pytest

from fileserver.backup.batches import status_of
from fileserver.backup.restoring import check, restore
from fileserver.backup.saving import save
from fileserver.client import BadRequestError, Client
from fileserver.client.session import run
from fileserver.model.commands import Proposal, SetRule
from fileserver.model.keeping.kept import At
from fileserver.model.queries import Read
from tests.support.backups.progress import Count
from tests.support.backups.round_trips import backup, everything
from tests.support.clusters import run_program
from tests.support.gateway import MAX_FILE_BYTES, alone
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full


def test_a_restored_cluster_has_the_same_versions():
    file = BytesIO()
    with standalone_server() as address, Client([address], name="anna") as client:
        client.write("s/a", b"older than the rule", attributes={"mode": "0600"})
        run(client.session.call(Proposal((SetRule(b"s/", 1, 0, 9),))))
        client.write("s/a", b"x" * 300_000)
        client.append("s/a", b"y" * 300_000)
        client.rename("s/a", "s/b c")
        client.delete("s/b c")
        expected = everything(client)
        save(client, file, Count())
    assert file.getvalue().startswith(b"quintet backup 5\n")
    file.seek(0)
    with standalone_server() as address, Client([address]) as client:
        assert restore(client, file, Count()).files == 0
        assert everything(client) == expected
        assert run(client.session.call(Read(b"s/a", At(2)))).file.size == 300_000


def test_a_backup_has_only_what_patches_have_overwritten():
    file, size = BytesIO(), 1_000_000
    with standalone_server() as address, Client([address]) as client:
        client.keep("s/")
        client.write("s/a", Random(0).randbytes(size))
        for offset in range(9):
            client.patch("s/a", offset, b"short")
        client.patch("s/a", 5, b"z" * 200_000)  # The ranges in this reverse delta must not end up in a blob.
        client.truncate("s/a", size - 9)
        expected = everything(client)[1]
        save(client, file, Count())
    assert file.tell() < 3 * size
    file.seek(0)
    with standalone_server() as address, Client([address]) as client:
        restore(client, file, Count())
        assert everything(client)[1] == expected


def test_a_lost_version_leaves_a_gap_in_the_past():
    settings = b"keep 1 0 0 0 0 0 0 0 s/\nrows 1\n"
    dump = b"SETTINGS %d\r\n%b\r\nDUMP 9 1\r\nLOST s/a\t18,1,1,5,7,8,0,3,\r\nEND\r\n" % (len(settings), settings)
    found = check(backup(dump, has_details=True))
    assert (found.files, found.lost, found.settings.rule_set.gaps) == (0, (), [(b"s/a", ((0, 0), (7, 8)))])


@pytest.mark.parametrize("is_patched", [False, True])
def test_a_purged_version_takes_no_older_ones_with_it(is_patched):
    file = BytesIO()
    with standalone_server() as address, Client([address]) as client:
        client.keep("s/")
        first = client.write("s/a", "one ")
        middle = client.patch("s/a", 0, "O") if is_patched else client.append("s/a", "two ")
        client.append("s/a", "three")
        client.purge("s/a", middle)
        save(client, file, Count())
    file.seek(0)
    with standalone_server() as address, Client([address]) as client:
        restore(client, file, Count())
        assert client.read("s/a", at=first).content == b"one "


def backup_with(*rows: bytes, files: tuple[bytes, ...] = ()) -> BytesIO:
    settings = b"keep 1 0 0 0 0 0 0 0 s/\nrows %d\n" % len(rows)
    head = b"SETTINGS %d\r\n%b\r\nDUMP 9 %d" % (len(settings), settings, len(files + rows))
    return backup(b"\r\n".join((head, *files, *rows, b"END\r\n")), has_details=True)


APPENDED_TO = b"FILE 2 0 0 s/a\t2,2,2,5,3,8,0,3, @5 {}\r\n"


def test_a_version_whose_content_was_in_a_lost_one_is_named_and_left_out():
    file = backup_with(
        b"FILE 4 5 0 s/a\t18,4,4,5,5,8,0,5, @5 {}\r\nother",
        APPENDED_TO,
        b"FILE 1 3 0 s/a\t18,1,1,5,2,8,0,3, @5 {}\r\nold",
        b"LOST s/a\t18,3,3,5,4,8,0,4,",
    )
    with standalone_server() as address, Client([address]) as client:
        restored = restore(client, file, Count())
        assert [each.content for each in everything(client)[1]] == [b"other", b"old"]
    assert (len(restored.lost_versions), restored.missing_versions) == (2, 0)


def test_a_restore_fails_if_the_cluster_lacks_a_version(tmp_path: Path):
    (tmp_path / "backup").write_bytes(backup_with(APPENDED_TO).read())
    with standalone_server() as address:
        done = run_program("fs", "--servers", str(address), "restore", tmp_path / "backup")
    assert (done.returncode, done.stdout) == (5, "")
    assert "lacks 0 files and 1 kept version" in done.stderr


def test_a_file_that_expires_during_the_restore_keeps_its_author(monkeypatch):
    class Slow(Count):
        def add(self, size_bytes: int) -> None:
            while status_of(client).files:
                time.sleep(0.05)

    monkeypatch.setattr("fileserver.backup.batches.BATCH_FILES", 1)
    file = backup_with(b"FILE 2 0 0 s/a\t1,2,2,5,0,0,0,0,anna @5 {}\r\n", files=(b"FILE 2 1 1 s/a @5 {}\r\nx",))
    with standalone_server() as address, Client([address]) as client:
        assert restore(client, file, Slow()).missing_files == 0
        _, kept = everything(client)[0]
    assert (kept.client, kept.is_null) == (b"anna", False)


def test_copy_says_that_it_leaves_rules_behind():
    with standalone_server() as address, standalone_server() as target, Client([address]) as client:
        client.keep("s/")
        client.write("s/a", b""), client.write("t", b"")
        ruled, plain = (
            run_program("fs", "--servers", str(address), "copy", it, "--to", str(target)) for it in ("s/", "t*")
        )
    assert (ruled.returncode, "rules, kept versions" in ruled.stderr, plain.stderr) == (0, True, "")


def test_the_versions_that_restores_skip_are_no_instants():
    file, versions = BytesIO(), []
    for _ in range(3):
        with standalone_server() as address, Client([address]) as client:
            if versions:
                restore(client, BytesIO(file.getvalue()), Count())
            client.keep("s/")
            for at in [20261228, 1_798_000_000, *(each + 1 for each in versions)] if versions else ():
                for ask, name in (client.revert_all, "s/"), (client.list, "s/a"), (client.read, "s/a"):
                    with pytest.raises(BadRequestError, match=f"there never was a version {at}"):
                        ask(name, at=at)
            versions.append(client.write("s/a", b""))
            assert [client.read("s/a", at=each).version for each in versions] == versions
            save(client, file := BytesIO(), Count())


def test_a_patch_of_nearly_all_of_the_largest_file_can_be_restored():
    file = BytesIO()
    with alone() as port, Client([f"127.0.0.1:{port}"]) as client:
        client.keep("s/")
        first = client.write("s/a", b"a" * MAX_FILE_BYTES)
        client.patch("s/a", 1, b"b" * (MAX_FILE_BYTES - 1))
        save(client, file, Count())
    file.seek(0)
    with alone() as port, Client([f"127.0.0.1:{port}"]) as client:
        restore(client, file, Count())
        assert client.read("s/a", version=first).content == b"a" * MAX_FILE_BYTES

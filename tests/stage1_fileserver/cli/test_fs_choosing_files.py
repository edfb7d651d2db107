"""The rules that all commands for many files share: locks, clashes of file and folder, and partial permissions."""

import io
import os
import subprocess
import urllib.request
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from zipfile import ZipFile

import pytest

from fileserver.backup.sources import opened
from fileserver.client import BadRequestError, Client, DeniedError
from fileserver.client.selection.choosing import select
from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.session import run
from fileserver.client.transfer.transfer import Transfer
from fileserver.model.access.users import GET, LIST
from fileserver.model.commands import ANY_VERSION, AcceptChanges, Proposal, SetBucket, TrackChanges
from fileserver.model.files import VERSION_MAX
from fileserver.model.s3.buckets import BucketSettings
from tests.stage1_fileserver.cli.syncing import client, command_for, fs, paths, running, write  # noqa: F401 - fixtures
from tests.support.processes import Process
from tests.support.programs import awaited, invoke
from tests.support.standbys import catch_up, following, step_until
from tests.support.trees import contents, make_files
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

# ruff: noqa: F811


@pytest.fixture(scope="module")
def guarded():
    """A second server, which has users."""
    with server_without_raft() as server, Client(server.servers, auth=server.operator) as operator:
        operator.users.add("root", admin=[""])
        token = operator.users.add("anna", read=["t/open/"])
        operator.users.remove("anyone")
        yield server, operator, token


@pytest.fixture
def operator(guarded):
    yield guarded[1]
    guarded[1].users.change("anna", read=["t/open/"])
    guarded[1].delete_all("t/")


@pytest.fixture
def as_anna(guarded, operator, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUINTET_TOKEN", guarded[2])
    write(operator, {"t/open/f": b"1", "t/hidden": b"2"})
    return lambda *arguments: invoke("fs", "--servers", guarded[0].servers[0], "--user", "anna", *arguments)


def copy_to(guarded, fs, monkeypatch):
    monkeypatch.setenv("QUINTET_TO_USER", "anna")
    monkeypatch.setenv("QUINTET_TO_TOKEN", guarded[2])
    guarded[1].users.change("anna", write=["t/"])
    return fs("copy", "t/", "--to", guarded[0].servers[0])


@pytest.mark.parametrize(("user", "why"), [("anna", "the token is wrong"), ("", "needs a permission")])
def test_a_copy_says_which_cluster_has_refused_it(guarded, fs, monkeypatch, user, why):
    monkeypatch.setenv("QUINTET_TO_USER", user)
    monkeypatch.setenv("QUINTET_TO_TOKEN", "the-token-of-the-other-cluster")
    done = fs("copy", "--to", guarded[0].servers[0])
    assert (done.returncode, why in done.stderr.decode(), b"QUINTET_TO_TOKEN" in done.stderr) == (2, True, True)


def test_a_selection_sorts_out_patterns_and_locks_now_and_in_the_past(client):
    client.keep("t/s/")
    write(client, {"t/s/my file": b"", "t/s/a.tmp": b"", "t/s/sub/my file": b"", "t/s2": b""})
    with client.lock("t/s/lock"):
        present = run(select(client.session, b"t/s/", Exclusions(["*.tmp", "/sub/my file"])))
        version = client.write("t/s/a.tmp", b"")
        past = run(select(client.session, b"t/s/", Exclusions(["*.tmp", "/sub/my file"]), at=version))
    for each in present, past:
        assert [*each.files] == [b"t/s/my%20file"]
        assert each.excluded.keys() == {b"t/s/a.tmp", b"t/s/sub/my%20file"}
        assert [*each.skipped] == [b"t/s/lock"]
    assert b"t/s/lock" not in run(select(client.session, b"t/s/", at=version)).names
    assert not run(select(client.session, b"t/s/", at=datetime.now(UTC))).skipped
    assert not run(select(client.session, b"t/nothing/")).names


@pytest.mark.parametrize("is_past", [False, True])
def test_get_deletes_no_local_file_that_has_the_name_of_a_lock(fs, client, is_past):
    client.keep("t/")
    make_files(Path("out"), {"sub/lock": b"mine", "sub/extra": b"", "f": b"old"})
    with client.lock("t/sub/lock"):
        version = client.write("t/f", b"new")
        assert fs("get", "t/", "out", "--delete", *["--at", str(version)] * is_past).returncode == 0
    assert contents(Path("out")) == {"sub/lock": b"mine", "f": b"new"}


def test_a_past_with_nothing_but_a_lock_does_not_let_get_delete_everything(fs, client):
    client.keep("t/")
    make_files(Path("out"), {"f": b"x"})
    with client.lock("t/new/lock") as lock:
        pass
    assert fs("get", "t/new/", "out", "--delete", "--at", str(lock.version)).returncode == 1
    assert contents(Path("out")) == {"f": b"x"}


def test_a_wildcard_of_the_shell_does_not_let_put_replace_a_lock(fs, client):
    make_files(Path("in"), {"f": b"x", "lock": b"x"})
    with client.lock("t/lock") as lock:
        assert fs("put", "in/f", "in/lock", "t/").returncode == 5
        assert client.stat("t/lock").version == lock.version
    assert paths(client) == ["t/f"]


@pytest.mark.parametrize("target", ["t/", "t/lock"])
def test_put_of_one_file_replaces_no_lock(fs, client, target):
    make_files(Path("in"), {"lock": b"x"})
    with client.lock("t/lock") as lock:
        done = fs("put", "in/lock", target)
        assert (done.returncode, b"has a lock of this name" in done.stderr) == (2, True)
        assert client.stat("t/lock").version == lock.version


@pytest.mark.parametrize("size_bytes", [1, 3 << 20])
def test_put_spares_locks_but_not_data_that_appear_after_its_listing(fs, client, monkeypatch, size_bytes):
    content, list_files, locks = os.urandom(size_bytes), Transfer.remote_files, {}
    make_files(Path("in"), dict.fromkeys(("new-lock", "now-lock", "new", "changed", "deleted"), content))
    write(client, dict.fromkeys(("t/now-lock", "t/changed", "t/deleted"), b"old"))

    async def list_and_change(transfer):
        listed = await list_files(transfer)
        client.delete("t/now-lock"), client.delete("t/deleted")
        write(client, {"t/new": b"other", "t/changed": b"other"})
        locks.update({name: stack.enter_context(client.lock(name)).version for name in ("t/new-lock", "t/now-lock")})
        return listed

    monkeypatch.setattr(Transfer, "remote_files", list_and_change)
    with ExitStack() as stack:
        done = fs("put", "in", "t/")
        assert (done.returncode, done.stderr.count(b"has a lock of this name")) == (5, 2), done.stderr
        assert {name: client.stat(name).version for name in locks} == locks
    assert all(client.read(f"t/{name}").content == content for name in ("new", "changed", "deleted"))


def test_get_deletes_no_local_file_because_of_a_lock_below_its_name(fs, client):
    make_files(Path("out"), {"report": b"old"})
    client.write("t/report", b"new")
    with client.lock("t/report/locks/writer"):
        assert fs("get", "t/", "out", "--delete").returncode == 0
    assert contents(Path("out")) == {"report": b"new"}


def test_a_recursive_revert_spares_a_lock_that_it_names(fs, client):
    client.keep("t/")
    as_data = client.write("t/job", b"data")
    client.delete("t/job")
    with client.lock("t/job") as lock:
        assert b"left alone" in fs("revert", "-r", "t/job", "--at", str(as_data)).stderr
        assert client.stat("t/job").version == lock.version
        assert b"left alone" in fs("revert", "-r", "t/job", "--at", str(lock.version)).stderr
    assert b"there was no such file" in fs("revert", "-r", "t/job", "--at", str(lock.version)).stderr
    assert paths(client) == []
    assert fs("revert", "-r", "t/job", "--at", str(as_data)).returncode == 0
    assert client.read("t/job").content == b"data"


def test_excluded_files_outlive_delete_in_both_directions_and_keep_their_folder(fs, client):
    make_files(Path("here"), {"f": b"", "local/keep.tmp": b"", "foo.txt": b"", "foo/x": b""})
    write(client, {"t/remote/keep.tmp": b"", "t/remote/old": b""})
    for _ in range(2):  # foo.txt sorts between foo and foo/x.
        assert fs("put", "here", "t/", "--delete", "--exclude", "*.tmp").returncode == 0
        assert fs("get", "t/", "here", "--delete", "--exclude", "*.tmp").returncode == 0
    assert contents(Path("here")).keys() == {"f", "local/keep.tmp", "foo.txt", "foo/x"}
    assert {it for it in paths(client) if not it.endswith("/")} == {"t/f", "t/foo.txt", "t/foo/x", "t/remote/keep.tmp"}


@pytest.mark.parametrize("inner", ["t/a/keep.tmp", "t/a/lock"])
def test_a_file_replaces_no_folder_that_has_something_to_be_left_alone(fs, client, inner):
    make_files(Path("in"), {"a": b"x"})
    with client.lock(inner):
        done = fs("put", "in", "t/", "--delete", "--exclude", "*.tmp")
        assert (b"has a folder of this name" in done.stderr, paths(client)) == (True, ["t/", inner])


def test_no_command_makes_a_folder_of_a_file(fs, client):
    client.keep("t/")
    make_files(Path("in"), {"x": b""})
    version = client.write("t/a/b/x", b"")
    assert fs("backup", "saved").returncode == 0
    client.rename("t/a/b/x", "t/x")
    client.write("t/a", b"")
    assert b"t/a is a file, not a folder" in fs("put", "in", "t/a/b/").stderr
    for command in "cp t/x t/a/b/x", "mv t/x t/a/b/", "mkdir t/a/b":
        assert b"t/a is a file, so it can't be a folder too" in fs(*command.split()).stderr, command
    for command in f"revert -r t/a/b/ --at {version}", "restore saved --only t/a/b/":
        assert b"t/a is a file now, so it can't be a folder too" in fs(*command.split()).stderr, command
    with pytest.raises(BadRequestError, match="both a file and a folder"):
        client.revert_all("t/", version, exclude=["/a", "!/a/"])
    assert paths(client) == ["t/a", "t/x"]


@pytest.mark.parametrize("names", [["f"], []])
def test_a_zip_archive_has_no_locks(client, running, names):
    for name in names:
        client.write(f"t/{name}", b"x")
    url = f"http://{running.address(port='http')}/files?format=zip&prefix=t/"
    with client.lock("t/lock"), urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as answer:
        assert ZipFile(io.BytesIO(answer.read())).namelist() == names


@pytest.mark.parametrize("arguments", [("saved",), ("--into", "series")])
def test_a_backup_has_a_lock_only_with_its_expiry(fs, client, arguments):
    with client.lock("t/lock"):
        assert fs("backup", *arguments).returncode == 0
    with opened(Path("series/latest" if arguments[1:] else "saved")) as source:
        assert dict(source.outline())[b"t/lock"].deadline_us
    assert not Path("series/latest/files/t/lock").exists()


@pytest.mark.parametrize("size_bytes", [1, 20 << 20])
def test_copy_displaces_no_lock_and_carries_one_with_its_expiry(fs, client, guarded, operator, monkeypatch, size_bytes):
    forget_earlier_tests(operator)
    write(client, {"t/a": bytes(size_bytes), "t/z": b"z"})
    with operator.lock("t/a") as a, operator.lock("t/both") as both, client.lock("t/both"), client.lock("t/ours"):
        done = copy_to(guarded, fs, monkeypatch)
        assert (done.returncode, done.stdout) == (5, b"2 files copied\n")
        assert b"t/a: not copied, because the other cluster has a lock" in done.stderr
        assert [operator.stat(name).version for name in ("t/a", "t/both")] == [a.version, both.version]
        assert operator.stat("t/ours").expires_in_seconds
    client.write("t/ours", b"data")  # Nobody holds the copy of a lock.
    assert copy_to(guarded, fs, monkeypatch).returncode == 0
    assert (operator.read("t/ours").content, operator.stat("t/a").size_bytes) == (b"data", size_bytes)


def forget_earlier_tests(target):
    """Accept the deletions of the fixtures, which would stop a copy to a server that earlier tests have copied to."""
    run(target.session.call_idempotent([TrackChanges(b"t/"), AcceptChanges(b"t/", b"-", VERSION_MAX)]))


def test_a_standby_neither_replaces_nor_deletes_its_own_locks(client, operator):
    forget_earlier_tests(operator)
    write(client, {"t/a": b"1", "t/f": b"1"})
    with following(client, operator, "t/") as standby:
        with operator.lock("t/a") as a, operator.lock("t/own") as own:
            step_until(standby, lambda: standby.problem)
            client.write("t/own", b"1"), client.delete("t/own"), client.write("t/a", b"2"), client.write("t/z", b"1")
            step_until(standby, lambda: operator.exists("t/z"))
            assert standby.report() is None
            assert standby.problem.startswith("t/a: not copied")
            assert [operator.stat(name).version for name in ("t/a", "t/own")] == [a.version, own.version]
        catch_up(standby, client)
    assert operator.read("t/a").content == b"2"


def test_a_standby_gets_no_lock_without_expiry_from_a_kept_version(client, operator):
    forget_earlier_tests(operator)
    client.keep("t/")
    with following(client, operator, "t/") as standby:
        catch_up(standby, client)
        with client.lock("t/lock"):
            pass
        while standby.report().version < client.status()["version"]:
            run(standby.step())
            assert all(file.expires_in_seconds for file in operator.list("t/"))


def test_copy_is_partly_done_if_it_can_read_only_a_part(as_anna, client, running, operator):
    done = as_anna("copy", "t/", "--to", running.servers[0])
    assert (done.returncode, b"only the readable part" in done.stderr, paths(client)) == (5, True, ["t/open/f"])
    assert b"readable part" not in as_anna("copy", "t/open/", "--to", running.servers[0]).stderr


def test_a_standby_needs_the_whole_prefix_for_as_long_as_it_runs(as_anna, client, guarded, operator):
    forget_earlier_tests(client)
    with Client(guarded[0].servers, auth=("anna", guarded[2])) as anna:
        with pytest.raises(DeniedError, match="read all of t/"), following(anna, client, "t/") as standby:
            run(standby.step())
        operator.users.change("anna", read=["t/"])
        with following(anna, client, "t/") as standby:
            catch_up(standby, operator)
            operator.users.change("anna", read=["t/open/"])
            version = operator.write("t/hidden", b"3")
            step_until(standby, lambda: standby.problem)
            assert standby.report().version < version
            operator.users.change("anna", read=["t/"])
            catch_up(standby, operator)
    assert client.read("t/hidden").content == b"3"


def test_get_delete_needs_the_whole_prefix_even_if_nothing_is_extra(as_anna):
    assert as_anna("get", "t/", "out", "--delete").returncode == 5
    assert as_anna("get", "t/", "out", "--delete", "--follow").returncode == 2
    assert as_anna("get", "t/open", "open", "--delete").returncode == 0


def test_public_files_that_cannot_be_listed_are_not_taken_for_deleted(as_anna, operator):
    def publish(*permissions):
        run(operator.session.call(Proposal((SetBucket(b"t/", ANY_VERSION, BucketSettings({}, permissions).encoded),))))

    make_files(Path("out"), {"hidden": b"2"})
    try:
        publish((GET, b"t/"))
        assert as_anna("get", "t/", "out", "--delete").returncode == 5
        assert contents(Path("out")).keys() == {"hidden", "open/f"}
        publish((GET, b"t/"), (LIST, b"t/"))
        assert as_anna("get", "t/", "out", "--delete").returncode == 0
    finally:
        publish()


def test_a_follower_notices_that_it_has_lost_a_permission(as_anna, guarded, operator):
    operator.users.change("anna", read=["t/"])
    command = command_for(guarded[0], "--user", "anna", "get", "t/", "out", "--delete", "--follow")
    with Process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout.readline().startswith(b"2 transferred")
        operator.users.change("anna", read=["t/open/"])
        operator.write("t/hidden", b"3")
        assert b"read the whole folder" in process.stderr.readline()
        assert Path("out/hidden").read_bytes() == b"2"
        operator.users.change("anna", read=["t/"])
        awaited(lambda: Path("out/hidden").read_bytes() == b"3", process)
        process.terminate()

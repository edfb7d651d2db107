"""``purge`` fetches a bounded amount for its hints, and works without them."""

from itertools import pairwise

import pytest

from fileserver.client import Client, NotAppliedError
from fileserver.client.history import log, other_names
from fileserver.client.session import run
from tests.support.programs import invoke
from tests.support.store.net import net_days
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full


class CountingSession:
    def __init__(self, session, calls_max=1000):
        self._session, self._calls_left, self.items = session, calls_max, 0

    async def call(self, query):
        self._calls_left -= 1
        if self._calls_left < 0:
            raise NotAppliedError("timed out")
        reply = await self._session.call(query)
        for page in reply if isinstance(reply, list) else ():
            self.items += len(getattr(page, "events", ())) + len(getattr(page, "versions", ()))
            self.items += len(getattr(page, "changes", ()))
        return reply


@pytest.fixture
def client(alone):
    with Client([alone]) as client:
        yield client


def search(session, name, **options):
    others = other_names.OtherNames(session, name, **options)
    others.search()
    return sorted(others.found), others.is_finished


def churn(client):
    for _ in range(3):
        with client.transaction() as changes:
            for number in range(1000):
                changes.write(f"a-busy/{number}", "x")


def save(client):
    client.write("conf/.password.tmp", "leaked")
    client.rename("conf/.password.tmp", "conf/password")


@pytest.mark.parametrize(("name", "found"), [(b"conf/password", [b"conf/.password.tmp"]), (b"conf", [])])
def test_other_changes_are_not_fetched(client, name, found):
    save(client)
    churn(client)
    session = CountingSession(client.session)
    assert search(session, name, recursive=not found) == (found, True)
    assert session.items < 30


def test_a_search_among_many_kept_versions_is_bounded(fs, client):
    client.keep("")
    save(client)
    churn(client)
    churn(client)
    session = CountingSession(client.session)
    assert search(session, b"conf/password", recursive=False) == ([b"conf/.password.tmp"], True)
    assert session.items < other_names.SCANNED_MAX + 30
    done = fs("purge", "conf/password")
    assert (done.returncode, b"purge conf/.password.tmp" in done.stderr) == (5, True)


@pytest.mark.parametrize("has_rule", [True, False])
def test_the_purge_of_a_large_folder_succeeds_only_once_no_other_name_has_its_versions(fs, client, has_rule):
    if has_rule:
        client.keep("")
    client.write("z/draft", "leaked")
    client.rename("z/draft", "a-busy/password")
    churn(client)
    done = fs("purge", "-r", "a-busy/")
    assert (done.returncode, b"purge z/draft" in done.stderr) == (5, True)
    assert fs("purge", "z/draft").returncode == 0
    churn(client)
    done = fs("purge", "-r", "a-busy/")
    assert (done.returncode, b"cut short" in done.stderr) == (0, False)


@pytest.mark.parametrize("is_related", [False, True])
def test_the_purge_of_one_version_ignores_the_renames_of_other_versions(fs, client, is_related):
    client.keep("")
    churn(client)
    renamed = client.write("report", "of last year")
    client.rename("report", "z/archive")
    client.write("z/archive", "corrected")
    leaked = client.write("report", "leaked")
    client.write("report", "clean")
    done = fs("purge", "report", "--version", str(renamed if is_related else leaked))
    assert (done.returncode, b"purge z/archive" in done.stderr) == (5 if is_related else 0, is_related)


def test_a_failed_list_of_renames_counts_as_incomplete(client):
    save(client)
    failing = CountingSession(client.session, 0)
    assert search(failing, b"conf", recursive=True) == ([], False)


@pytest.mark.parametrize(("prefix", "is_named"), [("conf/", True), ("z/", True), ("other/", False)])
def test_a_search_that_is_cut_short_fails_only_the_purge_of_a_renamed_file(prefix, is_named):
    with server_without_raft(history_bytes=0) as server, Client(server.servers) as client:
        run(client.session.call(net_days(0)))
        for folder in "a-busy/", "conf/", "z/":
            client.keep(folder)
        client.write(f"{prefix}draft", "leaked")
        client.rename(f"{prefix}draft", "conf/password")
        client.write("conf/password", "clean")
        churn(client)
        churn(client)
        purge = "fs", "--servers", server.servers[0], "purge"
        first, second = (invoke(*purge, "conf/password") for _ in range(2))
        assert (first.returncode, second.returncode) == (5, 0)
        assert (f"purge {prefix}draft" if is_named else "may be incomplete").encode() in first.stderr
        assert invoke(*purge, "-r", "a-busy/").returncode == 0


@pytest.mark.parametrize("is_large", [False, True])
def test_a_forgotten_rename_out_of_a_rule_is_not_passed_over(is_large):
    with server_without_raft(history_bytes=50_000) as server, Client(server.servers) as client:
        run(client.session.call(net_days(0)))
        client.keep("z/")
        if is_large:
            client.keep("a-busy/")
            churn(client)
        for name in "file", "folder/file":
            client.write(f"z/{name}", f"leaked in {name}")
            client.rename(f"z/{name}", name)
        churn(client)
        client.write("new", "harmless")
        for name in "file", "folder/file", "new":
            client.write(name, "clean")
        purge = "fs", "--servers", server.servers[0], "purge"
        for arguments, source in (["file"], b"z/file"), (["-r", "folder"], b"z/folder/file"):
            done = invoke(*purge, *arguments)
            assert done.returncode == (0 if is_large else 5)
            assert (b"cut short" if is_large else b"purge " + source) in done.stderr
        done = invoke(*purge, "new")
        assert (done.returncode, b"cut short" in done.stderr) == (0, False)


def test_a_backup_beside_the_file_is_found_among_many_kept_versions():
    with server_without_raft(history_bytes=0) as server, Client(server.servers) as client:
        client.keep("")
        client.write("password", "leaked")
        client.rename("password", "password~")
        client.write("password~", "clean")
        churn(client)
        churn(client)
        assert search(client.session, b"password") == ([b"password~"], True)


def test_the_search_ends_if_a_file_has_come_back_from_a_name_without_a_rule():
    with server_without_raft(history_bytes=0) as server, Client(server.servers) as client:
        run(client.session.call(net_days(0)))
        client.keep("kept/")
        client.write("kept/a", "leaked")
        for name, target in pairwise(("kept/a", "kept/b", "away", "kept/b")):
            client.rename(name, target)
        assert search(client.session, b"kept/a") == ([b"kept/b"], True)


def test_the_search_ends_if_a_marker_has_moved_to_its_parent_folder(client):
    client.write("a/b/", "")
    client.rename("a/b/", "a/")
    assert search(client.session, b"a/b", recursive=True) == ([], True)


def test_a_search_with_too_many_names_is_unfinished(client, monkeypatch):
    monkeypatch.setattr(other_names, "NAMES_MAX", 2)
    for name in "a", "b", "c":
        client.write(name, name)
        client.rename(name, "file")
    assert search(client.session, b"file") == ([b"a", b"b"], False)


@pytest.mark.parametrize("has_rule", [True, False])
def test_a_purge_succeeds_only_once_the_temporary_name_is_purged_too(fs, client, has_rule):
    if has_rule:
        client.keep("conf/")
    save(client)
    client.write("conf/password", "clean")
    done = fs("purge", "conf/password")
    assert (done.returncode, b"purge conf/.password.tmp" in done.stderr) == (5, True)
    assert [fs("purge", name).returncode for name in ("conf/.password.tmp", "conf/password")] == [0, 0]


def test_a_failed_search_raises_nothing(client):
    save(client)
    assert search(CountingSession(client.session, 2), b"conf/password", recursive=False) == ([], False)


def test_the_newest_events_are_found_across_requests(client):
    first = client.write("conf/a", "x")
    churn(client)
    churn(client)
    last = client.write("conf/a", "y")
    assert [each.version for each in run(log.newest_events(client.session, b"conf/", 9))] == [last, first]
    session = CountingSession(client.session)
    assert [each.version for each in run(log.newest_events(session, b"", 1))] == [last]
    assert session.items < last


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("recursive", [False, True])
def test_a_renamed_copy_is_found_in_the_safety_net(monkeypatch, recursive, is_large):
    monkeypatch.setattr(other_names, "SCANNED_MAX", 100)
    with server_without_raft(history_bytes=0) as server, Client(server.servers) as client:
        client.write("conf/password", "leaked")
        client.rename("conf/password", "conf~" if recursive else "conf/password~")
        for name in "conf~", "conf/password~", "conf/password", "unrelated":
            client.write(name, "clean")
            client.write(name, "still clean")
        if is_large:
            churn(client)
        name, found = (b"conf", b"conf~") if recursive else (b"conf/password", b"conf/password~")
        assert search(client.session, name, recursive=recursive) == ([found], True)


def test_a_source_is_found_in_the_safety_net_behind_a_name_that_was_purged():
    with server_without_raft(history_bytes=0) as server, Client(server.servers) as client:
        client.write("draft", "leaked")
        client.rename("draft", "between")
        client.rename("between", "password")
        client.write("password", "clean")
        client.purge("between")
        assert search(client.session, b"password") == ([b"draft"], True)

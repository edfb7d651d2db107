"""Kept versions and the past, as the line protocol shows them."""

from __future__ import annotations

import json
from io import BytesIO

import pytest

from fileserver.model.access.users import BY_SERVER, Author
from fileserver.model.answers import FoundInstant, RulePage, VersionPage
from fileserver.model.commands import Delete, Proposal, Purge, SetRule, SetUser, Write
from fileserver.model.keeping.kept import Instant, KeepRule, RuleState, Unknown, VersionKind
from fileserver.model.queries import FindVersion, ListAllVersions, ListFiles, ListVersions
from fileserver.protocol.encoder import encode_request
from fileserver.protocol.reply_buffer import MalformedReplyError
from fileserver.protocol.reply_parser import ReplyParser
from fileserver.store.formats.batches import encode_batch
from tests.support.fake_backend import Client

pytestmark = [pytest.mark.full, pytest.mark.covered]

DATE_US = 1_800_000_000_000_000


def apply(client: Client, *commands, seconds: int) -> None:
    store = client.backend.store
    batch = encode_batch([Proposal((each,)) for each in commands], 3, date_us=DATE_US + seconds * 1_000_000)
    store.apply(store.clock_us, 1, BytesIO(batch))


@pytest.fixture
def client() -> Client:
    """Version 1 is only in the history. Under the rule, 3 replaces 2, 4 is another file, and 5 deletes 3."""
    client = Client()
    client.asks(b"client anna\nwrite s/a 3\none\n")
    apply(client, Write(b"s/a", b"two", 0, (("mode", "0600"),)), seconds=0)
    assert client.asks(b"keep 1 0 0 s/\n") == b"OK\r\n"
    apply(client, Write(b"s/a", b"three"), seconds=10)
    apply(client, Write(b"s/d/b", b"b"), Delete(b"s/a"), seconds=20)
    return client


def items(client: Client, request) -> list:
    parser = ReplyParser()
    parser.feed(client.asks(request + b"\n" if isinstance(request, bytes) else b"".join(encode_request(request))))
    return [*iter(parser.next_item, None)]


def listed(client: Client, request) -> list[tuple[bytes, int]]:
    pages = [page for page in items(client, request) if isinstance(page, VersionPage)]
    return [(each.name, each.file.version) for page in pages for each in page.versions]


def test_versions_are_lines_of_json_newest_first(client):
    head, *lines = client.asks(b"versions s/a\n").split(b"\n")[:-2]
    versions = [*map(json.loads, lines)]
    assert head.startswith(b"VERSIONS ")
    assert [(each["version"], each.get("deleted"), each.get("kept")) for each in versions] == [
        (5, True, True),
        (3, None, True),
        (2, None, True),
        (1, None, None),
    ]
    assert (versions[2]["attributes"], versions[2]["modified"]) == ({"mode": "0600"}, "2027-01-15T08:00:00.000000Z")
    assert (versions[3]["client"], client.asks(b"versions s/x\n")) == ("anna", b"ERR_FILE_NOT_FOUND\r\n")


def test_versions_come_in_pages(client):
    assert listed(client, ListVersions(b"s/a", 2)) == [(b"s/a", 5), (b"s/a", 3)]
    assert listed(client, ListVersions(b"s/a", before=3)) == [(b"s/a", 2), (b"s/a", 1)]
    assert client.asks(b"versions s/a 5 1\n") == b"VERSIONS 0\r\n\r\n"


def test_the_age_of_a_version_in_the_history(client):
    client.backend.now_us = 2_000_000
    client.asks(b"write t 0\n\nwrite t 0\n\n")
    client.backend.now_us = 9_000_000
    assert items(client, b"versions t")[0].versions[1].clock_us // 1_000_000 == -8


def test_the_versions_of_a_folder_continue_after_one_that_was_removed(client):
    assert listed(client, ListAllVersions(2, prefix=b"s/")) == [(b"s/a", 5), (b"s/a", 3)]
    assert client.asks(b"purge 3 0 s/a\n") == b"OK 1\r\n"
    assert listed(client, ListAllVersions(9, True, False, b"s/", b"s/a", 3)) == [(b"s/a", 2), (b"s/d/", 0)]
    assert listed(client, ListAllVersions(9, only_deleted=True)) == [(b"s/a", 2)]
    assert client.asks(b"read s/a 3\n") == client.asks(b"entry 3\n") == b"ERR_GONE 4\r\n"


def test_a_new_watch_doesnt_replay_purged_content(client):
    assert client.asks(b"purge 3 0 s/a\npurge 5 0 s/a\n") == b"OK 1\r\n" * 2
    assert Client(client.server).asks(b"watch 2\n") == b"ERR_GONE 4\r\n"
    assert Client(client.server).asks(b"watch 1\n").endswith(b"\r\ntwo\r\nERR_GONE 4\r\n")
    assert b"EVENT 4 write" in Client(client.server).asks(b"watch 0 s/d/\n")
    assert b"EVENT 5 delete" in Client(client.server).asks(b"watch 3\n")
    assert b"CHANGE 3 write" in Client(client.server).asks(b"follow 0\n")


def test_an_open_watch_gets_no_purged_content_either(client):
    assert client.asks(b"watch\n") == b"WATCH 5\r\n"
    apply(client, Write(b"s/a", b"secret"), Write(b"s/a", b"public"), Purge(b"s/a", 6), seconds=30)
    assert 6 in client.backend.store.history.purged
    client.service.watches.index_events()
    assert client.takes_all().split()[::2] == [b"ERR_BUSY", b"5"]


def test_one_version_is_found_by_its_id(client):
    client.asks(b"delete-version s/a 5\n")
    version = items(client, FindVersion(b"s/a", 3))[0].version
    assert (version.id, version.file.version, version.kind) == (3, 6, VersionKind.CURRENT)
    assert client.asks(b"version s/a 5\n") == b"ERR_FILE_NOT_FOUND\r\n"


@pytest.mark.parametrize(
    ("request_", "reply"),
    [
        (b"read s/a 2", b"CONTENTS 2 3 0\r\ntwo\r\n"),
        (b"read s/a @4", b"CONTENTS 3 5 0\r\nthree\r\n"),
        (b"range s/a 1 2 @2", b"CONTENTS 2 2 0 3\r\nwo\r\n"),
        (b"read s/a @5", b"ERR_FILE_NOT_FOUND\r\n"),
        (b"read s/a @1", b"ERR_GONE 2\r\n"),
        (b"past 1 9 0 s/ s/", b"ERR_GONE 2\r\n"),
        (b"past 4 9 0", b"ERR_GONE 5\r\n"),
        (b"instant 1 1 1 s/", b"ERR_GONE 2\r\n"),
        (b"instant 4 0", b"ERR_GONE 5\r\n"),
        (b"revert-all 5 s/", b"OK 0\r\n"),
        (b"revert s/a 2", b"OK 6\r\n"),
        *(
            (each, b"ERR_CMD_ERR there is no such version yet; the last one is 5\r\n")
            for each in (b"read s/a @6", b"past 6 9 0", b"instant 6 0")
        ),
    ],
)
def test_reading_the_past(client, request_, reply):
    assert client.asks(request_ + b"\n") == reply


def test_a_folder_at_a_version(client):
    page = items(client, ListFiles(b"s/", with_details=True, with_folders=True, at=4))[0]
    assert [(name, file.version) for name, file in page.files] == [(b"s/a", 3), (b"s/d/", 0)]


@pytest.mark.parametrize(("seconds", "version", "changed"), [(9, 2, 0), (10, 3, 10), (99, 5, 20)])
def test_a_date_stands_for_the_last_change_up_to_it(client, seconds, version, changed):
    expected = FoundInstant(Instant(version, DATE_US + changed * 1_000_000))
    assert items(client, b"instant %d 1 1 s/" % (DATE_US + seconds * 1_000_000)) == [expected]
    assert items(client, b"instant %d 0 1 s/" % version) == [expected]


def test_rules_are_listed_with_their_cost(client):
    client.asks(b'keep 1 5 0 t/\nlifecycle s/ 10\n{"id":"a"}\n')
    (rule_set,) = [page.rule_set for page in items(client, b"rules s/") if isinstance(page, RulePage)]
    assert rule_set.rules == [KeepRule(b"s/", RuleState.KEEPING, 0, 0, Instant(2, DATE_US), 0, 2, 8)]
    assert [*rule_set.lifecycles] == [b"s/"]


def test_the_past_needs_the_permission_to_read(client):
    users = SetUser(b"root", b"admin \ntoken a b", False), SetUser(b"anyone", b"read s/ab", True)
    batch = encode_batch([Proposal((each,), author=Author(b"", BY_SERVER)) for each in users], 3)
    client.backend.store.apply(0, 1, BytesIO(batch))
    for request in (b"versions s/a", b"version s/a 2", b"read s/a @3", b"instant 3 0 0 s/a", b"rules t"):
        assert client.asks(request + b"\n").startswith(b"ERR_DENIED")
    assert listed(client, b"all-versions 9") == []
    assert client.asks(b"past 4 9 0\nrules\n").startswith(b"DIR 0\r\n\r\nRULES")
    assert items(client, b"rules")[0].rule_set.rules[0].kept_bytes == 0


def test_a_malformed_version_is_an_error():
    parser = ReplyParser()
    parser.feed(b"VERSION 2\r\n{}\r\n")
    with pytest.raises(MalformedReplyError):
        parser.next_item()


def test_a_tilde_accepts_that_only_some_files_are_known(client):
    def unknown(request: bytes) -> Unknown | None:
        return items(client, b"instant " + request)[0].unknown

    assert unknown(b"~4 0 1 s/") is None
    apply(client, Purge(b"s/a", 3), Write(b"other", b""), seconds=30)
    assert client.asks(b"past 4 9 0 s/ s/\n").startswith(b"ERR_GONE")
    assert [name for name, _ in items(client, b"past ~4 9 0 s/ s/")[0].files] == [b"s/d/b"]
    assert unknown(b"~4 0 1 s/") == unknown(b"~%d 1 1 s/" % (DATE_US + 15_000_000)) == Unknown((b"s/a",))
    assert unknown(b"~4 0") == Unknown((b"other", b"s/a"), (b"",))
    assert unknown(b"~1 0") == Unknown((b"other", b"s/a", b"s/d/b"), (b"",))


def test_a_date_before_the_first_rule_is_not_the_empty_store():
    client = Client()
    apply(client, SetRule(b"s/", 1), seconds=0)
    assert client.asks(b"instant ~5 1 1 s/\n").startswith(b"ERR_GONE")


@pytest.mark.parametrize(("cluster_version", "reply"), [(3, b"OK"), (4, b"ERR_CMD_ERR there never was")])
def test_the_versions_that_a_recovery_skips_are_no_instants(client, cluster_version, reply):
    client.backend.store.cluster_version = cluster_version
    client.backend.store.skip_versions()
    assert client.asks(b"revert-all 20261228 s/\n").startswith(reply)


def test_a_recovery_without_rules_leaves_nothing_to_remember():
    client = Client()
    client.backend.store.skip_versions()
    assert client.asks(b"instant 5 0\n").startswith(b"ERR_GONE")


def test_a_patched_version_is_described_without_rebuilding_it(client, monkeypatch):
    client.asks(b"write s/p 5\nhello\npatch s/p 1 2\nEL\n")
    assert client.asks(b"range s/p 2 9 6\n").endswith(b"\r\nllo\r\n")
    monkeypatch.delattr("fileserver.store.tables.kept.version_table.rebuilt")
    assert items(client, b"info s/p 6")[0].file.size == 5

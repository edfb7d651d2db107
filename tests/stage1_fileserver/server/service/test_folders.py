"""Describing, listing, renaming and deleting files and folders, and what that costs."""

from __future__ import annotations

import json
from typing import Any

import pytest

from fileserver.model.commands import BY_PREFIX_FILES_MAX, TRANSACTION_COMMANDS_MAX, Write
from fileserver.model.files import ATTRIBUTES_BYTES_MAX
from fileserver.store.tables.history.history import History
from tests.support.fake_backend import Client
from tests.support.protocol.requests import attributes

pytestmark = [pytest.mark.full, pytest.mark.covered]

LARGEST = (("k", "x" * (ATTRIBUTES_BYTES_MAX - 1)),)
WITH_LARGEST = attributes(json.dumps(dict(LARGEST)).encode())


@pytest.fixture
def client() -> Client:
    client = Client()
    client.backend.apply(*(Write(name, b"x") for name in (b"d/", b"d/a%20b", b"d/a!", b"d/e/f", b"d/e/g", b"d2")))
    return client


def entries(reply: bytes) -> list[dict[str, Any]]:
    line, _, content = reply.partition(b"\r\n")
    assert int(line.split()[1]) == len(content) - 2
    return [json.loads(each) for each in content[:-2].splitlines()]


def test_a_folder_is_listed_in_order_of_path(client: Client) -> None:
    listed = entries(client.asks(b"dir d/\r\n"))
    assert [each["path"] for each in listed] == ["d/", "d/a b", "d/a!", "d/e/"]
    assert listed[-1] == {"name": "d/e/", "path": "d/e/", "folder": True}
    assert entries(client.asks(b"info d/a%20b\r\n")) == [listed[1]]
    assert entries(client.asks(b"dir-page 2 d/a! d/\r\n")) == listed[2:]
    assert [each["name"] for each in entries(client.asks(b"info-page 9 d/e d/\r\n"))] == ["d/e/f", "d/e/g"]
    assert client.asks(b"dir none/\r\ninfo none\r\n") == b"DIR 0\r\n\r\nERR_FILE_NOT_FOUND\r\n"


def test_earlier_versions_have_attributes_too(client: Client) -> None:
    assert client.asks((attributes(b'{"a": "b"}') + b"write x 2\r\nxy\r\n") * 2) == b"OK 7\r\nOK 8\r\n"
    assert client.asks(b"fetch x 1 1 8\r\n").endswith(b' {"a": "b"}\r\ny\r\n')
    assert client.asks(b"fetch x 1 1 7\r\n") == b'CONTENTS 7 1 0 2 @0 {"a": "b"}\r\ny\r\n'


def test_changes_by_prefix_count_their_files(client: Client) -> None:
    requests = b"once me 1 rename-all d/ e/\r\n" * 2 + b"delete-all d/\r\ndelete-all e/e/\r\n"
    assert client.asks(requests) == b"OK 5\r\nOK 5\r\nOK 0\r\nOK 2\r\n"
    assert client.asks(b"delete-all\r\n").startswith(b"ERR_CMD_ERR")


def test_a_transaction_names_the_missing_source(client: Client) -> None:
    replies = client.asks(b"begin\r\nrename d2 x\r\ncopy d2 y\r\ncommit\r\nstat x\r\n")
    assert replies.splitlines()[-2:] == [b"ERR_FILE_NOT_FOUND d2", b"ERR_FILE_NOT_FOUND"]


def test_pipelined_changes_by_prefix_do_not_share_a_batch(client: Client) -> None:
    """A batch is applied without a pause, and each of these can take as long as thousands of writes."""
    client.sends(b"rename-all d/ e/\r\nrename-all e/ d/\r\n" * 20)
    client.server.settle()
    assert client.backend.changes_waiting == 1
    assert client.takes_all() == b"OK 5\r\n" * 40


def test_attributes_count_like_content(client: Client) -> None:
    client.sends((WITH_LARGEST + b"write x 0\r\n\r\n") * 100)
    client.server.settle()
    (batch,) = client.backend.batches
    assert len(batch.proposals) < 50
    assert batch.content_bytes >= len(batch.proposals) * ATTRIBUTES_BYTES_MAX


def test_a_transaction_has_room_for_the_longest_names_and_attributes(client: Client) -> None:
    client.asks(b"begin\r\n" + (WITH_LARGEST + b"write %b 0\r\n\r\n" % (b"n" * 1024)) * TRANSACTION_COMMANDS_MAX)
    assert client.service.stagings.memory.used_bytes > TRANSACTION_COMMANDS_MAX * ATTRIBUTES_BYTES_MAX
    assert client.asks(b"commit\r\n") == b"OK 1006\r\n"
    assert client.service.stagings.memory.used_bytes == 0


def test_a_transaction_cannot_fill_the_memory_with_tiny_attributes(client: Client) -> None:
    tiny = attributes(json.dumps(dict.fromkeys(map(str, range(2000)), "")).encode())
    replies = client.asks(b"begin\r\n" + (tiny + b"write x 0\r\n\r\n") * 90 + b"commit\r\n")
    assert replies.endswith(b"too many attributes; split it\r\n")
    assert client.backend.store.lookup(b"x") is None


def test_files_with_large_attributes_are_all_listed_and_exported(client: Client) -> None:
    client.backend.apply(*(Write(b"big/%03d" % number, b"", 0, LARGEST) for number in range(100)))
    assert [each["attributes"] for each in entries(client.asks(b"dir big/\r\n"))] == [dict(LARGEST)] * 100
    assert client.asks(b"export big/\r\n").count(LARGEST[0][1].encode()) == 100


def test_a_listing_cannot_fill_the_memory(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fileserver.protocol.replies.DIR_BYTES_MAX", 300)
    assert client.asks(b"dir d/\r\n").startswith(b"ERR_CMD_ERR the listing is larger than 300 bytes")
    assert len(entries(client.asks(b"dir-page 1\r\n"))) == 1


def test_a_watch_gets_the_largest_rename_as_one_transaction(client: Client) -> None:
    client.backend.apply(*(Write(b"old/%d" % number, b"x") for number in range(BY_PREFIX_FILES_MAX)))
    watcher = Client(client.server)
    watcher.asks(b"track * new/\r\n")
    assert client.asks(b"rename-all old/ new/\r\n") == b"OK %d\r\n" % BY_PREFIX_FILES_MAX
    *changes, commit = watcher.takes_all().splitlines()
    assert [line.split()[2] for line in changes] == [b"write"] * BY_PREFIX_FILES_MAX
    assert commit == b"COMMIT %d" % client.backend.store.version


def test_a_replaced_version_is_found_after_the_history_has_dropped_its_write() -> None:
    client = Client()
    client.backend.store.history = History(2000)
    client.backend.apply(Write(b"old", b"ancient"))
    for _ in range(3):
        client.backend.apply(Write(b"filler", bytes(1000)))
    assert client.asks(b"info-replaced old\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    client.backend.apply(Write(b"old", b"new"))
    (replaced,) = entries(client.asks(b"info-replaced old\r\n"))
    assert (replaced["version"], replaced["size"]) == (1, 7)


@pytest.mark.parametrize(
    ("requests", "outcome"),
    [
        (b"check-some d/", b"OK"),
        (b"check-some d/e/", b"OK"),
        (b"check-some e/", b"ERR_FILE_NOT_FOUND e/"),
        (b"check-none e/", b"OK"),
        (b"check-none d/e/", b"ERR_VERSION 4 d/e/"),
        (b"delete d/\r\ncheck-some d/", b"OK"),
        (b"delete-all d/\r\ncheck-none d/", b"OK"),
        (b"rename d2 e/f\r\ncheck-some e/", b"OK"),
    ],
)
def test_a_check_of_a_prefix_sees_earlier_requests(client: Client, requests: bytes, outcome: bytes) -> None:
    assert client.asks(b"begin\r\n%b\r\ncommit\r\n" % requests).splitlines()[-1].startswith(outcome)

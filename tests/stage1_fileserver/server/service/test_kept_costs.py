"""What changes of names, attributes and times cost under a rule."""

from __future__ import annotations

import json

import pytest

from fileserver.model.commands import Proposal, SetAttributes
from fileserver.protocol.encoder import encode_request
from fileserver.protocol.reply_parser import ReplyParser
from tests.support.fake_backend import Client


@pytest.fixture
def client() -> Client:
    client = Client()
    client.asks(b"keep 1 0 2 s/\nwrite s/a 5\nfirst\n")
    return client


def set_attributes(client: Client, name: bytes = b"s/a", **attributes: str) -> None:
    request = Proposal((SetAttributes(name, tuple(sorted(attributes.items()))),))
    assert client.asks(b"".join(encode_request(request))).startswith(b"OK")


def cost(client: Client) -> tuple[int, int]:
    parser = ReplyParser()
    parser.feed(client.asks(b"rules\n"))
    rule = parser.next_item().rule_set.rules[0]
    return rule.kept_versions, rule.kept_bytes


def test_new_times_push_out_no_version(client):
    client.asks(b"write s/a 6\nsecond\n")
    for second in "12345":
        set_attributes(client, mtime=second, ctime=second, atime=second)
    assert cost(client) == (1, 5)
    client.asks(b"delete s/a\n")
    assert [client.asks(b"read s/a @%d\n" % at).split()[-1] for at in range(1, 8)] == [b"first", *[b"second"] * 6]
    client.asks(b"revert-all 4 s/\n")
    assert json.loads(client.asks(b"info s/a\n").splitlines()[1])["attributes"]["mtime"] == "5"


def test_a_file_that_is_older_than_its_rule_keeps_its_past_with_new_times(client):
    client.asks(b"write t/a 3\nold\nkeep 1 0 0 t/\n")
    set_attributes(client, b"t/a", mtime="1")
    assert client.asks(b"read t/a @2\n") == b"CONTENTS 2 3 0\r\nold\r\n"


def test_a_new_mode_is_kept_without_the_content(client):
    set_attributes(client, mode="0600", mtime="1")
    assert cost(client) == (1, 0)
    client.asks(b"write s/a 1\nx\n")
    assert cost(client) == (2, 5)
    client.asks(b"purge 2 0 s/a\n")
    assert (cost(client), client.asks(b"read s/a @1\n").split()[-1]) == ((1, 5), b"first")


@pytest.mark.parametrize(
    ("requests", "expected"),
    [
        (b"", (1, 0)),
        (b"rename s/b s/c\n", (2, 0)),
        (b"delete s/b\n", (2, 5)),
        (b"rename s/b elsewhere\n", (2, 5)),
        (b"delete s/b\npurge * 0 s/b\n", (1, 5)),
        (b"delete-version s/b 2\n", (1, 5)),
        (b"write s/b 0\n\n" * 3, (3, 5)),
        (b"keep 0 0 0 s/\ndelete s/b\n", (1, 5)),
        (b"rename s/b s/0\ndelete s/0\npurge * 1 s/\n", (0, 0)),
        (b"begin\nrename s/b s/c\ntruncate s/c 0\ncommit\n", (2, 5)),
    ],
)
def test_renamed_content_is_charged_once(client, requests, expected):
    assert b"ERR" not in client.asks(b"rename s/a s/b\n" + requests)
    assert cost(client) == expected

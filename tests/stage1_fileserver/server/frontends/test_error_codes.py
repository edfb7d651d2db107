"""A connection of the line protocol gets codes if it asks for them, and the reference lists them all."""

from __future__ import annotations

import re

import pytest

from fileserver.model.errors import Reason
from fileserver.protocol.requests import ASK_FOR_CODES
from tests.support.checkouts import ROOT
from tests.support.fake_backend import Client
from tests.support.protocol.sessions import DENIED, OK, ask
from tests.support.protocol.sessions import anna as anna  # noqa: PLC0414 - a fixture
from tests.support.protocol.sessions import events as events  # noqa: PLC0414 - a fixture
from tests.support.protocol.sessions import root as root  # noqa: PLC0414 - a fixture

pytestmark = pytest.mark.covered


@pytest.mark.parametrize(
    ("request_lines", "first_word"),
    [
        (b"read other", b"ERR_DENIED:no_permission"),
        (b"write other 1\r\nx", b"ERR_DENIED:no_permission"),
        (b"entry 5", b"ERR_DENIED:no_permission"),
        (b"incr conf/b/c", b"ERR_CMD_ERR:not_a_counter"),
        (b"begin\r\ndelete other\r\ncommit", b"ERR_DENIED:no_permission:other"),
        (b"nonsense", b"ERR_CMD_ERR:unknown_request"),
        (b"once a 1 read a", b"ERR_CMD_ERR:not_a_change"),
        (b"write conf/b/c 99999999999", b"ERR_CMD_ERR:content_too_large"),
        (b"begin\r\nnonsense\r\ncommit", b"ERR_CMD_ERR:unknown_request"),
        (b"commit", b"ERR_CMD_ERR:misplaced_request"),
        (b"begin\r\nread conf/b/c", b"ERR_CMD_ERR:misplaced_request"),
        (b"read", b"ERR_CMD_ERR:bad_syntax"),
        (b"begin\r\nread\r\ncommit", b"ERR_CMD_ERR:bad_syntax"),
        pytest.param(b"begin" + b"\r\ndelete conf/b/c" * 1001, b"ERR_CMD_ERR:transaction_too_long", id="too long"),
        (b"read conf/missing", b"ERR_FILE_NOT_FOUND"),
    ],
)
def test_errors_have_their_codes(anna: Client, request_lines: bytes, first_word: bytes) -> None:
    assert ask(anna, ASK_FOR_CODES + request_lines).splitlines()[-1].split()[0] == first_word


def test_asking_gets_no_reply_may_arrive_in_pieces_and_affects_only_its_connection(root: Client, anna: Client) -> None:
    for byte in ASK_FOR_CODES:
        root.sends(bytes([byte]))
    assert ask(root, b"set-quota 1 1 conf/") == OK
    assert ask(root, b"write conf/b/d 1\r\nx").startswith(b"ERR_CMD_ERR:over_quota ")
    assert ask(anna, b"read other") == DENIED


def test_other_connections_get_the_released_sentence(root: Client) -> None:
    assert ask(root, b"set-quota 1 1 conf/") == OK
    released = b"ERR_CMD_ERR the quota for such files is used up; delete some, or ask an admin for more\r\n"
    assert ask(root, b"write conf/b/d 1\r\nx") == released


def test_the_reference_lists_each_code_once() -> None:
    table = (ROOT / "docs/reference/error-codes.md").read_text().partition("| code | meaning |")[2]
    listed = [code for cell in re.findall(r"(?m)^\| ([^|]+)", table) for code in re.findall(r"`(\w+)`", cell)]
    assert sorted(listed) == sorted(reason.code for reason in Reason)

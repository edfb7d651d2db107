"""The request parser: every form and fault of the contract, in any chunks."""

from __future__ import annotations

import sys
from itertools import pairwise

import attrs
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from fileserver.model.admin import ChangeMembers, Compare, MoveLeader, Stop
from fileserver.model.commands import (
    ANY_VERSION,
    DECLARATIONS,
    KEEP_EXPTIME,
    Append,
    BeginImport,
    Cas,
    Check,
    Checkpoint,
    Command,
    Delete,
    EndImport,
    ImportFile,
    Proposal,
    RemoveUser,
    RequestId,
    SetQuota,
    SetUser,
    Touch,
    Write,
    content_in,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import NAME_BYTES_MAX, VERSION_MAX, with_flags
from fileserver.model.queries import Dump, GetStatus, ListFiles, Log, Read, ReadRange, SignIn, Stat, Watch
from fileserver.protocol.fields import LineError
from fileserver.protocol.grammar import GRAMMAR
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.requests import BadRequest, Commit, Help, Introduce, Quit, Request
from tests.support.protocol.requests import MAX_FILE_BYTES, parse, whys


def change(command: Command, *once: bytes | int) -> Proposal:
    return Proposal((command,), RequestId(*once) if once else None)  # type: ignore[arg-type]


_DELETE_WITH_HIGHEST_NUMBER = change(Delete(b"x"), "é".encode(), 2**63 - 1)
GOOD = [
    (b"stop\r\n", Stop()),
    (b"client anna\r\n", Introduce(b"anna")),
    (b"read x 0\r\n", Read(b"x", 0)),
    (b"log 3 5 a/\r\n", Log(3, 5, b"a/")),
    (b"auth anna secret\r\n", SignIn(b"anna", b"secret")),
    (b"change-user u 4\r\nread\r\n", change(SetUser(b"u", b"read", exists=True))),
    (b"remove-user *\r\n", change(RemoveUser(b""))),
    (b"set-quota 5 6\r\n", change(SetQuota(b"", 5, 6))),
    (b"once me 1 commit\r\n", Commit(RequestId(b"me", 1))),
    (b"once me 1 write x 3 9\r\nabc\r\n", change(Write(b"x", b"abc", 9), b"me", 1)),
    (b"read x\r\n", Read(b"x")),
    (b"read x\n", Read(b"x")),
    (b"  read   x  \r\n", Read(b"x")),
    (b"\tread \t x\t\r\n", Read(b"x")),
    (b"write\tx\t3\t9\n\tb\t\n", change(Write(b"x", b"\tb\t", 9))),
    (b"READ X\r\n", Read(b"X")),
    (b"Write Read 3\r\nAbc\r\n", change(Write(b"Read", b"Abc"))),
    (b"HELP\n", Help()),
    (b"\xef\xbb\xbfread x\r\n", Read(b"x")),  # a file that was saved with a byte order mark
    (b"stat a/b\r\n", Stat(b"a/b")),
    (b"list\r\n", ListFiles(b"")),
    (b"list " + b"n" * 1025 + b"\r\n", ListFiles(b"n" * 1025)),
    (b"list \xc3\r\n", ListFiles(b"\xc3")),
    (b"list a/\r\n", ListFiles(b"a/")),
    (b"page 20\r\n", ListFiles(b"", b"", 20)),
    (b"page 20 a/b\r\n", ListFiles(b"", b"a/b", 20)),
    (b"page 20 a/b a/\r\n", ListFiles(b"a/", b"a/b", 20)),
    (b"range x 5 10\r\n", ReadRange(b"x", 5, 10)),
    (b"range x 5 10 7\r\n", ReadRange(b"x", 5, 10, 7)),
    (b"watch\r\n", Watch(None, b"")),
    (b"watch 7 a/\r\n", Watch(7, b"a/")),
    (b"watch * a/\r\n", Watch(None, b"a/")),
    (b"follow\r\n", Watch(None, b"", with_content=False)),
    (b"follow 7 a/\r\n", Watch(7, b"a/", with_content=False)),
    (b"check x *\r\n", change(Check(b"x", ANY_VERSION))),
    (b"dump\r\n", Dump(b"")),
    (b"dump a/\r\n", Dump(b"a/")),
    (b"import abc 7\r\n", change(BeginImport(b"abc", 7))),
    (b"import-file x 7 1\r\ny\r\n", change(ImportFile(b"x", b"y", 7))),
    (b"import-file x 7 1 60\r\ny\r\n", change(ImportFile(b"x", b"y", 7, 60))),
    (b"flags 5 import-file x 7 1 60\r\ny\r\n", change(ImportFile(b"x", b"y", 7, 60, attributes=with_flags(5)))),
    (b"flags 5 write x 1\r\ny\r\n", change(Write(b"x", b"y", attributes=with_flags(5)))),
    (b"import-end abc 0\r\n\r\n", change(EndImport(b"abc", b""))),
    (b"status\r\n", GetStatus()),
    (b"status-disk\r\n", GetStatus(with_directory=True)),
    (b"help\r\n", Help()),
    (b"quit\r\n", Quit()),
    (b"write x 3\r\nabc\r\n", change(Write(b"x", b"abc"))),
    (b"write x 3\nabc\n", change(Write(b"x", b"abc"))),
    (b"write x 3\nabc\r\n", change(Write(b"x", b"abc"))),
    (b"write x 0\r\n\r\n", change(Write(b"x", b""))),
    (b"write x 0\n\n", change(Write(b"x", b""))),
    (b"write x 003 007\r\nabc\r\n", change(Write(b"x", b"abc", 7))),
    (b"write x 4\nabc\r\n", change(Write(b"x", b"abc\r"))),
    (b"write x 4\r\nabc\r\r\n", change(Write(b"x", b"abc\r"))),
    (b"write x 4\r\n\r\n\r\n\r\n", change(Write(b"x", b"\r\n\r\n"))),
    (b"write x 2\r\n\x00\xff\r\n", change(Write(b"x", b"\x00\xff"))),
    (b"write x 1000\r\n" + b"y" * 1000 + b"\r\n", change(Write(b"x", b"y" * 1000))),
    (b"write x 1 1000000000000\r\ny\r\n", change(Write(b"x", b"y", 10**12))),
    (b"write write 1 0\r\ny\r\n", change(Write(b"write", b"y"))),
    (b"cas x 12 1\r\ny\r\n", change(Cas(b"x", b"y", 12))),
    (b"cas x 0 1 5\r\ny\r\n", change(Cas(b"x", b"y", 0, 5))),
    (b"cas x * 1\r\ny\r\n", change(Cas(b"x", b"y", ANY_VERSION))),
    (b"cas x 9999999999999999999 1\r\ny\r\n", change(Cas(b"x", b"y", VERSION_MAX))),
    (b"append x 1\r\ny\r\n", change(Append(b"x", b"y", MAX_FILE_BYTES, KEEP_EXPTIME))),
    (b"append x 1 0\r\ny\r\n", change(Append(b"x", b"y", MAX_FILE_BYTES, 0))),
    (b"append x 1 60\r\ny\r\n", change(Append(b"x", b"y", MAX_FILE_BYTES, 60))),
    (b"delete x\r\n", change(Delete(b"x", ANY_VERSION))),
    (b"delete x 7\r\n", change(Delete(b"x", 7))),
    (b"delete x " + b"0" * 100 + b"7\r\n", change(Delete(b"x", 7))),
    (b"delete x " + b"7" * 100 + b"\r\n", change(Delete(b"x", VERSION_MAX))),
    (b"delete x 9999999999999999999\r\n", change(Delete(b"x", VERSION_MAX))),
    (b"once me 1 write x 3\r\nabc\r\n", change(Write(b"x", b"abc"), b"me", 1)),
    (b"once me 1 write x 3 9\nabc\n", change(Write(b"x", b"abc", 9), b"me", 1)),
    (b"ONCE\tMe  007 Cas x 5 3\r\nabc\r\n", change(Cas(b"x", b"abc", 5), b"Me", 7)),
    (b"once me 2 append x 3\r\nabc\r\n", change(Append(b"x", b"abc", MAX_FILE_BYTES, KEEP_EXPTIME), b"me", 2)),
    (b"once me 3 delete x\r\n", change(Delete(b"x", ANY_VERSION), b"me", 3)),
    (b"once me 4 delete x 7\r\n", change(Delete(b"x", 7), b"me", 4)),
    (b"once me 5 touch x 0\r\n", change(Touch(b"x", 0), b"me", 5)),
    (b"once %d 1 write once 1\r\ny\r\n" % 10**63, change(Write(b"once", b"y"), b"%d" % 10**63, 1)),
    ("once é 9223372036854775807 delete x\n".encode(), _DELETE_WITH_HIGHEST_NUMBER),
    (b"touch x 9\r\n", change(Touch(b"x", 9))),
    (b"touch x 0\r\n", change(Touch(b"x", 0))),
    ("read é/日本語\r\n".encode(), Read("é/日本語".encode())),
    (b"read " + b"n" * 1024 + b"\r\n", Read(b"n" * 1024)),
    (b"read  " + "é".encode() * 512 + b" \r\n", Read("é".encode() * 512)),
]

# Faults after which the conversation goes on: the whole request, and a word of the reason.
RECOVERABLE = [
    (b"\r\n", "empty"),
    (b"\n", "empty"),
    (b"    \r\n", "empty"),
    (b"read\r\n", "missing"),
    (b"stat\r\n", "missing"),
    (b"delete\r\n", "missing"),
    (b"touch\r\n", "missing"),
    (b"touch x\r\n", "missing"),
    (b"stat x y\r\n", "too many"),
    (b"flags x write x 1\r\ny\r\n", "flags"),
    (b"delete x 1 2\r\n", "too many"),
    (b"touch x 1 2 3\r\n", "too many"),
    (b"range x 5\r\n", "missing"),
    (b"range x -5 10\r\n", "first byte"),
    (b"range x 5 z\r\n", "count"),
    (b"range x 5 10 z\r\n", "version"),
    (b"page\r\n", "missing"),
    (b"set-quota 1000000000001 0\r\n", "at most"),
    (b"flags 17179869184 write x 1\r\ny\r\n", "flags"),
    (b"flags 1 delete x\r\n", "unknown"),
    (b"client " + b"n" * 65 + b"\r\n", "longer"),
    (b"page z\r\n", "count"),
    (b"delete x *\r\n", "version"),
    (b"list x y\r\n", "too many"),
    (b"status x\r\n", "too many"),
    (b"help x\r\n", "too many"),
    (b"quit x\r\n", "too many"),
    (b"delete x y\r\n", "version"),
    (b"delete x -1\r\n", "version"),
    (b"touch x -1\r\n", "exptime"),
    (b"touch x 1000000000001\r\n", "exptime"),
    (b"touch x soon\r\n", "exptime"),
    (b"write x 3 -1\r\nabc\r\n", "exptime"),
    (b"write x 3 1000000000001\r\nabc\r\n", "exptime"),
    (b"write x 3 1.5\r\nabc\r\n", "exptime"),
    (b"write x 3 1 2\r\nabc\r\n", "too many"),
    (b"write x 3 x 2\r\nabc\r\n", "too many"),
    (b"cas x y 3\r\nabc\r\n", "version"),
    (b"cas x -5 3 1 1\nabc\n", "too many"),
    (b"cas x +5 3\r\n\r\n\r\r\n", "version"),
    (b"append x 0 z\r\n\r\n", "exptime"),
    (b"write " + b"n" * 1025 + b" 1\r\n\n\r\n", "longer"),
    (b"write " + b"n" * 1025 + b" 1 z 4\r\n\n\r\n", "too many"),
    (b"read " + b"n" * 1025 + b"\r\n", "longer"),
    (b"touch " + b"n" * 1025 + b" 1\r\n", "longer"),
    (b"delete " + b"n" * 1025 + b" 1\r\n", "longer"),
    (b"read " + "é".encode() * 513 + b"\r\n", "longer"),
    (b"stat a\tb\r\n", "too many"),
    (b"read a\x08b\r\n", "Backspace"),
    (b"read a\x00b\r\n", "white space"),
    (b"read a\x7f\r\n", "white space"),
    (b"read a\r\r\n", "white space"),
    ("read a\u00a0b\r\n".encode(), "white space"),
    ("read a\u0085b\r\n".encode(), "white space"),
    ("read a\u009fb\r\n".encode(), "white space"),
    ("read a\u2028b\r\n".encode(), "white space"),
    ("read a\u3000b\r\n".encode(), "white space"),
    (b"cas \x01 1 3\r\nabc\r\n", "white space"),
    (b"read \xff\r\n", "UTF-8"),
    (b"read \xed\xa0\x80\r\n", "UTF-8"),
    (b"write \xc3 3\r\nabc\r\n", "UTF-8"),
    (b"write \xffabc 3\r\nabc\r\n", "UTF-8"),
    (b"once\r\n", "missing"),
    (b"once me 5\r\n", "missing"),
    (b"once me 5 delete\r\n", "missing"),
    (b"once me 5 read x\r\n", "not a change"),
    (b"once me 5 list\r\n", "not a change"),
    (b"once me 0 delete x\r\n", "number"),
    (b"once me 9223372036854775808 delete x\r\n", "number"),
    (b"once me -1 write x 3\r\nabc\r\n", "number"),
    (b"once me 0 write x 3\r\nabc\r\n", "number"),
    (b"once me 1 write x 3 bad\r\nabc\r\n", "exptime"),
    (b"once " + b"n" * 65 + b" 1 write x 3\r\nabc\r\n", "longer"),
    (b"once \x7f 1 write x 3\r\nabc\r\n", "control"),
    (b"ls\r\n", "unknown command; try read, write, cas, delete, help or quit"),
    (b"r" * 1000 + b"\r\n", "try read"),
    (b"exit\n", "quit"),
    (b"raed notes/1\r\n", "unknown"),
    (b"/help write 5 me\r\n", "unknown"),
    ("raed é5\r\n".encode(), "unknown"),
    (b"\x00\r\n", "unknown"),
    (b"\x1b[Aread x\r\n", "unknown"),
]

# Faults that end the conversation: what leads to them, and a word of the reason.
FINAL = [
    (b"wirte x 5\r\n", "unknown"),
    (b"once me 1 wirte x 5\r\n", "not a change"),
    (b"once me write x 5\r\n", "not a change"),
    (b"once me 1 write x\r\n", "numbytes"),
    (b"once me 1 write x y\r\n", "numbytes"),
    (b"once me 1 write x 1001\r\n", "larger"),
    (b"once me 1 once me 2 write x 3\r\n", "not a change"),
    (b"put x 5 \t\n", "unknown"),
    (b"set x 0 0 5 noreply\r\n", "unknown"),  # memcached
    (b"*3\r\n", "unknown"),  # Redis
    (b"GET /health HTTP/1.1\r\n", "HTTP"),
    (b"DELETE /x HTTP/1.1\r\n", "HTTP"),
    (b"POST / HTTP/1.0\n", "HTTP"),
    (b"\x16\x03", "TLS"),
    (b"write\r\n", "numbytes"),
    (b"write x\r\n", "numbytes"),
    (b"cas x 3\r\n", "numbytes"),
    (b"append x\r\n", "numbytes"),
    (b"write x -1\r\n", "numbytes"),
    (b"write x +1\r\n", "numbytes"),
    (b"write x 1_0\r\n", "numbytes"),
    (b"write x 0x10\r\n", "numbytes"),
    (b"write x 1.0\r\n", "numbytes"),
    ("write x \u0663\r\n".encode(), "numbytes"),
    ("write x \u00b2\r\n".encode(), "numbytes"),
    (b"write x 10000000000000000000\r\n", "larger"),
    (b"write x " + b"9" * 480 + b"\r\n", "larger"),
    (b"write x 1001\r\n", "larger"),
    (b"write x 9999999999999999999\r\n", "larger"),
    (b"append x 1001\r\n", "larger"),
    (b"cas x z 1001\r\n", "larger"),
    (b"write x 3\r\nabcd", "3 bytes announced"),
    (b"write x 3\r\nabc\rx", "3 bytes announced"),
    (b"write x 3\r\nabc\r\r", "3 bytes announced"),
    (b"write x 4\r\nabc\r\n", "4 bytes announced"),
    (b"write x 3 bad\r\nabcd", "line end"),
    (b"x" * 8192, "longer"),
    (b"x" * 8192 + b"\n", "longer"),
    (b"x" * 8192 + b"\r\n", "longer"),
    (b"x" * 8191 + b"\rx", "longer"),
    (b"x" * 8191 + b"\r\r", "longer"),
]


@pytest.mark.parametrize(("data", "request_"), GOOD)
def test_good_requests(data: bytes, request_: Request) -> None:
    assert parse(data) == [request_]


@pytest.mark.parametrize(("data", "request_"), GOOD)
def test_good_requests_byte_by_byte_and_in_a_row(data: bytes, request_: Request) -> None:
    row = data + data
    assert parse(*(row[place : place + 1] for place in range(len(row)))) == [request_, request_]


@pytest.mark.parametrize(("data", "word"), RECOVERABLE)
def test_recoverable_faults_end_with_their_request(data: bytes, word: str) -> None:
    (fault, follower) = parse(data + b"read x\r\n")
    assert isinstance(fault, BadRequest)
    assert not fault.close
    assert word in fault.why
    assert follower == Read(b"x")


@pytest.mark.parametrize(("data", "word"), RECOVERABLE)
def test_recoverable_faults_are_told_once_the_whole_request_has_come(data: bytes, word: str) -> None:
    assert parse(data[:-1]) == []
    assert len(parse(data[:-1], data[-1:])) == 1


@pytest.mark.parametrize(("data", "word"), FINAL)
def test_final_faults_end_the_conversation(data: bytes, word: str) -> None:
    ((why, close),) = whys(parse(data, b"read x\r\n", b"quit\r\n"))
    assert close
    assert word in why


@pytest.mark.parametrize(("data", "word"), FINAL)
def test_final_faults_are_found_by_their_last_byte(data: bytes, word: str) -> None:
    assert parse(data[:-1]) == [] or b"x" * 8192 in data


def test_reasons_do_not_repeat_what_the_client_sent() -> None:
    for data, _ in [*RECOVERABLE, *FINAL, (b"<script> 1\r\n", ""), (b"write x 8\r\n<script> \r\n", "")]:
        ((why, _),) = whys(parse(data))
        assert why.isascii()
        assert why.isprintable()
        assert "script" not in why


@pytest.mark.parametrize(
    ("data", "why"),
    [
        ("write x 5\r\nhéllo\r\n".encode(), "5 bytes announced, but 6 were sent (é is two bytes)"),
        ("write x 5\r\nhéllo".encode(), "5 bytes announced, but more were sent (é is two bytes)"),
        (b"write x 5\nhello!\nread x\n", "5 bytes announced, but 6 were sent"),
        (b"write x 0\r\n1\r\n", "0 bytes announced, but 1 was sent"),
        (b"write x 6\r\nhello\r\nread x\r\n", "6 bytes announced, but 5 were sent"),
        (b"append x 6\r\nhello\r\n", "6 bytes announced, but 5 were sent"),
        (
            b"write x 7\r\nhello\r\nread x\r\n",
            "7 bytes announced, but no line end follows them; the first line has 5",
        ),
        (b"write x 4 bad\r\nhello\r\n", "no line end follows the 4 bytes of content; check numbytes"),
        (b"write x 1\r\n\r\n", "1 byte announced, but 0 were sent"),
    ],
)
def test_a_wrong_byte_count_is_explained(data: bytes, why: str) -> None:
    assert whys(parse(data)) == [(why, True)]


TELNET = [
    bytes.fromhex("fffb1f fffb20 fffb18 fffb27 fffd01 fffb03 fffd03"),  # what PuTTY begins with
    bytes.fromhex("fffa1f 000a 000d fff0"),  # the size of a window with 10 columns and 13 lines
    bytes.fromhex("fffa18 ffff f0 00 fff0"),  # an escaped FF in front of an F0
    bytes.fromhex("fff4 fffd06"),  # Ctrl-C
    bytes.fromhex("fffd0a"),  # an option with the number of a line feed
    b"\xff\xff",
]


@pytest.mark.parametrize("options", [*TELNET, b"".join(TELNET)])
def test_telnet_options_are_skipped_in_lines_and_kept_in_contents(options: bytes) -> None:
    line = b"write x %d" % len(options)
    expected = [change(Write(b"x", options)), Read(b"x")]
    for place in range(len(line) + 1):
        data = line[:place] + options + line[place:] + b"\r\n" + options + b"\r\nread x" + options + b"\n"
        assert parse(data) == expected
        assert parse(*(data[at : at + 1] for at in range(len(data)))) == expected


def test_a_client_that_has_only_sent_telnet_options_is_idle() -> None:
    parser = RequestParser()
    parser.feed(b"".join(TELNET))
    assert parser.next_requests(1) == []
    assert not parser.in_request


def test_telnet_options_do_not_count_for_the_length_of_a_line() -> None:
    line = b"read x".ljust(4096) + b"".join(TELNET) * 20 + b" " * 4095
    assert parse(line + b"\r\n") == [Read(b"x")]
    assert whys(parse(line + b" \r\n")) == [("the line is longer than 8191 bytes", True)]


def test_an_endless_telnet_option_is_not_held() -> None:
    parser = RequestParser()
    for data in (b"\xff\xfa", *[bytes(100)] * 4, b"\xff\xfa" * 200, b"\xff\xf1" * 5000):
        parser.feed(data)
        assert parser.next_requests(1) == []
        assert parser.unparsed_bytes < 1000


@pytest.mark.parametrize(
    "start",
    [
        b"note-standby a id 0 0 0",
        b"retire-standby a",
        b"note-webhook a 1 1 0 0",
        b"retire-webhook a",
        b"track-changes",
        b"accept-changes id 0",
        b"copy-step id 1 0 0 0 - 0 0",
    ],
)
def test_a_prefix_that_the_log_cannot_hold_is_refused(start: bytes) -> None:
    ((why, _),) = whys(parse(b"%b %b\r\n" % (start, b"x" * 8000)))
    assert "the prefix is longer than" in why


@pytest.mark.parametrize("prefix", [b"b/\xff", b"b/\0", b"x" * 8000], ids=["invalid", "control", "long"])
def test_a_webhooks_prefix_must_be_a_name_that_an_admin_can_type(prefix: bytes) -> None:
    ((why, _),) = whys(parse(b"set-webhook a 1 0 0 %b\r\n" % prefix))
    assert why.startswith(("the name", "the path"))


def test_longest_line() -> None:
    line = b"read x".ljust(8191)
    assert parse(line + b"\r\n") == parse(line + b"\n") == [Read(b"x")]
    assert parse(line, b"\r", b"\n") == [Read(b"x")]
    assert whys(parse(line + b" \n")) == whys(parse(line + b" ")) == [("the line is longer than 8191 bytes", True)]


def test_line_limit_does_not_count_what_came_before() -> None:
    line = b"read x".ljust(8191) + b"\r\n"
    assert len(parse(line * 20)) == 20
    assert len(parse(line + line[:250], line[250:])) == 2


def test_requests_in_one_chunk_come_one_by_one() -> None:
    parser = RequestParser(MAX_FILE_BYTES)
    parser.feed(b"read a\r\nwrite b 1\r\nx\r\nread c")
    assert parser.next_requests(1) == [Read(b"a")]
    assert parser.unparsed_bytes == len(b"write b 1\r\nx\r\nread c")
    assert parser.next_requests(1) == [change(Write(b"b", b"x"))]
    assert parser.next_requests(1) == []
    assert parser.unparsed_bytes == len(b"read c")
    assert parser.in_request
    parser.feed(b"\n")
    assert parser.next_requests(1) == [Read(b"c")]
    assert not parser.in_request


def test_half_a_content_is_half_a_request() -> None:
    parser = RequestParser(MAX_FILE_BYTES)
    parser.feed(b"write b 3\r\n")
    assert parser.next_requests(1) == []
    assert parser.in_request
    parser.feed(b"abc\r")
    assert parser.next_requests(1) == []
    assert parser.in_request
    parser.feed(b"\n")
    assert parser.next_requests(1) == [change(Write(b"b", b"abc"))]
    assert not parser.in_request


@pytest.mark.parametrize("size", [PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, 5 * PIECE_BYTES + 77])
@pytest.mark.parametrize("chunk_bytes", [1000, 65536, PIECE_BYTES, 10 * PIECE_BYTES])
def test_big_contents_are_ropes_of_full_pieces(size: int, chunk_bytes: int) -> None:
    content = bytes(range(251)) * (size // 251 + 1)
    content = content[:size]
    data = b"write x %d\r\n%b\r\nread x\r\n" % (size, content)
    chunks = [data[place : place + chunk_bytes] for place in range(0, len(data), chunk_bytes)]
    written, follower = parse(*chunks, max_file_bytes=size)
    assert isinstance(written, Proposal)
    received = content_in(written.commands[0])
    assert follower == Read(b"x")
    if size <= PIECE_BYTES:
        assert received == content
    else:
        assert isinstance(received, tuple)
        assert b"".join(received) == content
        assert {len(piece) for piece in received[:-1]} == {PIECE_BYTES}
        assert 0 < len(received[-1]) <= PIECE_BYTES


def test_half_a_request_holds_what_has_arrived_and_no_more() -> None:
    parser = RequestParser(2**40)
    parser.feed(b"write x 1000000000000\r\n")
    for _ in range(1000):
        parser.feed(b"y")
        assert parser.next_requests(1) == []
    held = sum(map(sys.getsizeof, vars(parser).values()))
    assert held < 3000


def test_a_dropped_content_is_not_held() -> None:
    parser = RequestParser(2**40)
    parser.feed(b"write x 1000000 never\r\n")
    for _ in range(999):
        parser.feed(b"y" * 1000)
        assert parser.next_requests(1) == []
        assert sum(map(sys.getsizeof, vars(parser).values())) < 1000
    parser.feed(b"y" * 1000 + b"\n")
    (request,) = parser.next_requests(1)
    assert isinstance(request, BadRequest)


def test_what_has_been_parsed_is_let_go() -> None:
    parser = RequestParser()
    parser.feed(b"read x\r\n" * 1000 + b"re")
    assert len(parser.next_requests(2000)) == 1000
    assert sum(map(sys.getsizeof, vars(parser).values())) < 1000


# Any input: bytes that look like requests, mixed with any others.

_FRAGMENTS = st.one_of(
    st.sampled_from([data for data, _ in GOOD] + [data for data, _ in RECOVERABLE] + [data for data, _ in FINAL]),
    st.sampled_from(
        [
            b"read",
            b"write",
            b"cas",
            b" ",
            b"x",
            b"7",
            b"3",
            b"\r",
            b"\n",
            b"\r\n",
            b"abc",
            b"\xc3\xa9",
            b"\x00",
            *TELNET,
        ]
    ),
    st.binary(max_size=20),
)
_INPUT = st.lists(_FRAGMENTS, max_size=12).map(b"".join)


def _outcome(request: Request) -> object:
    """Leave out how many bytes were sent instead of those announced: that depends on what has arrived."""
    return (request.why.split(",")[0], request.close) if isinstance(request, BadRequest) else request


@given(data=_INPUT, cuts=st.lists(st.integers(0, 400), max_size=12))
@example(data=b"x" * 8191 + b"\r\n", cuts=[8191, 8192])
@example(data=TELNET[0] + b"stop\r\n", cuts=[20])
@example(data=b"write x 3\r\nabc\r\n", cuts=[5, 14, 15])
@example(data=b"fetch x 007 3\r\nwrite x 14\r\nfetch y 0 3\r\n.\r\n", cuts=[5, 27])
def test_any_bytes_in_any_chunks_lead_to_the_same_requests(data: bytes, cuts: list[int]) -> None:
    places = [0, *sorted(min(cut, len(data)) for cut in cuts), len(data)]
    chunks = [data[start:end] for start, end in pairwise(places)]
    whole = parse(data)
    assert [*map(_outcome, parse(*chunks))] == [*map(_outcome, whole)]
    assert not any(isinstance(request, BadRequest) and request.close for request in whole[:-1])


LONE = [b"read a\r\n", b"read a\n", b"write a 0\r\n\r\n", b"once me 7 write a 2 60\r\n\r\n\r\n"]


@pytest.mark.parametrize("data", LONE)
def test_a_lone_request_is_recognised_only_whole_and_between_requests(data: bytes) -> None:
    parser = RequestParser()
    assert [parser.lone_request(data)] == parse(data)
    assert not parser.in_request
    for other in (*(data[:end] for end in range(len(data))), data + b"r", data * 2):
        assert parser.lone_request(other) is None
    for earlier in (b"r", b"write b 9\r\n", b"attributes 2\r\n{}\r\n", b"r\xff\xfb\x01", b"write b x\r\n"):
        parser = RequestParser()
        parser.feed(earlier)
        parser.next_requests(9)
        assert parser.lone_request(data) is None


@given(data=_INPUT)
@example(data=b"client me\r\n")
@example(data=b"write a 1\r\nx\n\n")
@example(data=b"write a 1001\r\n%b\r\n" % bytes(MAX_FILE_BYTES + 1))
def test_a_lone_request_is_what_the_parser_would_find(data: bytes) -> None:
    request = RequestParser(MAX_FILE_BYTES).lone_request(data)
    assert request is None or [request] == parse(data)


def test_it_tells_how_much_of_a_large_content_has_arrived() -> None:
    parser = RequestParser(10 * PIECE_BYTES)
    parser.feed(b"write x 5\r\nab")
    parser.next_requests(1)
    assert parser.large_content_bytes is None
    parser.feed(b"cde\r\nwrite y %d\r\n" % (3 * PIECE_BYTES) + bytes(PIECE_BYTES + 10))
    parser.next_requests(2)
    assert parser.large_content_bytes == PIECE_BYTES + 10


@pytest.mark.parametrize("arrived", [0, 10, PIECE_BYTES + 10, 2 * PIECE_BYTES, 2 * PIECE_BYTES + 1])
def test_large_content_can_be_diverted(arrived: int) -> None:
    content = bytes(range(256)) * (2 * PIECE_BYTES // 256)
    rest = content + b"\r\nwrite y 1\r\ny\r\n"
    parser, diverted = RequestParser(), bytearray()
    parser.feed(b'attributes 9\r\n{"a":"b"}\r\nwrite x %d\r\n%b' % (len(content), rest[:arrived]))
    assert parser.next_requests(1) == []
    write = change(Write(b"x", b"", 0, (("a", "b"),)))
    assert parser.announced() == (write, len(content))
    parser.divert(diverted.extend)
    assert parser.large_content_bytes is None
    parser.feed(rest[arrived:])
    assert parser.next_requests(2) == [write, change(Write(b"y", b"y"))]
    assert diverted == content


def test_a_size_that_counts_the_carriage_return_is_noticed_in_diverted_content() -> None:
    parser = RequestParser()
    parser.feed(b"write x %d\r\n" % (PIECE_BYTES + 2))
    parser.next_requests(1)
    parser.divert(lambda _: None)
    parser.feed(bytes(PIECE_BYTES + 1) + b"\r\n")
    assert whys(parser.next_requests(1)) == [("no line end follows the 131074 bytes of content; check numbytes", True)]


@pytest.mark.parametrize(
    ("line", "announced"),
    [(b"write x", (change(Write(b"x", b"")), 16 << 30)), (b"import-end x", None), (b"read", None)],
)
def test_only_the_content_of_files_is_announced(line: bytes, announced: object) -> None:
    parser = RequestParser(16 << 30)
    parser.feed(b"%b %d\r\n" % (line, 16 << 30 if announced else 2 * PIECE_BYTES))
    parser.next_requests(1)
    assert parser.announced() == announced


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"read x", "lines"),
        (b"write x 7\r\nhello\r\n", "announced"),
        (b"write x 7\r\n", "announced"),
        (b"write x 5\r\nhello", "must end"),
    ],
)
def test_what_is_missing_of_an_incomplete_request(data: bytes, why: str) -> None:
    parser = RequestParser()
    parser.feed(data)
    assert parser.next_requests(1) == []
    assert why in parser.why_incomplete


def test_requests_about_the_servers() -> None:
    assert parse(b"leader 2\r\ncheckpoint now\r\ncompare now 5af\r\nleader two\r\n") == [
        MoveLeader(2),
        change(Checkpoint(b"now")),
        Compare(b"now", b"5af"),
        BadRequest("the id of the server is not a whole number", close=False),
    ]


def import_end(settings: bytes) -> bytes:
    return b"import-end b %d\r\n%b\r\n" % (len(settings), settings)


@pytest.mark.parametrize(
    "data",
    [
        b"set-quota 1 1 %b\r\n" % (b"p" * 256),
        b"set-quota 1 1 a\rb\r\n",
        import_end(b"quota -1 0 p"),
        import_end(b"quota 0 %d p" % 2**64),
        import_end(b"quota 1 1 " + b"p" * 256),
        import_end(b"user %b admin" % (b"u" * 65)),
        import_end(b"neither"),
    ],
    ids=lambda data: data[:30],
)
def test_what_no_log_snapshot_or_backup_could_hold_is_refused(data: bytes) -> None:
    parser = RequestParser()
    parser.feed(data)
    ((why, close),) = whys(parser.next_requests(9))
    assert why
    assert not close


def test_settings_do_not_depend_on_the_limit_of_files() -> None:
    parser = RequestParser(max_file_bytes=1)
    parser.feed(b"once me 1 add-user u 5\r\nadmin\r\nmembers 0 2\r\n{}\r\n" + import_end(b"quota 1 1 p"))
    assert parser.next_requests(9) == [
        change(SetUser(b"u", b"admin", exists=False), b"me", 1),
        ChangeMembers(0, b"{}"),
        change(EndImport(b"b", b"quota 1 1 p")),
    ]
    parser.feed(b"once me 2 add-user u 65537\r\n")
    assert whys(parser.next_requests(9)) == [("content is larger than 65536 bytes", True)]


def test_no_new_user_has_the_name_that_stands_for_all() -> None:
    parser = RequestParser()
    parser.feed(b"add-user * 7\r\nread a/\r\nchange-user * 7\r\nread a/\r\n")
    added, changed = parser.next_requests(9)
    assert isinstance(added, BadRequest)
    assert isinstance(changed, Proposal)  # An earlier release may have added that user.


@pytest.mark.parametrize("word", [word for word, syntax in GRAMMAR.items() if syntax.kind in DECLARATIONS])
def test_no_command_gets_a_name_that_is_too_long_for_the_log(word: bytes) -> None:
    syntax = GRAMMAR[word]
    names = {field.name for field in attrs.fields(syntax.kind) if field.type == "Name"}
    for attribute, parse_field, *_ in syntax.fields:
        if attribute in names:
            with pytest.raises(LineError):
                parse_field(b"x" * (NAME_BYTES_MAX + 1))

"""Encoded requests are parsed as what they were."""

from __future__ import annotations

from typing import Any, get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model import commands, queries
from fileserver.model.admin import AdminRequest
from fileserver.model.commands import Cas, Check, Delete, ImportFile, Proposal, RequestId, Write
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import (
    DATE_US_MAX,
    FLAGS_MAX,
    MAX_EXPTIME_SECONDS,
    MAX_FILE_BYTES_DEFAULT,
    VERSION_MAX,
    with_flags,
)
from fileserver.model.formats.released.origins import fold_origin
from fileserver.model.keeping.kept import LATEST_ID, At, Partly
from fileserver.model.queries import ListFiles, Read
from fileserver.model.s3.puts import put_of, small_put_in
from fileserver.protocol import fields
from fileserver.protocol.encoder import encode_line, encode_put, encode_request
from fileserver.protocol.grammar import GRAMMAR, Syntax
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.requests import Begin, Commit, Control, Relay, Request, SetDetails

ONCE = RequestId(b"me", 7)
_NAMES = st.text("aZ09/%.é日", min_size=1, max_size=20).map(str.encode)
_NUMBERS = st.integers(0, VERSION_MAX)
_ATTRIBUTES = st.dictionaries(st.text(min_size=1, max_size=3), st.text(max_size=3), max_size=3)
_VALUES: dict[fields.Field, st.SearchStrategy[Any]] = {
    **dict.fromkeys(
        (fields.NAME, fields.CLIENT, fields.NEW_USER, fields.WORD, fields.STORED_PREFIX, fields.QUOTA_PREFIX), _NAMES
    ),
    **dict.fromkeys((fields.VERSION, fields.COUNT, fields.SERVER_ID, fields.PART, fields.REVISION), _NUMBERS),
    **dict.fromkeys((fields.SECONDS, fields.OFFSET, fields.SIZE, fields.DUMP_FORMAT), _NUMBERS),
    fields.EXPTIME_OR_KEEP: st.integers(0, MAX_EXPTIME_SECONDS) | st.just(commands.KEEP_EXPTIME),
    fields.AMOUNT: st.integers(-(2**63), 2**63 - 1),
    fields.IDENTITY: _NUMBERS,
    fields.LEASE: st.sampled_from([b"!", b"~" * 64]),
    fields.UPLOAD: st.sampled_from([b"a", b"0-_Z", b"x" * 64]),
    **dict.fromkeys((fields.EXPTIME, fields.QUOTA_LIMIT), st.integers(0, MAX_EXPTIME_SECONDS)),
    fields.USER_OR_ALL: _NAMES | st.just(b""),
    fields.AUTHOR_OR_ALL: _NAMES | st.sampled_from([None, b"", b"*"]),
    fields.VERSION_OR_ANY: _NUMBERS | st.just(commands.ANY_VERSION),
    fields.VERSION_OR_NOW: _NUMBERS | st.none(),
    fields.NUMBYTES: st.binary(max_size=20),
    **dict.fromkeys((fields.SWITCH, fields.BOOLEAN), st.booleans()),
    fields.WHEN: _NUMBERS | st.builds(Partly, _NUMBERS),
    fields.VERSION_OR_INSTANT: _NUMBERS | st.builds(At, _NUMBERS),
    fields.ID_OR_LATEST: _NUMBERS | st.just(LATEST_ID),
    fields.LIMIT_OR_SAME: _NUMBERS | st.just(commands.SAME_LIMIT),
    fields.RULE_STATE: st.integers(0, 2),
    fields.RETENTION_MODE: st.integers(0, 2),
    fields.PERIOD: _NUMBERS,
    fields.DATE: st.integers(0, fields.DATE_US_MAX),
}


@st.composite
def requests(draw: st.DrawFn, syntax: Syntax) -> Request:
    """Draw a request that a syntax describes."""
    count = draw(st.integers(syntax.required, len(syntax.fields)))
    values = dict(syntax.fixed)
    for at, (name, parse, encode, default) in enumerate(syntax.fields):
        values[name] = draw(_VALUES[fields.Field(parse, encode)]) if at < count else default
    once = draw(st.none() | st.builds(RequestId, _NAMES, st.integers(1, VERSION_MAX))) if syntax.once else None
    if syntax.flags and once is None:
        values["attributes"] = with_flags(draw(st.integers(0, FLAGS_MAX)))
    if syntax.kind in (Write, Cas, commands.ImportFile, commands.Copy, commands.SetAttributes) and draw(st.booleans()):
        values["attributes"] = tuple(sorted((*values.get("attributes", ()), *draw(_ATTRIBUTES).items())))
        if syntax.kind is commands.Copy:
            values["keeps_attributes"] = False
    if syntax.kind is commands.ImportFile:
        values["modified_us"] = draw(st.integers(0, DATE_US_MAX))
    if hasattr(syntax.kind, "size_max"):
        values["size_max"] = MAX_FILE_BYTES_DEFAULT
    if syntax.kind is commands.EndImport:
        values["content"] = b"quota 1 2 p\n"
    if syntax.is_put:
        return put_of(Write(**values | {"name": b"bucket/" + values["name"]}), once)
    if syntax.kind is commands.Touch and count == syntax.required:
        del values["if_version"]
    if syntax.kind is commands.SetLifecycle and count == syntax.required:
        del values["if_checksum"]
    if values.get("origin") == b"":
        del values["origin"]
    kind = syntax.kind
    if syntax.extension and syntax.extension.applies(values):
        kind = syntax.extension.kind
    request: Any = Commit(once) if kind is Commit else kind(**values)
    return Proposal((request,), once) if syntax.kind in commands.DECLARATIONS else request


def parsed(pieces: list[bytes]) -> list[Request]:
    parser = RequestParser()
    parser.feed(b"".join(pieces))
    found = parser.next_requests(1000)
    assert not parser.in_request
    return found


@given(
    st.tuples(*(requests(syntax) for syntax in GRAMMAR.values() if syntax.kind is not SetDetails and not syntax.is_put))
)
def test_every_request_survives_the_round_trip(sent: tuple[Request, ...]) -> None:
    assert parsed([piece for request in sent for piece in encode_request(request)]) == [*sent]


@given(requests(GRAMMAR[b"put-object"]), st.sampled_from([1, 7, 1000]))
def test_a_put_is_one_request_unless_it_expires(put: Proposal, step: int) -> None:
    """Only a request that arrives whole takes the parser's shortcut."""
    write = small_put_in(put)
    pieces = encode_put(write, put.once)
    assert (pieces is None) == bool(write.exptime)
    if pieces is not None:
        data, parser, found = b"".join(pieces) * 2, RequestParser(), []
        for start in range(0, len(data), step):
            parser.feed(data[start : start + step])
            found += parser.next_requests(100)
        assert found == [put, put]


@pytest.mark.parametrize(
    ("write", "client"),
    [(Write(b"a/b c", b""), b"me"), (Write(b"a/b", b""), b"m\ne"), (Write(b"a/b", b"", 0, with_flags(1)), b"me")],
)
def test_a_put_leaves_errors_to_the_transaction(write: Write, client: bytes) -> None:
    assert encode_put(write, RequestId(client, 1)) is None


def test_every_query_has_a_rule() -> None:
    assert {*get_args(queries.Query), *get_args(AdminRequest), *get_args(Control)} - {
        syntax.kind for syntax in GRAMMAR.values()
    } == {queries.ReadMany}


@pytest.mark.parametrize(
    ("request_", "data"),
    [
        (Read(b"a"), b"read a\r\n"),
        (Proposal((Write(b"a", b"x"),), ONCE), b"once me 7 write a 1\r\nx\r\n"),
        (Proposal((Write(b"a", b"", 5, with_flags(3)),)), b"flags 3 write a 0 5\r\n\r\n"),
        (queries.Watch(None, b"p", with_content=False), b"follow * p\r\n"),
        (ListFiles(b"p", limit=5), b"page 5 p p\r\n"),
        (ListFiles(b"p", with_details=True), b"info-page %d p p\r\n" % VERSION_MAX),
        (
            Proposal((commands.ImportFile(b"a", b"", 7, modified_us=9),)),
            b"attributes 2 9\r\n{}\r\nimport-file a 7 0\r\n\r\n",
        ),
        (ListFiles(limit=5), b"page 5\r\n"),
        (ListFiles(start=b"s"), b"page %d s\r\n" % VERSION_MAX),
    ],
)
def test_a_small_request_is_one_piece(request_: Request, data: bytes) -> None:
    assert encode_request(request_) == [data]


def test_a_transaction_is_several_requests() -> None:
    steps = (Check(b"a", 3), Write(b"b", b"x"))
    pieces = encode_request(Proposal(steps, ONCE, is_transaction=True))
    assert parsed(pieces) == [Begin(), *(Proposal((each,)) for each in steps), Commit(ONCE)]


def test_large_content_is_not_copied() -> None:
    rope = (b"a" * PIECE_BYTES,) * 3
    pieces = encode_request(Proposal((Write(b"a", rope),)))
    assert [piece is rope[0] for piece in pieces] == [False, True, True, True, False]
    assert parsed(pieces) == [Proposal((Write(b"a", rope),))]


def test_content_can_be_streamed_after_its_line() -> None:
    assert encode_line(Proposal((Cas(b"a", b"", 3, 9),), ONCE), 1000) == b"once me 7 cas a 3 1000 9\r\n"
    with pytest.raises(ValueError, match="has content"):
        encode_line(Proposal((Delete(b"a"),)), 1000)


@pytest.mark.parametrize("before", [(), (Delete(b"b"), Write(b"c", b"small"))])
def test_streamed_content_makes_the_same_request(before) -> None:
    empty, whole = (Proposal((*before, Write(b"a", each)), ONCE, bool(before)) for each in (b"", b"large"))
    end = b"\r\nonce me 7 commit\r\n" if before else b"\r\n"
    assert encode_line(empty, 5) + b"large" + end == b"".join(encode_request(whole))


@pytest.mark.parametrize(
    ("request_", "why"),
    [
        *((Read(name), "white space") for name in (b"", b"a 7", b"a\nstop", b"a\r", b"\ta", b"a\xff\xf1")),
        (Proposal((Delete(b"a"),), RequestId(b"m e", 1)), "white space"),
        (Proposal((Write(b"a", b""),), RequestId(b"m e", 1)), "white space"),
        (Proposal((Write(b"a 0\n\nstop", b""),)), "white space"),
        (queries.ReadMany((b"a",)), "no form"),
        (queries.Dump(b"p", with_settings=True), "no form"),
        (Proposal((commands.Flush(),)), "no form"),
        (Proposal((Check(b"a", 1),), ONCE), "once"),
        (Proposal((Write(b"a", b"", 0, with_flags(1)),), ONCE), "flags"),
        (Proposal((Cas(b"a", b"", 1, 0, with_flags(1)),), ONCE), "flags"),
    ],
)
def test_what_the_server_would_misunderstand_is_refused(request_: Request, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        encode_request(request_)


def test_a_plain_file_of_a_backup() -> None:
    proposal = Proposal((commands.ImportFile(b"a", b"xy", 7),))
    assert encode_request(proposal) == [b"import-file a 7 2\r\nxy\r\n"]


def test_a_put_that_arrives_alone_begins_at_once() -> None:
    put = put_of(Write(b"a/b", b"x", 0, (("k", "v"),)), ONCE)
    (data,) = encode_put(put.commands[1], ONCE)
    assert RequestParser().lone_request(data) == put
    assert [RequestParser().lone_request(each) for each in (data[:-1], data + b"r", data[:20])] == [None] * 3
    assert RequestParser(max_file_bytes=0).lone_request(data) is None


def test_an_import_sends_the_origin_after_the_date() -> None:
    command = ImportFile(b"a", b"", 9, attributes=fold_origin((), (3, 4)), modified_us=5)
    encoded = b"".join(encode_request(Proposal((command,))))
    assert encoded.startswith(b"attributes 2 5 3,4\r\n")


def test_only_a_relayed_status_needs_no_permission() -> None:
    assert Relay(1, b"status\r\n").is_for_status
    assert Relay(1, b"status-disk\r\n").is_for_status
    assert not Relay(1, b"status\r\nread secret\r\n").is_for_status

"""Encoded replies are parsed as what they were, in any chunks."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import pairwise, product
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from fileserver.model import answers, errors
from fileserver.model.access.users import GET, LEVELS, User
from fileserver.model.answers import Contents, DumpHead, EventPage, FilePage
from fileserver.model.commands import Aborted, Delete, Proposal
from fileserver.model.content.blobs import BlobId, Location
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.copies.copy_records import CopyRecord, ForeignChange
from fileserver.model.copies.progress import ProgressRecord
from fileserver.model.errors import Reason
from fileserver.model.events import Amendment, Event, EventKind
from fileserver.model.files import (
    DATE_US_MAX,
    FLAGS_MAX,
    FOLDER,
    MAX_EXPTIME_SECONDS,
    MICROSECONDS,
    VERSION_MAX,
    File,
    flags_of,
    with_flags,
)
from fileserver.model.formats.released.rule_lines import rule_lines
from fileserver.model.keeping.kept import Version, VersionKind
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.queries import Dump, ListFiles, Log, StreamQuery
from fileserver.model.quotas import Quota
from fileserver.model.s3.buckets import BucketSettings
from fileserver.protocol.error_parser import AbortedAt
from fileserver.protocol.help import HELP_REPLY
from fileserver.protocol.replies import (
    QUEUED,
    encode_answer,
    encode_error,
    encode_events,
    encode_results,
    encode_stream,
)
from fileserver.protocol.reply_buffer import LINE_BYTES_MAX, MalformedReplyError
from fileserver.protocol.reply_parser import HIDDEN_TOKEN, End, HelpText, Item, Queued, ReplyParser, Streamed
from tests.support.protocol.refusals import coded
from tests.support.protocol.replies import parse

NAMES = st.text("aZ09/%.é日", min_size=1, max_size=8).map(str.encode)
OPTIONAL_NAMES = NAMES | st.just(b"")
NUMBERS = st.integers(0, VERSION_MAX)
TIMES = st.integers(0, MAX_EXPTIME_SECONDS).map(lambda seconds: seconds * MICROSECONDS)
CONTENT = st.binary(max_size=20) | st.sampled_from([b"\r\n", b"\r", b"END\r\n"])
KINDS = st.sampled_from(EventKind)
CUTS = st.lists(st.integers(0, 200), max_size=10) | st.just(range(200))
ZERO, EMPTY = st.just(0), st.just(b"")

BARE_FILES = st.builds(File, NUMBERS, TIMES, NUMBERS, EMPTY, st.just(()), ZERO, st.just(()))
FILES = CONTENT.flatmap(
    lambda data: st.builds(File, NUMBERS, TIMES, st.just(len(data)), st.just(data), st.just(()), ZERO, st.just(()))
)
FLAGGED_FILES = st.builds(
    lambda file, flags: file._replace(attributes=with_flags(flags)), FILES, st.integers(0, FLAGS_MAX)
)
DETAILED_FILES = st.builds(
    lambda file, attributes, date_us: file._replace(
        version=file.version or 1, attributes=tuple(sorted(attributes.items())), modified_us=date_us
    ),
    FILES,
    st.dictionaries(st.text(min_size=1, max_size=3), st.text(max_size=3) | st.just("} @1 {\r\n"), max_size=3),
    st.integers(0, DATE_US_MAX),
)
DESCRIBED_FILES = DETAILED_FILES.map(lambda file: file._replace(content=b""))
DUMPED_PARTS = st.one_of(
    st.builds(FilePage, st.lists(st.tuples(NAMES, DETAILED_FILES), max_size=2), ZERO),
    st.builds(answers.LostFile, NAMES),
)
TOO_SLOW = errors.Busy(Reason.DUMP_TOO_SLOW, retry_seconds=10)
EVENTS = CONTENT.flatmap(
    lambda data: st.builds(Event, NUMBERS, KINDS, NAMES, st.just(len(data)), TIMES, ZERO, OPTIONAL_NAMES, st.just(data))
)
PAST_EVENTS = st.builds(lambda event, age_us: event._replace(clock_us=-age_us, content=None), EVENTS, TIMES)
PERMISSIONS = st.lists(st.tuples(st.sampled_from(LEVELS), OPTIONAL_NAMES), max_size=3).map(tuple)
USERS = st.builds(User, NAMES, ZERO, st.sampled_from([b"", HIDDEN_TOKEN]), PERMISSIONS, st.integers(0, 9))
LOCATIONS = st.builds(Location, NUMBERS, st.builds(BlobId, NUMBERS, NUMBERS, NUMBERS), NUMBERS, NUMBERS)
ANSWERS = st.one_of(
    st.just(answers.DONE),
    st.builds(Contents, FILES, ZERO),
    st.builds(answers.Excerpt, BARE_FILES, ZERO, CONTENT, st.just(False)),
    st.builds(answers.Excerpt, DESCRIBED_FILES, ZERO, CONTENT, st.just(True)),
    st.builds(answers.Details, NAMES, DESCRIBED_FILES, ZERO),
    st.builds(answers.Metadata, BARE_FILES, ZERO),
    EVENTS.map(lambda event: answers.EventContent(event._replace(deadline_us=0, client=b""))),
    st.builds(answers.Users, st.lists(USERS, max_size=3, unique_by=lambda user: user.name)),
    st.builds(answers.Quotas, st.lists(st.builds(Quota, OPTIONAL_NAMES, *[NUMBERS] * 4), max_size=3)),
    st.builds(answers.Status, st.dictionaries(st.text(max_size=5), NUMBERS | st.none(), max_size=3)),
    st.builds(answers.Locations, st.lists(LOCATIONS, max_size=3)),
    st.builds(answers.Link, st.text()),
    st.builds(answers.Key, NUMBERS, NAMES),
    st.builds(answers.Watching, NUMBERS),
    st.builds(answers.WatchProgress, NUMBERS),
)


def split(encoded: bytes | Sequence[bytes], cuts: Iterable[int]) -> list[bytes]:
    data = encoded if isinstance(encoded, bytes) else b"".join(encoded)
    return [data[start:end] for start, end in pairwise([0, *sorted(cuts), None])]


def stream(query: StreamQuery, *parts: answers.Part | errors.Error) -> bytes:
    return b"".join(piece for pieces in encode_stream(query, iter(parts), with_codes=True) for piece in pieces or ())


def rows(items: Sequence[Item]) -> list[Any]:
    """Replace pages by what they contain, since chunks decide where a page ends."""
    found: list[Any] = []
    for item in items:
        found += item.files if isinstance(item, FilePage) else item.events if isinstance(item, EventPage) else [item]
    return found


@given(st.lists(ANSWERS, max_size=4), CUTS)
@example([answers.CopyRecords([CopyRecord(b"d/", changes=(ForeignChange(b"d/a", 5),))])], [])
@example([answers.FoundWebhook(ProgressRecord(b"d/", b"", b"0f", version=3, epoch=5))], [])
@example([answers.Users([User(b"anna", 0, HIDDEN_TOKEN, ((b"backup", b""),))], {b"anna": b"0f"})], [])
@example([answers.Key(3, b"new", (answers.Key(1, b"a,b:c"), answers.Key(2, b"old")))], [])
@example([answers.Metadata(File(7, 0, 3, b""), 0)], [])
@example([answers.Users([User(b"anna", 0, HIDDEN_TOKEN, ((LEVELS[0], b"a"),), 5)]), answers.Quotas([])], [])
def test_answers(sent: list[answers.Answer], cuts: Iterable[int]) -> None:
    assert parse(split([b"".join(split(encode_answer(each), ())) for each in sent], cuts)) == sent


def test_results_and_other_replies() -> None:
    *items, text = parse([b"OK 7\r\nOK 0\r\nOK\r\n" + QUEUED + HELP_REPLY])
    assert items == [7, 0, answers.DONE, Queued()]
    assert isinstance(text, HelpText)
    assert text.text.startswith(b"read <name>")


@given(st.lists(EVENTS, max_size=3), st.lists(PAST_EVENTS, max_size=3), CUTS)
def test_watches(events: list[Event], changes: list[Event], cuts: Iterable[int]) -> None:
    assert rows(parse(split(encode_events(EventPage(events, 0), with_content=True), cuts))) == events
    assert rows(parse(split(encode_events(EventPage(changes, 0), with_content=False), cuts))) == changes


@given(EVENTS, CUTS)
def test_commits(event: Event, cuts: Iterable[int]) -> None:
    first, second = event._replace(version=1), event._replace(version=4)
    items = parse(split(encode_events(EventPage([first, second], 0, [2, 4]), with_content=True), cuts))
    assert items == [EventPage([first], 0), EventPage([], 0, (2,)), EventPage([second], 0), EventPage([], 0, (4,))]


@given(st.lists(st.tuples(NAMES, BARE_FILES), max_size=5), CUTS)
def test_lists(files: list[tuple[bytes, File]], cuts: Iterable[int]) -> None:
    assert rows(parse(split(stream(ListFiles(), FilePage(files, 0)), cuts))) == [*files, End()]


@given(st.lists(PAST_EVENTS.map(lambda event: event._replace(deadline_us=0)), max_size=5), CUTS)
def test_logs(events: list[Event], cuts: Iterable[int]) -> None:
    assert rows(parse(split(stream(Log(), EventPage(events, 0)), cuts))) == [*events, End()]


@given(st.lists(st.tuples(NAMES, FLAGGED_FILES), max_size=4), CONTENT, CUTS)
def test_dumps(files: list[tuple[bytes, File]], settings: bytes, cuts: Iterable[int]) -> None:
    head = DumpHead(9, len(files), settings)
    assert rows(parse(split(stream(Dump(), head, FilePage(files, 0)), cuts))) == [head, *files, End()]


@given(st.lists(st.tuples(NAMES, DESCRIBED_FILES | st.just(FOLDER)), max_size=4), CUTS)
def test_folders(files: list[tuple[bytes, File]], cuts: Iterable[int]) -> None:
    query = ListFiles(with_details=True, with_folders=True)
    assert rows(parse(split(stream(query, FilePage(files, 0)), cuts))) == [*files, End()]


@given(st.lists(st.tuples(NAMES, DETAILED_FILES), max_size=4), st.integers(0, FLAGS_MAX), CUTS)
def test_exports(files: list[tuple[bytes, File]], flags: int, cuts: Iterable[int]) -> None:
    files = [(name, file._replace(attributes=with_flags(flags, file.attributes))) for name, file in files]
    head = DumpHead(9, len(files))
    assert rows(parse(split(stream(Dump(with_details=True), head, FilePage(files, 0)), cuts))) == [head, *files, End()]


@given(CUTS)
def test_a_dump_with_a_lost_file(cuts: Iterable[int]) -> None:
    page = FilePage([(b"b", File(1, 0, 1, b"x", (), 7))], 0)
    parts = [DumpHead(9, 2), FilePage([], 0), answers.LostFile(b"a"), page]
    assert parse(split(stream(Dump(with_details=True, skips_lost=True), *parts), cuts)) == [*parts, End()]


@given(st.lists(DUMPED_PARTS, max_size=6), st.none() | st.just(TOO_SLOW), CUTS)
def test_keep_alives_and_errors_may_come_anywhere_in_a_dump(
    parts: list[FilePage | answers.LostFile], error: errors.Error | None, cuts: Iterable[int]
) -> None:
    head = DumpHead(9, len(rows(parts)))
    query = Dump(with_details=True, skips_lost=True)
    reply = stream(query, head, *parts, error) if error else stream(query, head, *parts)
    assert rows(parse(split(reply + b"OK 1\r\n", cuts))) == [head, *rows(parts), error or End(), 1]


def test_the_longest_description_of_a_file() -> None:
    keys = ["".join(pair) for pair in product(map(chr, range(128)), repeat=2)]
    keys.sort(key=lambda key: -len(json.dumps(key)))
    file = File(1, 0, 0, b"", tuple((key, "") for key in sorted(keys[:4096])), DATE_US_MAX)
    page = FilePage([(b"%01" * 1024, file)], 0)
    for query, head in ((ListFiles(with_details=True), ()), (Dump(with_details=True), (DumpHead(1, 1),))):
        data = stream(query, *head, page)
        assert rows(parse(split(data, range(0, len(data), 1000)))) == [*head, *page.files, End()]


@pytest.mark.parametrize(
    "reply",
    [
        b"INFO 2\r\n{}\r\n",
        b"INFO 1\r\n{\r\n",
        b"DIR 3\r\n[]\n\r\n",
        b'CONTENTS 1 0 0 0 @1 {"a": 1}\r\n\r\n',
        b"DUMP 1 1\r\nFILE 1 0 0 a @1 {x}\r\n\r\nEND\r\n",
    ],
)
def test_malformed_details(reply: bytes) -> None:
    with pytest.raises(MalformedReplyError):
        parse([reply])


def test_a_dump_may_keep_checking_after_its_last_file() -> None:
    head, empty = DumpHead(9, 1), FilePage([], 0)
    page = FilePage([(b"a", File(1, 0, 1, b"x"))], 0)
    reply = stream(Dump(skips_lost=True), head, empty, page, empty, empty)
    assert reply.endswith(b"x\r\nCHECKING\r\nCHECKING\r\nEND\r\n")
    assert rows(parse([reply, b"OK 1\r\n"])) == rows([head, page, End(), 1])


@pytest.mark.parametrize("files", [0, 5])
def test_an_error_ends_a_dump(files: int) -> None:
    head, error = DumpHead(9, files), errors.Busy(Reason.DUMP_TOO_SLOW, retry_seconds=10)
    assert parse([stream(Dump(), head, error), b"OK 1\r\n"]) == [head, error, 1]


@pytest.mark.parametrize("reason", Reason, ids=lambda reason: reason.name)
def test_every_reason_is_recognized_by_its_code_alone(reason: Reason) -> None:
    details = ("any words",) if reason is Reason.OTHER else ()
    kinds = errors.Invalid, errors.Denied, errors.Busy, errors.NotApplied, errors.OutcomeUnknown
    sent = [kind(reason, details, text="any words") for kind in kinds]
    received = parse(map(coded, sent))
    assert received == sent
    assert {each.message for each in received} == {"any words"}


@pytest.mark.parametrize("code", [b"", b":of_a_later_release"])
def test_without_a_known_code_only_the_first_words_count(code: bytes) -> None:
    text = Reason.DISK_FULL.text()
    heads = b"CMD_ERR%b", b"DENIED%b", b"BUSY%b 5", b"INTERNAL%b not applied:", b"INTERNAL%b outcome unknown:"
    assert parse(b"ERR_%b %b\r\n" % (head % code, text.encode()) for head in (*heads, b"INTERNAL%b")) == [
        errors.Invalid(Reason.OTHER, (text,)),
        errors.Denied(Reason.OTHER, (text,)),
        errors.Busy(Reason.OTHER, (text,), 5),
        errors.NotApplied(Reason.OTHER, (text,)),
        errors.OutcomeUnknown(Reason.OTHER, (text,)),
        errors.OutcomeUnknown(Reason.OTHER, (text,)),
    ]


@pytest.mark.parametrize("content", [b"", b"two\nlines", b"\n" * 300_000], ids=len)
def test_a_version_comes_with_its_content(content: bytes) -> None:
    version = Version(b"a", VersionKind.KEPT, File(3, 0, len(content), b"", modified_us=1_000_000), 3)
    reply = encode_answer(answers.FoundVersion(version, 0, content))
    (found,) = parse([reply] if isinstance(reply, bytes) else reply)
    assert isinstance(found, answers.FoundVersion)
    assert (found.version.file, found.version.id, found.content) == (version.file, 3, content)


def test_errors_without_a_reason() -> None:
    sent = [
        errors.NOT_FOUND,
        errors.WrongVersion(3),
        errors.Gone(4),
        errors.Redirect("[::1]:80"),
        errors.WatchTooSlow(9),
    ]
    assert parse(map(encode_error, sent)) == sent  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "error",
    [
        errors.NOT_FOUND,
        errors.WrongVersion(3),
        errors.TOO_LARGE,
        errors.DENIED,
        errors.invalid("any words"),
        errors.Busy(Reason.OVERLOADED, retry_seconds=5),
    ],
)
def test_a_refused_transaction_names_a_file(error: errors.Error) -> None:
    reply = encode_results([Aborted(error, 0)], [Proposal((Delete("é:a".encode()),), is_transaction=True)], True)
    assert parse([reply]) == [AbortedAt(error, "é:a".encode())]


def test_unknown_explanations_are_kept_and_never_promise_too_much() -> None:
    assert parse([b"ERR_INTERNAL not applied: the batch could not be read\r\nERR_INTERNAL oops\r\nERR_DENIED\n"]) == [
        errors.NotApplied(Reason.OTHER, ("the batch could not be read",)),
        errors.OutcomeUnknown(Reason.OTHER, ("oops",)),
        errors.Denied(Reason.OTHER, ("",)),
    ]


@pytest.mark.parametrize("size", [PIECE_BYTES + 1, 3 * PIECE_BYTES])
@pytest.mark.parametrize("chunk_bytes", [1000, PIECE_BYTES, 10 * PIECE_BYTES])
def test_large_content_comes_in_pieces(size: int, chunk_bytes: int) -> None:
    content = (bytes(range(251)) * (size // 251 + 1))[:size]
    data = b"CONTENTS 3 %d 0\r\n%b\r\nOK 4\r\n" % (size, content)
    head, *pieces, follower = parse(split(data, range(0, len(data), chunk_bytes)))
    assert (head, follower) == (Streamed(Contents(File(3, 0, size, b""), 0), size), 4)
    assert all(pieces)
    assert b"".join(pieces) == content  # type: ignore[arg-type]


def test_pieces_come_as_they_arrive_but_the_last_one_waits_for_the_line_end() -> None:
    parser = ReplyParser()
    parser.feed(b"DUMP 1 1\r\nFILE 1 %d 0 a\r\n" % (PIECE_BYTES + 2))
    assert [*iter(parser.next_item, None)][-1] == Streamed(
        FilePage([(b"a", File(1, 0, PIECE_BYTES + 2, b""))], 0), PIECE_BYTES + 2
    )
    for chunk, items in ((bytes(PIECE_BYTES), [bytes(PIECE_BYTES)]), (b"xy\r", []), (b"\n", [b"xy"])):
        parser.feed(chunk)
        assert [*iter(parser.next_item, None)] == items
        assert not parser.is_idle


def test_chunks_can_be_fed_ahead() -> None:
    parser = ReplyParser()
    for byte in b"CONTENTS 1 2 0\r\nab\r\nOK 2\r\n":
        parser.feed(bytes([byte]))
    assert parser.next_item() == Contents(File(1, 0, 2, b"ab"), 0)
    assert not parser.is_idle
    assert parser.next_item() == 2
    assert parser.is_idle


@pytest.mark.parametrize(
    "data",
    [
        b"\r\n",
        b"HTTP/1.1 400 Bad Request\r\n",
        b"OK x\r\n",
        b"OK -1\r\n",
        b"OK " + b"9" * 5000 + b"\r\n",
        b"x" * LINE_BYTES_MAX,
        b"ERR_NEW\r\n",
        b"ERR_VERSION\r\n",
        b"CONTENTS 1 2\r\n",
        b"CONTENTS 1 2 0\r\nabc\r\n",
        b"CONTENTS 1 200000 0\r\n" + bytes(200_002),
        b"EVENT 1 rename 0 0 - a\r\n",
        b"STATUS 1\r\n{\r\n",
        b"STATUS 2\r\n[]\r\n",
        b"STATUS 9999\r\n" + b"[" * 9999 + b"\r\n",
        b"LIST 7\r\na 1 2 3\r\n",
        b"LIST 14\r\na 1 2 3\nb 1 2\n\r\n",
        b"LIST 999999\r\n" + b"x" * (LINE_BYTES_MAX + 1),
        b"USERS 7\r\na boss\n\r\n",
        b"FILE 1 0 0 a\r\n",
        b"DUMP 1 1\r\nEND\r\n",
        b"DUMP 1 0\r\nFILE 1 0 0 a\r\n",
        b"SETTINGS 0\r\n\r\nOK\r\n",
    ],
    ids=lambda data: repr(data[:24]),
)
def test_a_malformed_reply_ends_the_conversation(data: bytes) -> None:
    parser = ReplyParser()
    parser.feed(data)
    with pytest.raises(MalformedReplyError):
        [*iter(parser.next_item, None)]
    parser.feed(b"OK\r\n")
    with pytest.raises(MalformedReplyError, match="earlier"):
        parser.next_item()
    assert not parser.is_idle


_WORDS = b"OK CONTENTS STAT LIST LOG DUMP FILE END SETTINGS EVENT CHANGE USERS QUOTAS STATUS ERR_BUSY write token 0 1 9"
_LINES = st.lists(st.sampled_from(_WORDS.split()) | st.binary(max_size=3), min_size=1, max_size=7).map(b" ".join)


@given(st.lists(_LINES, max_size=4).map(b"\r\n".join), CUTS)
def test_any_bytes_raise_no_other_exception(data: bytes, cuts: Iterable[int]) -> None:
    with suppress(MalformedReplyError):
        whole = parse([data], is_complete=False)
        assert rows(parse(split(data, cuts), is_complete=False)) == rows(whole)


def test_rules_can_have_the_largest_settings_of_a_bucket() -> None:
    public = tuple((GET, b"b/%01000d" % number) for number in range(129))
    rule_set = RuleSet([], buckets={b"b/": BucketSettings.parse(BucketSettings(public=public).encoded)})
    (line,), parser = rule_lines(rule_set), ReplyParser()
    parser.feed(b"RULES %d\r\n%b" % (len(line), line[:-1]))
    assert parser.next_item() is None
    parser.feed(b"\n\r\n")
    page = parser.next_item()
    assert isinstance(page, answers.RulePage)
    assert page.rule_set.buckets == rule_set.buckets


def test_an_amendment_survives_the_round_trip() -> None:
    page, parser = EventPage([], 0, (), [Amendment(7, 3, 5_000_000, b"a")]), ReplyParser()
    parser.feed(b"".join(encode_events(page, with_content=False)))
    assert parser.next_item() == page


def test_a_dated_event_survives_the_round_trip() -> None:
    event = Event(3, EventKind.WRITE, b"a", 2, 0, 0, b"anna", None)
    page, parser = EventPage([event], 0, dates_us=[1_700_000_000_000_001]), ReplyParser()
    parser.feed(b"".join(encode_events(page, with_content=False)))
    assert parser.next_item() == page


def test_an_excerpt_can_carry_memcached_flags() -> None:
    parser = ReplyParser()
    parser.feed(b"CONTENTS 1 1 0 5 =7 @2 {}\r\nx\r\n")
    assert flags_of(parser.next_item().file.attributes) == 7

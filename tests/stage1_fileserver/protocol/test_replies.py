"""Replies, byte by byte."""

from __future__ import annotations

import pytest

from fileserver.model import answers, errors
from fileserver.model.access.users import User
from fileserver.model.answers import Answer, Contents, DumpHead, EventPage, FilePage
from fileserver.model.commands import Aborted, Delete, Proposal, Result, Write
from fileserver.model.content.blobs import Location
from fileserver.model.errors import Reason
from fileserver.model.events import Event, EventKind
from fileserver.model.files import File, with_flags
from fileserver.model.queries import Dump, ListFiles, Log
from fileserver.model.quotas import Quota
from fileserver.protocol.grammar import GRAMMAR
from fileserver.protocol.help import HELP_REPLY
from fileserver.protocol.replies import (
    JOINED_BYTES_MAX,
    encode_answer,
    encode_error,
    encode_events,
    encode_results,
    encode_stream,
)

CHANGE = Proposal((Delete(b"a"),))
TRANSACTION = Proposal((Delete(b"a"), Delete(b"b")), is_transaction=True)
FILE = File(3, 10_000_000, 5, b"hello")
EVENT = Event(3, EventKind.APPEND, b"a", 2, 10_000_000, 1_000_000, b"", b"lo")


@pytest.mark.parametrize(
    ("result", "reply"),
    [
        (7, b"OK 7\r\n"),
        (0, b"OK\r\n"),
        (errors.NOT_FOUND, b"ERR_FILE_NOT_FOUND\r\n"),
        (errors.WrongVersion(12), b"ERR_VERSION 12\r\n"),
        (errors.Gone(4), b"ERR_GONE 4\r\n"),
        (errors.TOO_LARGE, b"ERR_CMD_ERR the file would become larger than the limit\r\n"),
        (errors.invalid("é is two bytes"), "ERR_CMD_ERR é is two bytes\r\n".encode()),
        (
            errors.Invalid(Reason.NUMBER_PASSED, (12,)),
            (
                b"ERR_CMD_ERR this client has made its change number 12, so the earlier attempt may have been applied "
                b"already; numbers must increase\r\n"
            ),
        ),
        (errors.Denied(Reason.SIGN_IN_FIRST), b"ERR_DENIED sign in first: auth <user> <token>\r\n"),
        (
            errors.NotApplied(Reason.STAGING_LOST),
            b"ERR_INTERNAL not applied: part of the content was lost; send it again\r\n",
        ),
        (
            errors.OutcomeUnknown(Reason.NO_LEADER, waited_seconds=2.5),
            b"ERR_INTERNAL outcome unknown: no leader is known (waited 2.5 s)\r\n",
        ),
        (
            errors.Busy(Reason.RATE_LIMIT, ("zoé", 5), 3),
            b"ERR_BUSY 3 zo? may send 5 requests per second to each server\r\n",
        ),
        (errors.WatchTooSlow(9), b"ERR_BUSY 1 9\r\n"),
        (errors.Redirect("h:8081"), b"ERR_REDIRECT h:8081\r\n"),
    ],
)
def test_the_result_of_a_change(result: Result, reply: bytes) -> None:
    assert encode_results([result], [CHANGE]) == reply
    assert encode_results([1, result], [CHANGE] * 2) == b"OK 1\r\n" + reply


def test_several_changes_get_consecutive_versions() -> None:
    assert encode_results(range(7, 10), [CHANGE] * 3) == b"OK 7\r\nOK 8\r\nOK 9\r\n"


def test_a_transaction_always_gets_a_version() -> None:
    assert encode_results([0], [TRANSACTION]) == b"OK 0\r\n"


def test_a_refused_transaction_names_the_file_that_was_in_the_way() -> None:
    assert encode_results([Aborted(errors.WrongVersion(7), 1)], [TRANSACTION]) == b"ERR_VERSION 7 b\r\n"
    assert encode_results([Aborted(errors.OVER_QUOTA, 1)], [TRANSACTION]) == encode_error(errors.OVER_QUOTA)


def test_a_reused_number_can_get_the_result_of_any_other_request() -> None:
    results: list[Result] = [Aborted(errors.NOT_FOUND, 2), Aborted(errors.NOT_FOUND, 0), FILE]
    assert encode_results(results, [TRANSACTION, CHANGE, CHANGE]) == b"ERR_FILE_NOT_FOUND\r\n" * 2 + b"OK 3\r\n"


@pytest.mark.parametrize(
    ("answer", "reply"),
    [
        (answers.DONE, b"OK\r\n"),
        (answers.Metadata(FILE, 1), b"STAT 3 5 10\r\n"),
        (answers.Excerpt(FILE, 1, b"el", True, with_flags=True), b"CONTENTS 3 2 10 5 =0 @0 {}\r\nel\r\n"),
        (answers.Excerpt(FILE, 1, b"el"), b"CONTENTS 3 2 10 5\r\nel\r\n"),
        (answers.EventContent(EVENT), b"ENTRY 3 append 2 a\r\nlo\r\n"),
        (answers.Status({"id": 1}), b'STATUS 9\r\n{"id": 1}\r\n'),
        (answers.Watching(4), b"WATCH 4\r\n"),
        (answers.WatchProgress(4), b"PROGRESS 4\r\n"),
        (answers.Locations([Location(9, (1, 20, 3), 4, 15)]), b"BLOBS 14\r\n9 1 20 3 4 15\n\r\n"),
        (answers.Locations([]), b"BLOBS 0\r\n\r\n"),
        (answers.Key(3, b"secret"), b"KEY 3 secret\r\n"),
        (answers.Quotas([Quota(b"p", 1, 2, 3, 4)]), b"QUOTAS 10\r\n1 2 3 4 p\n\r\n"),
        (
            answers.Users([User(b"a", 1, b"salt hash", ((b"read", b""),), 5), User(b"b", 0, b"", ())]),
            b"USERS 35\r\na read\na requests 5\na token\nb none\n\r\n",
        ),
    ],
)
def test_answers(answer: Answer, reply: bytes) -> None:
    encoded = encode_answer(answer)
    assert (encoded if isinstance(encoded, bytes) else b"".join(encoded)) == reply


def test_several_files_have_no_reply() -> None:
    with pytest.raises(ValueError, match="one file"):
        encode_answer(answers.Files([FILE], 0))


@pytest.mark.parametrize(
    ("deadline_us", "clock_us", "seconds"),
    [
        (0, 5, 0),
        (10_000_000, 0, 10),
        (10_000_000, 1, 10),
        (10_000_000, 999_999, 10),
        (10_000_000, 1_000_000, 9),
        (10_000_000, 9_999_999, 1),
        (10_000_000, 10_000_000, 1),
        (10_000_000, 12_000_000, 1),
    ],
)
def test_remaining_seconds_are_rounded_up_and_zero_only_for_never(
    deadline_us: int, clock_us: int, seconds: int
) -> None:
    reply = encode_answer(Contents(File(3, deadline_us, 2, b"\r\n"), clock_us))
    assert reply == b"CONTENTS 3 2 %d\r\n\r\n\r\n" % seconds


def test_large_content_is_never_copied() -> None:
    content = b"x" * (JOINED_BYTES_MAX + 1)
    file = File(3, 0, len(content), content)
    head, piece, end = encode_answer(Contents(file, 0))
    assert (head, end) == (b"CONTENTS 3 %d 0\r\n" % len(content), b"\r\n")
    assert piece is content
    assert any(each is content for each in next(encode_stream(Dump(), iter([FilePage([(b"a", file)], 0)]))) or ())
    rope = (b"a" * 100_000, b"b" * 100_000)
    assert [*encode_answer(Contents(File(3, 0, 200_000, rope), 0))] == [b"CONTENTS 3 200000 0\r\n", *rope, b"\r\n"]


def test_events_show_the_expiry_at_their_time_and_changes_the_present_one() -> None:
    page = EventPage([EVENT], 4_000_000)
    assert b"".join(encode_events(page, with_content=True)) == b"EVENT 3 append 2 9 - a\r\nlo\r\n"
    assert b"".join(encode_events(page, with_content=False)) == b"CHANGE 3 append a 2 3 - 6\r\n"


def sent(query: ListFiles | Dump | Log, *parts: answers.Part | errors.Error | None) -> list[bytes | None]:
    return [None if pieces is None else b"".join(pieces) for pieces in encode_stream(query, iter(parts))]


def test_lists_and_logs_are_sent_at_the_end() -> None:
    page = FilePage([(b"a", FILE)], 1)
    assert sent(ListFiles(), page, None, page) == [b"", None, b"", b"LIST 18\r\na 3 5 10\na 3 5 10\n\r\n"]
    assert sent(ListFiles()) == [b"LIST 0\r\n\r\n"]
    assert sent(Log(), EventPage([EVENT], 0)) == [b"", b"LOG 17\r\n3 append a 2 0 -\n\r\n"]


def test_a_dump_is_sent_part_by_part() -> None:
    page = FilePage([(b"a", FILE._replace(attributes=with_flags(7)))], 1)
    assert sent(Dump(), DumpHead(3, 1, b"x"), page) == [
        b"SETTINGS 1\r\nx\r\nDUMP 3 1\r\n",
        b"FILE 3 5 10 a 7\r\nhello\r\n",
        b"END\r\n",
    ]


def test_an_error_ends_a_stream() -> None:
    assert sent(ListFiles(), FilePage([(b"a", FILE)], 1), errors.Gone(4)) == [b"", b"ERR_GONE 4\r\n"]


def test_help_begins_with_the_everyday_requests() -> None:
    first_lines = HELP_REPLY.partition(b"\r\n\r\n")[0].splitlines()[1:]
    assert (
        b" ".join(line.split()[0] for line in first_lines) == b"read write cas delete append touch stat list help quit"
    )


def test_help_has_an_example_on_its_first_screen() -> None:
    assert b"  write greeting 5\r\n  hello\r\n  OK 1" in b"\r\n".join(HELP_REPLY.splitlines()[:24])


def test_help_explains_every_command_at_80_columns() -> None:
    head, _, text = HELP_REPLY.partition(b"\r\n")
    assert head == b"HELP %d" % (len(text) - 2)
    lines = text.decode().split("\r\n")
    for usage in [*(syntax.usage for syntax in GRAMMAR.values() if syntax.summary), "once <client> <number> <change>"]:
        assert any(line.startswith(f"{usage}  ") for line in lines), usage
    assert max(map(len, lines)) < 80


def test_a_run_of_one_write_gets_one_reply() -> None:
    assert encode_results(range(7, 8), [Proposal((Write(b"a", b""),))]) == b"OK 7\r\n"

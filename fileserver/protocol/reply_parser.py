"""The client's parser: bytes in chunks of any size become the model's results, answers, pages and errors, without I/O.

Feed a :class:`ReplyParser` what has arrived, then take items from it until it needs more.

====================================  ==================================================================================
reply                                 items
====================================  ==================================================================================
``OK``, ``OK <version>``, ``QUEUED``  `Done`, the version, `Queued`
an error                              an `Error`; `AbortedAt` if it names the file at which a transaction was refused
``LIST``, ``DIR``, ``LOG``            a `FilePage` or `EventPage` for the lines that have arrived, and so on; then `End`
``VERSIONS``, ``RULES``, ``UNDO``     a `VersionPage`, `RulePage` or `UndoPage` in the same way
``CHANGES``                           a `ChangePage` in the same way
``DUMP``                              `DumpHead`; `Fingerprints`, `FilePage` and `LostFile` items; `End` or an error
``EVENT``, ``CHANGE``, ``DATED``      an `EventPage` with one event
``COMMIT``, ``AMENDED``               an `EventPage` with one commit or amendment, and no event
any other                             its answer
====================================  ==================================================================================

Content longer than `PIECE_BYTES` is collected only on request. Otherwise its item is wrapped in `Streamed`, and
``bytes`` items follow.

Times are relative to the reply, so ``clock_us`` is 0 and past events have negative times. Fields that a reply doesn't
have are 0 or empty.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Generator, Iterator
from typing import Any, Final, TypeAlias, TypeVar

from fileserver.model import answers
from fileserver.model.access.users import BACKUP_LEVELS, LEVELS, REQUESTS, TOKEN, User
from fileserver.model.answers import DONE, Contents, EventPage, Excerpt, FilePage
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.content.blobs import BlobId, Location
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import Error
from fileserver.model.events import Amendment, Event, as_event
from fileserver.model.files import MICROSECONDS, File, Name, PackedOrigin, as_file, with_flags
from fileserver.model.keeping.kept import Instant, Unknown
from fileserver.model.locks.file_locks import Claim, parse_spans
from fileserver.model.multipart import MultipartUpload, UploadedPart
from fileserver.model.quotas import Quota
from fileserver.model.s3.buckets import BUCKET_SETTINGS_BYTES_MAX, BucketSettings
from fileserver.model.schema import UnknownField, from_json
from fileserver.model.values import value
from fileserver.protocol.details import parse_attributes, parse_entries, parse_entry, parse_version, parse_versions
from fileserver.protocol.error_parser import AbortedAt, parse_error
from fileserver.protocol.fields import EVENT_WORDS, NO_SETTINGS, NOBODY
from fileserver.protocol.reply_buffer import LINE_BYTES_MAX, MalformedReplyError, NewerDumpError, ReplyBuffer, malformed

T = TypeVar("T")
HIDDEN_TOKEN: Final = b"*"
"""Stands for the hash of a user's token, which servers don't send."""
_PAGE_BYTES: Final = 16 * 1024
"""How much of a listing is parsed at a time. The objects take several times as much, for each reply in progress."""


@value
class Queued:
    """A command has been added to the transaction."""


@value
class Counted:
    """The reply to `incr`."""

    version: int
    number: int


@value
class Replayed:
    """The reply to a change whose idempotency key was used before: the note and the result of that first change."""

    note: bytes
    result: int | Counted


@value
class HelpText:
    """The reply to `help`."""

    text: bytes


@value
class End:
    """A list, log or dump is complete."""

    version: int = 0
    """A listing of files includes all changes up to this one. Only the gateway is told."""


@value
class Streamed:
    """An item whose content has been left empty. It follows in pieces; the last comes when the reply is complete."""

    item: Contents | Excerpt | answers.EventContent | FilePage | EventPage
    size_bytes: int


Item: TypeAlias = (
    int
    | answers.Answer
    | answers.StreamItem
    | Error
    | AbortedAt
    | Queued
    | Counted
    | Replayed
    | HelpText
    | End
    | Streamed
    | bytes
)
_Steps: TypeAlias = Generator[Item | None, None, T]
"""Yields items, or None if more has to arrive."""


class ReplyParser:
    """Parses what one server sends, in linear time."""

    def __init__(self) -> None:
        self._buffer: Final = ReplyBuffer()
        self._items: Final = _items(self._buffer)
        self.feed: Final[Callable[[bytes], None]] = self._buffer.feed
        """Take more bytes."""

    @property
    def is_idle(self) -> bool:
        """Whether all that was fed has been taken, and no reply is incomplete."""
        return not (self._buffer.in_reply or self._buffer.unread_bytes)

    def next_item(self, whole: bool = False) -> Item | None:
        """Return the next item; None if more has to arrive. Raises MalformedReplyError, and keeps raising it.

        With ``whole``, an item that begins now gets its content, however large that is.
        """
        self._buffer.collects = whole
        try:
            for item in self._items:
                return item
        except ValueError as error:  # The parsers of JSON raise plain ones.
            raise error if isinstance(error, MalformedReplyError) else MalformedReplyError(str(error)) from None
        raise MalformedReplyError("an earlier reply on this connection was malformed")


def _items(buffer: ReplyBuffer) -> Iterator[Item | None]:
    """Yield the items of all replies. The functions for single replies return their last item instead."""
    while True:
        if record := buffer.record(_CONTENTS_LINE):  # A shortcut for the most frequent reply with content.
            (version, size, exptime, file_size, identity, flags, date, encoded), content = record
            yield _contents(version, size, exptime, file_size, identity, flags, date, encoded, content)
            continue
        if (line := buffer.line()) is None:
            yield None
            continue
        buffer.in_reply = True
        word = line.partition(b" ")[0]
        last: Item
        if form := _FORMS.get(word):
            fields = form.fields(line)
            if form.size_at is None:
                last = form.build(*fields)
            else:
                last = yield from _with_content(buffer, form, fields)
        elif word in _LISTINGS:
            last = yield from _listing(buffer, _LISTINGS[word], line)
        elif word in (b"SETTINGS", b"DUMP"):
            last = yield from _dump(buffer, line)
        else:
            last = _error(line)
        buffer.in_reply = False
        yield last


def _with_content(buffer: ReplyBuffer, form: _Form, fields: tuple[bytes, ...]) -> _Steps[Any]:
    size_bytes = int(fields[form.size_at or 0])
    if size_bytes > PIECE_BYTES and form.is_file and not buffer.collects:
        yield Streamed(form.build(*fields, b""), size_bytes)
        while size_bytes > buffer.unread_bytes or size_bytes > PIECE_BYTES:
            piece = buffer.piece(size_bytes - 1)  # The last piece has to wait for the line end.
            size_bytes -= len(piece)
            yield piece or None
        return (yield from _content(buffer, size_bytes))
    while (content := buffer.content(size_bytes)) is None:
        yield None
    return form.build(*fields, content)


def _listing(buffer: ReplyBuffer, page_of: Callable[[bytes], answers.StreamItem], line: bytes) -> _Steps[End]:
    size, version = _LISTING_HEAD.fields(line)
    left_bytes = int(size)
    rest = b""
    line_bytes_max = LINE_BYTES_MAX + (BUCKET_SETTINGS_BYTES_MAX if line.startswith(b"RULES") else 0)
    while left_bytes:
        piece = buffer.piece(min(left_bytes, _PAGE_BYTES))
        left_bytes -= len(piece)
        lines, line_end, rest = (rest + piece).rpartition(b"\n")
        if len(rest) > line_bytes_max or (rest and not left_bytes):
            raise malformed(rest)
        if line_end:
            try:
                yield page_of(lines)
            except ValueError as error:
                raise MalformedReplyError(f"the {line.split()[0].decode().lower()} has a malformed line") from error
        elif not piece:
            yield None
    yield from _content(buffer, 0)
    return End(int(version or 0))


def _dump(buffer: ReplyBuffer, line: bytes) -> _Steps[Item]:
    settings = b""
    if line.startswith(b"SETTINGS"):
        settings = yield from _content(buffer, int(_SIZED.fields(line)[0]))
        line = yield from _line(buffer)
    version, files, dump_format, release = _DUMP.fields(line)
    head = answers.DumpHead(int(version), int(files), settings, int(dump_format or 0), release.decode())
    yield head
    try:
        return (yield from _dumped_files(buffer, head.files))
    except UnknownField as error:
        raise NewerDumpError(error.needing(head.release)) from None


def _dumped_files(buffer: ReplyBuffer, files: int) -> _Steps[Item]:
    while files:
        arrived: list[tuple[Name, File]] = []
        while len(arrived) < files and (record := buffer.record(_FILE_LINE)):
            arrived.append(_dumped_file(*record))
        if arrived:
            yield FilePage(arrived, 0)
            files -= len(arrived)
            continue
        line = yield from _line(buffer)
        if line.startswith(b"FILE "):
            last = yield from _with_content(buffer, _FILE, _FILE.fields(line))
            yield last
            files -= 1
        elif line.startswith(b"LOST "):
            yield answers.LostFile(*_LOST.fields(line))
            files -= 1
        elif line.startswith(b"FINGERPRINTS "):
            yield answers.Fingerprints(*_FINGERPRINTS.fields(line))
        elif line == b"CHECKING":
            yield FilePage([], 0)
        else:
            return _error(line)
    line = yield from _line(buffer)
    while line == b"CHECKING":  # A keep-alive may come anywhere.
        line = yield from _line(buffer)
    return End() if line == b"END" else _error(line)


def _line(buffer: ReplyBuffer) -> _Steps[bytes]:
    while (line := buffer.line()) is None:
        yield None
    return line


def _content(buffer: ReplyBuffer, size_bytes: int) -> _Steps[bytes]:
    while (content := buffer.content(size_bytes)) is None:
        yield None
    return content


def _error(line: bytes) -> Error | AbortedAt:
    error = parse_error(line)
    if error is None:
        raise malformed(line)
    return error


# The forms of lines


class _Form:
    """A kind of line, such as ``OK[ <n>]``. ``<size>`` is a number that announces content."""

    def __init__(self, usage: bytes, build: Callable[..., Any] = tuple, *, is_file: bool = False) -> None:
        placeholders = _PLACEHOLDER.findall(usage)
        self.build: Final = build
        """Gets the fields, and the content if there is any."""
        self.size_at: Final = placeholders.index(b"<size>") if b"<size>" in placeholders else None
        """Which field is the size of the content that follows the line."""
        self.is_file: Final = is_file
        """Whether the content may be streamed."""
        self._usage: Final = usage
        self._pattern: re.Pattern[bytes] | None = None
        """Compiled on first use, because a short program sees few kinds of lines."""

    def fields(self, line: bytes) -> tuple[bytes, ...]:
        """Return the fields of a line; those that are left out are empty."""
        match = (self._pattern or self._compile()).fullmatch(line)
        if match is None:
            raise malformed(line)
        return match.groups(b"")

    def with_line_end(self) -> re.Pattern[bytes]:
        """Return a pattern for finding the line in a buffer."""
        return re.compile(self._expression() + rb"\r\n")

    def matches(self, lines: bytes) -> list[Any]:
        """Return the fields of each of several lines."""
        pattern = self._pattern or self._compile()
        matches = pattern.findall(lines)
        if len(matches) != lines.count(b"\n") + 1:
            raise malformed(next(line for line in lines.split(b"\n") if not pattern.fullmatch(line)))
        return matches

    def rows(self, content: bytes) -> list[Any]:
        """Return the fields of each line in the content of a reply, which may be empty."""
        if not content:
            return []
        return self.matches(content.removesuffix(b"\n"))

    def _compile(self) -> re.Pattern[bytes]:
        self._pattern = re.compile(b"^%b$" % self._expression(), re.MULTILINE)
        return self._pattern

    def _expression(self) -> bytes:
        return re.sub(rb"<\w+>|\[|]", lambda match: _PLACEHOLDERS[match[0]], self._usage)


_KINDS: Final = {word: kind for kind, word in EVENT_WORDS.items()}
_PLACEHOLDERS: Final = {
    b"<n>": rb"(\d{1,20})",
    b"<size>": rb"(\d{1,20})",
    b"<word>": rb"([^ \n]{1,4096})",
    b"<prefix>": rb"([^ \n]*)",
    b"<json>": rb"(\{[^\n]*\})",
    b"<origin>": rb"(\d{1,19},\d{1,19}|\{[^ \n]*\})",
    b"<kind>": b"(%b)" % b"|".join(_KINDS),
    b"[": b"(?:",
    b"]": b")?",
}
_PLACEHOLDER: Final = re.compile(rb"<\w+>")


def _replayed(note: bytes, result: bytes, number: bytes) -> Replayed:
    if number:
        return Replayed(note, Counted(int(result), int(number)))
    return Replayed(note, int(result))


def _contents(
    version: bytes,
    size: bytes,
    exptime: bytes,
    file_size: bytes,
    identity: bytes,
    flags: bytes,
    date: bytes,
    encoded: bytes,
    content: bytes,
) -> Contents | Excerpt:
    if file_size:
        attributes = parse_attributes(encoded) if encoded else ()
        if flags:
            attributes = with_flags(int(flags), attributes)
        origin = Origin(int(identity)).packed if identity and identity != version else ()
        file = File(int(version), int(exptime) * MICROSECONDS, int(file_size), b"", attributes, int(date or 0), origin)
        return Excerpt(file, 0, content, bool(date), bool(identity), bool(flags))
    return Contents(as_file((int(version), int(exptime) * MICROSECONDS, int(size), content, (), 0, ())), 0)


def _found_version(_size: bytes, body: bytes) -> answers.FoundVersion:
    description, _, content = body.partition(b"\n")
    return answers.FoundVersion(parse_version(description), 0, content)


def _metadata(version: bytes, size: bytes, exptime: bytes) -> answers.Metadata:
    return answers.Metadata(File(int(version), int(exptime) * MICROSECONDS, int(size), b""), 0)


def _dumped_file(fields: tuple[bytes, ...], content: bytes) -> tuple[Name, File]:
    version, size, exptime, name, flags, word, date, encoded = fields
    attributes = parse_attributes(encoded) if encoded else ()
    if flags:
        attributes = with_flags(int(flags), attributes)
    origin = _dumped_origin(word) if word else ()
    deadline_us = int(exptime) * MICROSECONDS
    return name, as_file((int(version), deadline_us, int(size), content, attributes, int(date or 0), origin))


def _dumped_origin(word: bytes) -> PackedOrigin:
    from fileserver.model.formats.dumped_origins import parse_origin  # noqa: PLC0415 - few programs need it

    return parse_origin(word)


def _rule_page(lines: bytes) -> answers.RulePage:
    from fileserver.model.formats.listed_rules import parse_listed_lines  # noqa: PLC0415 - few programs need it

    return answers.RulePage(parse_listed_lines(lines))


def _undo_page(lines: bytes) -> answers.UndoPage:
    from fileserver.model.keeping.undo import Reversal, UndoScope  # noqa: PLC0415 - few programs need it

    reversals = []
    scope = None
    for line in lines.split(b"\n"):
        word, _, record = line.partition(b" ")
        if word == b"scope":
            scope = from_json(UndoScope, record)
        else:
            reversals.append(from_json(Reversal, record))
    return answers.UndoPage(reversals, scope)


def _change_page(lines: bytes) -> answers.ChangePage:
    from fileserver.model.keeping.undo import ListScope, as_listed_change  # noqa: PLC0415 - few programs need it

    changes = []
    scope = None
    for line in lines.split(b"\n"):
        match line.split(b" "):
            case [b"scope", following, last, known, date]:
                scope = ListScope(int(following), int(last), Instant(int(known), int(date[1:])))
            case [version, kind, name, size, age, client, date, other] if kind in _KINDS:
                author = b"" if client == NOBODY else client
                other_name = None if other == b"-" else other[1:]
                fields = int(version), _KINDS[kind], name, int(size), int(age), author, int(date[1:]), other_name
                changes.append(as_listed_change(fields))
            case _:
                raise ValueError(f"not a change: {line[:100]!r}")
    return answers.ChangePage(changes, scope)


def _file_page(lines: bytes) -> FilePage:
    files = [
        (name, as_file((int(version), int(exptime) * MICROSECONDS, int(size), b"", (), 0, ())))
        for name, version, size, exptime in _LISTED_FILE.matches(lines)
    ]
    return FilePage(files, 0)


def _logged_event(
    version: bytes, kind: bytes, name: bytes, size: bytes, age: bytes, client: bytes, exptime: bytes = b""
) -> Event:
    deadline_us = int(exptime) * MICROSECONDS if exptime else 0
    clock_us = -int(age) * MICROSECONDS
    client = b"" if client == NOBODY else client
    return as_event((int(version), _KINDS[kind], name, int(size), deadline_us, clock_us, client, None))


def _event_page(lines: bytes) -> EventPage:
    return EventPage([_logged_event(*match) for match in _LOGGED_EVENT.matches(lines)], 0)


def _watched_event(
    version: bytes, kind: bytes, size: bytes, exptime: bytes, client: bytes, name: bytes, content: bytes
) -> EventPage:
    client = b"" if client == NOBODY else client
    event = Event(int(version), _KINDS[kind], name, int(size), int(exptime) * MICROSECONDS, 0, client, content)
    return EventPage([event], 0)


def _dated_event(date_us: bytes, *fields: bytes) -> EventPage:
    return EventPage([_logged_event(*fields)], 0, dates_us=[int(date_us)])


def _amended(after: bytes, version: bytes, exptime: bytes, name: bytes) -> EventPage:
    return EventPage([], 0, (), [Amendment(int(after), int(version), int(exptime) * MICROSECONDS, name)])


def _entry(version: bytes, kind: bytes, size: bytes, name: bytes, content: bytes) -> answers.EventContent:
    return answers.EventContent(Event(int(version), _KINDS[kind], name, int(size), 0, 0, b"", content))


def _status(_size: bytes, content: bytes) -> answers.Status:
    try:
        values = json.loads(content)
    except (ValueError, RecursionError):
        values = None
    if not isinstance(values, dict):
        raise MalformedReplyError("the status isn't a JSON object")
    return answers.Status(values)


def _locations(_size: bytes, content: bytes) -> answers.Locations:
    matches = (map(int, match) for match in _LOCATION.rows(content))
    return answers.Locations([Location(offset, BlobId(*blob), start, end) for offset, *blob, start, end in matches])


def _locks(_size: bytes, content: bytes) -> answers.Locks:
    matches = _CLAIM.rows(content)
    return answers.Locks([Claim(lease, parse_spans(spans), is_wanted == b"1") for lease, is_wanted, spans in matches])


def _webhook(_size: bytes, content: bytes) -> answers.FoundWebhook:
    from fileserver.model.copies.progress import ProgressRecord  # noqa: PLC0415 - it takes time, and few need it

    return answers.FoundWebhook(from_json(ProgressRecord, content))


def _copy_records(_size: bytes, content: bytes) -> answers.CopyRecords:
    from fileserver.model.copies.copy_records import CopyRecord  # noqa: PLC0415 - it takes time, and only copy needs it

    return answers.CopyRecords([from_json(CopyRecord, line) for line in content.splitlines()])


def _quotas(_size: bytes, content: bytes) -> answers.Quotas:
    matches = _QUOTA.rows(content)
    return answers.Quotas([Quota(prefix, *map(int, numbers)) for *numbers, prefix in matches])


def _upload(
    name: bytes, upload_id: bytes, revision: bytes, size: bytes, exptime: bytes, date: bytes, encoded: bytes
) -> MultipartUpload:
    deadline_us = int(exptime) * MICROSECONDS
    attributes = parse_attributes(encoded or b"{}")
    return MultipartUpload(name, upload_id, int(revision), int(size), int(date), deadline_us, attributes)


def _uploads(_size: bytes, content: bytes) -> answers.UploadList:
    return answers.UploadList([_upload(*match) for match in _UPLOAD.rows(content)], 0)


def _parts(_size: bytes, content: bytes) -> answers.PartList:
    first, _, lines = content.removesuffix(b"\n").partition(b"\n")
    matches = _PART.matches(lines) if lines else []
    parts = {
        int(number): UploadedPart(int(revision), int(size), int(date), parse_attributes(encoded))
        for number, revision, size, date, encoded in matches
    }
    return answers.PartList(_upload(*_UPLOAD.fields(first))._replace(parts=parts), 0)


def _users(_size: bytes, content: bytes) -> answers.Users:
    matches_of: dict[bytes, list[list[bytes]]] = {}
    salts: dict[bytes, bytes] = {}
    for name, *match, salt in _SETTING.rows(content):
        matches_of.setdefault(name, []).append(match)
        if salt:
            salts[name] = salt
    return answers.Users([_user(name, matches) for name, matches in matches_of.items()], salts)


def _user(name: bytes, matches: list[list[bytes]]) -> User:
    permissions = tuple((level, prefix) for level, prefix, _, _ in matches if level)
    requests_per_second = max(int(limit or 0) for _, _, limit, _ in matches)
    has_token = any(token for *_, token in matches)
    return User(name, 0, HIDDEN_TOKEN if has_token else b"", permissions, requests_per_second)


def _key(credential: bytes, secret: bytes, old: bytes) -> answers.Key:
    pairs = re.findall(rb"([0-9]{1,20}):((?:[0-9a-f]{2})+)", old or b"")
    old_keys = tuple(answers.Key(int(number), bytes.fromhex(text.decode())) for number, text in pairs)
    return answers.Key(int(credential), secret, old_keys)


def _partly_known(version: bytes, date: bytes, _size: bytes, content: bytes) -> answers.FoundInstant:
    matches = _UNKNOWN.matches(content.removesuffix(b"\n"))
    names = tuple(name for word, name in matches if word == b"file")
    prefixes = tuple(name for word, name in matches if word == b"prefix")
    return answers.FoundInstant(Instant(int(version), int(date)), Unknown(names, prefixes))


_FORMS: Final = {
    b"OK": _Form(b"OK[ <n>]", lambda version: int(version) if version else DONE),
    b"VALUE": _Form(b"VALUE <n> <word>", lambda version, number: Counted(int(version), int(number))),
    b"RECEIPT": _Form(b"RECEIPT <word> <n>[ <word>]", _replayed),
    b"QUEUED": _Form(b"QUEUED", Queued),
    b"CONTENTS": _Form(b"CONTENTS <n> <size> <n>[ <n>][ #<n>][ =<n>][ @<n> <json>]", _contents, is_file=True),
    b"STAT": _Form(b"STAT <n> <n> <n>", _metadata),
    b"INFO": _Form(b"INFO <size>", lambda _size, line: parse_entry(line)),
    b"VERSION": _Form(b"VERSION <size>", _found_version),
    b"INSTANT": _Form(b"INSTANT <n> @<n>", lambda *numbers: answers.FoundInstant(Instant(*map(int, numbers)))),
    b"REMOVALS": _Form(b"REMOVALS <n> <n>", lambda *numbers: answers.Removals(*map(int, numbers))),
    b"PARTLY": _Form(b"PARTLY <n> @<n> <size>", _partly_known),
    b"ENTRY": _Form(b"ENTRY <n> <kind> <size> <word>", _entry, is_file=True),
    b"WATCH": _Form(b"WATCH <n>", lambda after: answers.Watching(int(after))),
    b"PROGRESS": _Form(b"PROGRESS <n>", lambda version: answers.WatchProgress(int(version))),
    b"EVENT": _Form(b"EVENT <n> <kind> <size> <n> <word> <word>", _watched_event, is_file=True),
    b"CHANGE": _Form(
        b"CHANGE <n> <kind> <word> <n> <n> <word> <n>", lambda *match: EventPage([_logged_event(*match)], 0)
    ),
    b"DATED": _Form(b"DATED @<n> <n> <kind> <word> <n> <n> <word> <n>", _dated_event),
    b"COMMIT": _Form(b"COMMIT <n>", lambda version: EventPage([], 0, (int(version),))),
    b"AMENDED": _Form(b"AMENDED <n> <n> <n> <word>", _amended),
    b"STATUS": _Form(b"STATUS <size>", _status),
    b"USERS": _Form(b"USERS <size>", _users),
    b"BLOBS": _Form(b"BLOBS <size>", _locations),
    b"KEY": _Form(b"KEY <n> <word>[ <word>]", _key),
    b"LINK": _Form(b"LINK <size>", lambda _size, url: answers.Link(url.decode())),
    b"BUCKET": _Form(b"BUCKET <size>", lambda _size, encoded: BucketSettings.parse(encoded)),
    b"LOCKS": _Form(b"LOCKS <size>", _locks),
    b"WEBHOOK": _Form(b"WEBHOOK <size>", _webhook),
    b"COPIES": _Form(b"COPIES <size>", _copy_records),
    b"QUOTAS": _Form(b"QUOTAS <size>", _quotas),
    b"UPLOADS": _Form(b"UPLOADS <size>", _uploads),
    b"PARTS": _Form(b"PARTS <size>", _parts),
    b"HELP": _Form(b"HELP <size>", lambda _size, text: HelpText(text)),
}
_LISTINGS: Final[dict[bytes, Callable[[bytes], answers.StreamItem]]] = {
    b"LIST": _file_page,
    b"DIR": parse_entries,
    b"LOG": _event_page,
    b"VERSIONS": parse_versions,
    b"RULES": _rule_page,
    b"UNDO": _undo_page,
    b"CHANGES": _change_page,
}
_SIZED: Final = _Form(rb"\w+ <size>")
_LISTING_HEAD: Final = _Form(rb"\w+ <size>[ <n>]")
_DUMP: Final = _Form(b"DUMP <n> <n>[ <n>[ <word>]]")
_FINGERPRINTS: Final = _Form(b"FINGERPRINTS <word>")
_LOST: Final = _Form(b"LOST <word>")
_FILE: Final = _Form(
    b"FILE <n> <size> <n> <word>[ <n>][ #<origin>][ @<n> <json>]",
    lambda *match: FilePage([_dumped_file(match[:-1], match[-1])], 0),
    is_file=True,
)
_CONTENTS_LINE: Final = _FORMS[b"CONTENTS"].with_line_end()
_FILE_LINE: Final = _FILE.with_line_end()
_LISTED_FILE: Final = _Form(b"<word> <n> <n> <n>")
_LOGGED_EVENT: Final = _Form(b"<n> <kind> <word> <n> <n> <word>")
_UPLOAD: Final = _Form(b"<word> <word> <n> <n> <n> @<n>[ <json>]")
_PART: Final = _Form(b"<n> <n> <n> @<n> <json>")
_LOCATION: Final = _Form(b"<n> <n> <n> <n> <n> <n>")
_UNKNOWN: Final = _Form(b"(file|prefix) <prefix>")
_CLAIM: Final = _Form(b"<word> <n> <prefix>")
_QUOTA: Final = _Form(b"<n> <n> <n> <n> <prefix>")
_LEVEL: Final = b"|".join(LEVELS + BACKUP_LEVELS)
_SETTING: Final = _Form(
    b"<word> (?:(%b)[ <prefix>]|%b <n>|(%b)|salt <word>|%b)" % (_LEVEL, REQUESTS, TOKEN, NO_SETTINGS)
)

"""Encodes results, answers and errors as replies of the line protocol.

The first word of a reply is for programs and never changes; the text after it is for people. Long replies are sequences
of pieces, so that large content is never copied.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from itertools import repeat
from typing import Final, TypeAlias, assert_never

from fileserver.model import answers, errors, queries
from fileserver.model.access.users import TOKEN, User
from fileserver.model.answers import Contents, Excerpt
from fileserver.model.commands import (
    Aborted,
    AddToCounter,
    DeleteAll,
    Proposal,
    Purge,
    RenameAll,
    Result,
    ResumeLease,
    RevertAll,
    SetLease,
    SetLocks,
)
from fileserver.model.content.contents import Content, Piece, bytes_of, cached_bytes_of, pieces_of, size_of
from fileserver.model.errors import Error, Reason
from fileserver.model.events import Event
from fileserver.model.files import MICROSECONDS, File, Name, flags_of, remaining_seconds
from fileserver.model.locks.file_locks import encode_spans
from fileserver.model.multipart import MultipartUpload
from fileserver.model.queries import Dump, ListAllVersions, ListFiles, ListRules, ListVersions, Log, StreamQuery
from fileserver.model.s3.buckets import BucketSettings
from fileserver.model.schema import to_json
from fileserver.protocol.details import (
    encode_attributes,
    encode_attributes_of,
    encode_entries,
    encode_entry,
    encode_version,
    encode_versions,
)
from fileserver.protocol.fields import EVENT_WORDS, NO_SETTINGS, NOBODY

DIR_BYTES_MAX: Final = 512 << 20
"""A listing is collected in memory, where its JSON can take many times as much as the files do."""
OK: Final = b"OK\r\n"
CHECKING: Final = b"CHECKING\r\n"
END: Final = b"END\r\n"
QUEUED: Final = b"QUEUED\r\n"
JOINED_BYTES_MAX: Final = 16 * 1024
"""Content up to this size is copied into the reply, which is cheaper than sending pieces."""
_COUNTING: Final = (RenameAll, DeleteAll, RevertAll, Purge, SetLease, ResumeLease, SetLocks)
"""The commands whose result is a count or the store's version, which may be 0."""
_WORDS: Final[dict[type, bytes]] = {
    Log: b"LOG",
    ListVersions: b"VERSIONS",
    ListAllVersions: b"VERSIONS",
    ListRules: b"RULES",
    queries.PreviewUndo: b"UNDO",
    queries.ListChanges: b"CHANGES",
    queries.ListUsers: b"USERS",
    queries.ListSecrets: b"STATUS",
}
RELEASED_SENTENCES: Final = {
    **{each: each.value.replace("quintet-fs", "bin/fs") for each in Reason if "quintet-fs" in each.value},
    Reason.OVER_QUOTA: "the quota for such files is used up; delete some, or ask an admin for more",
    Reason.OVER_QUOTA_KEPT: "the quota for such files is used up, and their kept versions count towards it: "
    "an admin can remove some with bin/fs purge, shorten the rule with bin/fs keep, or raise the quota",
    Reason.PROTECTED: "version {} of {} is protected by a locked rule, a retention or a legal hold: "
    "wait until that ends, or ask the operator to lift it with bin/fs keep --unlock",
}
"""Clients of 0.13.0 recognize a reason by its sentence, so replies without codes keep those that were reworded."""
_WATCH_RETRY_SECONDS: Final = 1
_COMMIT: Final = b"COMMIT %d\r\n"

_Page: TypeAlias = (
    answers.FilePage
    | answers.EventPage
    | answers.VersionPage
    | answers.RulePage
    | answers.UndoPage
    | answers.ChangePage
    | answers.Users
    | answers.Status
)


def encode_error(error: Error, with_code: bool = False, name: Name = b"") -> bytes:
    """Return the reply that reports an error. ``name`` is the file at which a transaction was refused."""
    rest = ""
    match error:
        case errors.NotFound():
            return b"ERR_FILE_NOT_FOUND %b\r\n" % name if name else b"ERR_FILE_NOT_FOUND\r\n"
        case errors.WrongVersion():
            word = b"ERR_VERSION"
            rest = f" {error.current}"
        case errors.Gone():
            word = b"ERR_GONE"
            rest = f" {error.oldest}"
        case errors.Invalid():
            word = b"ERR_CMD_ERR"
        case errors.Denied():
            word = b"ERR_DENIED"
        case errors.Busy():
            word = b"ERR_BUSY"
            rest = f" {error.retry_seconds}"
        case errors.WatchTooSlow():
            word = b"ERR_BUSY"
            rest = f" {_WATCH_RETRY_SECONDS} {error.last_sent}"
        case errors.Redirect():
            word = b"ERR_REDIRECT"
            rest = f" {error.address}"
        case errors.NotApplied():
            word = b"ERR_INTERNAL"
            rest = " not applied:"
        case errors.OutcomeUnknown():
            word = b"ERR_INTERNAL"
            rest = " outcome unknown:"
        case _:
            assert_never(error)
    if isinstance(error, errors.Explained):
        message = error.message
        if with_code:  # After the message, a name couldn't be told from its last word.
            word = b":".join(filter(None, (word, error.reason.code.encode(), name)))
            name = b""
        elif error.reason in RELEASED_SENTENCES:
            message = RELEASED_SENTENCES[error.reason].format(*error.details)
        rest = f"{rest} {message}"
    line = word + (rest.encode() if isinstance(error, errors.Invalid) else rest.encode("ascii", "replace"))
    return b"%b %b\r\n" % (line, name) if name else line + b"\r\n"


def encode_results(results: Sequence[Result], proposals: Sequence[Proposal], with_codes: bool = False) -> bytes:
    """Return the replies to proposals, joined."""
    if type(results) is range:
        if len(results) == 1:
            return b"OK %d\r\n" % results.start
        template = b"OK %d\r\n" * len(results)
        return template % tuple(results)
    if len(results) == 1:
        return _encode_result(results[0], proposals[0], with_codes)
    return b"".join(map(_encode_result, results, proposals, repeat(with_codes)))


def _encode_result(result: Result, proposal: Proposal, with_code: bool) -> bytes:
    if isinstance(result, int):
        has_number = result or proposal.is_transaction or isinstance(proposal.commands[0], _COUNTING)
        return b"OK %d\r\n" % result if has_number else OK
    if isinstance(result, File):
        if not proposal.is_transaction and type(proposal.commands[0]) is AddToCounter:
            return b"VALUE %d %b\r\n" % (result.version, bytes_of(result.content))
        # The client has reused the number of a request that had such a result.
        return b"OK %d\r\n" % result.version
    if isinstance(result, bytes):
        return b"RECEIPT %b\r\n" % result
    if not isinstance(result, Aborted):
        return encode_error(result, with_code)
    # All commands together exceed a quota, not one of them.
    has_name = proposal.is_transaction and result.error not in (errors.OVER_QUOTA, errors.OVER_QUOTA_KEPT)
    name = result.name_among(proposal.commands) if has_name else b""
    return encode_error(result.error, with_code, name)


def encode_contents(answer: Contents) -> bytes | Sequence[Piece]:
    """Return the reply to a read, in pieces if it is long."""
    version, deadline_us, size, content, _, _, _ = answer.file
    exptime = remaining_seconds(deadline_us, answer.clock_us) if deadline_us else 0
    if type(content) is tuple and size <= JOINED_BYTES_MAX:
        content = cached_bytes_of(content) or content
    if size <= JOINED_BYTES_MAX and type(content) is bytes:
        return b"CONTENTS %d %d %d\r\n%b\r\n" % (version, size, exptime, content)
    return _with_content(b"CONTENTS %d %d %d\r\n" % (version, size, exptime), content)


def _encode_excerpt(answer: Excerpt) -> bytes | Sequence[Piece]:
    file = answer.file
    content = answer.content
    details = _details(file) if answer.with_details else b""
    if answer.with_flags:
        details = b" =%d%b" % (flags_of(file.attributes), details)
    if answer.with_identity:
        details = b" #%d%b" % (file.identity, details)
    size = size_of(content)
    line = b"CONTENTS %d %d %d %d%b\r\n" % (file.version, size, file.exptime(answer.clock_us), file.size, details)
    if type(content) is tuple and size <= JOINED_BYTES_MAX:
        content = cached_bytes_of(content) or content
    if size <= JOINED_BYTES_MAX and type(content) is bytes:
        return b"%b%b\r\n" % (line, content)
    return _with_content(line, content)


def _encode_found_version(answer: answers.FoundVersion) -> bytes | Sequence[Piece]:
    description = encode_version(answer.version, answer.clock_us)
    content = answer.content
    size = size_of(content)
    if size:
        description += b"\n"
    head = b"VERSION %d\r\n%b" % (len(description) + size, description)
    if size <= JOINED_BYTES_MAX and type(content) is bytes:
        return b"%b%b\r\n" % (head, content)
    return _with_content(head, content)


def encode_answer(answer: answers.Answer) -> bytes | Sequence[Piece]:  # noqa: C901 - one case for each answer
    """Return the reply to a query, in pieces if it may be long."""
    match answer:
        case Excerpt():
            return _encode_excerpt(answer)
        case answers.Metadata(file, clock_us):
            return b"STAT %d %d %d\r\n" % (file.version, file.size, file.exptime(clock_us))
        case answers.Details(name, file, clock_us, fate):
            return b"".join(_sized(b"INFO", [encode_entry(name, file, clock_us, fate)]))
        case answers.FoundVersion():
            return _encode_found_version(answer)
        case answers.Locks(claims):
            return _sized(b"LOCKS", [b"%b %d %b\n" % (it.lease, it.is_wanted, encode_spans(it.spans)) for it in claims])
        case answers.Done():
            return OK
        case answers.EventContent(event):
            line = b"ENTRY %d %b %d %b\r\n" % (event.version, EVENT_WORDS[event.kind], event.size, event.name)
            return _with_content(line, event.content)
        case answers.UploadList(uploads, clock_us):
            return _sized(b"UPLOADS", [b"".join(_upload_line(upload, clock_us) + b"\n" for upload in uploads)])
        case answers.PartList(upload, clock_us):
            lines = [b"%b %b\n" % (_upload_line(upload, clock_us), encode_attributes(upload.attributes))]
            for number, (revision, size, modified_us, attributes, _) in upload.parts.items():
                lines.append(
                    b"%d %d %d @%d %b\n" % (number, revision, size, modified_us, encode_attributes(attributes))
                )
            return _sized(b"PARTS", [b"".join(lines)])
        case answers.Users():
            return _sized(b"USERS", [_lines_of(answer, with_details=False)])
        case answers.Locations(extents):
            lines = [b"%d %d %d %d %d %d\n" % (offset, *blob_id, start, end) for offset, blob_id, start, end in extents]
            return _sized(b"BLOBS", lines)
        case answers.Key(credential, secret, old_keys):
            old = b",".join(b"%d:%b" % (each.credential, each.secret.hex().encode()) for each in old_keys)
            separator = b" " if old else b""
            return b"KEY %d %b%b%b\r\n" % (credential, secret, separator, old)
        case answers.Link(url):
            return _sized(b"LINK", [url.encode()])
        case BucketSettings():
            return _sized(b"BUCKET", [answer.encoded])
        case answers.CopyRecords(records):
            return _sized(b"COPIES", [to_json(record) + b"\n" for record in records])
        case answers.FoundWebhook(record):
            return _sized(b"WEBHOOK", [to_json(record)])
        case answers.Quotas(quotas):
            items = [(it.bytes_max, it.files_max, it.shown_bytes, it.used_files, it.prefix) for it in quotas]
            return _sized(b"QUOTAS", [b"%d %d %d %d %b\n" % item for item in items])
        case answers.Status(values):
            return b"".join(_sized(b"STATUS", [json.dumps(values).encode()]))
        case answers.Watching(after):
            return b"WATCH %d\r\n" % after
        case answers.WatchProgress(version):
            return b"PROGRESS %d\r\n" % version
        case Contents():
            return encode_contents(answer)
        case answers.Files():
            raise ValueError("the line protocol reads one file at a time")
        case _:
            assert_never(answer)


def encode_events(page: answers.EventPage, *, with_content: bool) -> Sequence[Piece]:
    """Return what a watching client is sent for these events."""
    pieces: list[Piece] = []
    for after, version, deadline_us, name in page.amendments:
        exptime = remaining_seconds(deadline_us, page.clock_us)
        pieces.append(b"AMENDED %d %d %d %b\r\n" % (after, version, exptime, name))
    commits = [*reversed(page.commits)]
    for index, event in enumerate(page.events):
        if commits and commits[-1] < event.version:
            pieces.append(_COMMIT % commits.pop())
        if with_content:
            version, kind, name, size, deadline_us, clock_us, client, content = event
            fields = version, EVENT_WORDS[kind], size, remaining_seconds(deadline_us, clock_us), client or NOBODY, name
            pieces += _with_content(b"EVENT %d %b %d %d %b %b\r\n" % fields, content)
        else:
            exptime = remaining_seconds(event.deadline_us, page.clock_us)
            change = b"%b %d" % (_log_line(event, page.clock_us)[:-1], exptime)
            if page.dates_us:
                pieces.append(b"DATED @%d %b\r\n" % (page.dates_us[index], change))
            else:
                pieces.append(b"CHANGE %b\r\n" % change)
    pieces += [_COMMIT % version for version in reversed(commits)]
    return pieces


def encode_stream(
    query: StreamQuery,
    items: Iterator[answers.StreamItem | Error | None],
    grow: Callable[[int], Error | None] = lambda _size: None,
    version: int | None = None,
    with_codes: bool = False,
) -> Generator[Sequence[Piece] | None, None, None]:
    """Yield the bytes to send for each of the ``items``, or None for None, and then the end of the reply.

    A list or log begins with its size, so all of it comes at the end. An error ends the reply in place of that.
    ``grow`` learns the size that has been collected, and returns an error if there is no memory for it.
    A listing states the ``version`` after its size.
    """
    with_details = isinstance(query, ListFiles | Dump) and query.with_details
    encode_files = partial(encode_dumped_files, with_details=with_details)
    collected: list[bytes] = []
    collected_bytes = 0
    for item in items:
        match item:
            case None:
                yield None
            case answers.DumpHead():
                encode_files = partial(encode_files, dump_format=item.dump_format)
                yield encode_dump_head(item)
            case answers.LostFile():
                yield (encode_lost_file(item.name),)
            case answers.Fingerprints():
                yield (b"FINGERPRINTS %b\r\n" % item.packed,)
            case answers.FilePage() if isinstance(query, Dump):
                is_checking = query.skips_lost and not item.files
                yield (CHECKING,) if is_checking else encode_files(item)
            case _ if isinstance(item, _Page):
                collected.append(_lines_of(item, with_details=with_details))
                collected_bytes += len(collected[-1])
                error = grow(collected_bytes)
                if collected_bytes > DIR_BYTES_MAX and (with_details or isinstance(item, answers.VersionPage)):
                    remedy = "dir-page" if with_details else "a count"
                    error = errors.Invalid(Reason.LISTING_TOO_LARGE, (DIR_BYTES_MAX, remedy))
                if error is not None:
                    collected.clear()
                    yield (encode_error(error, with_codes),)
                    return
                yield ()
            case answers.Removals():
                yield (b"REMOVALS %d %d\r\n" % (item.versions, item.size_bytes),)
                return
            case answers.FoundInstant():
                yield _encode_instant(item)
                return
            case _:
                yield (encode_error(item, with_codes),)
                return
    yield _end_of_stream(query, collected, version, with_details=with_details)


def _end_of_stream(
    query: StreamQuery, collected: list[bytes], version: int | None, *, with_details: bool
) -> Sequence[bytes]:
    """Return the last line of a dump, or the whole reply to any other query."""
    if isinstance(query, Dump):
        return (END,)
    if isinstance(query, queries.ListSecrets):
        collected = [b"{%b}" % b", ".join(filter(None, collected))]
    word = _WORDS.get(type(query), b"DIR" if with_details else b"LIST")
    if version is not None:
        return (b"%b %d %d\r\n" % (word, sum(map(len, collected)), version), *collected, b"\r\n")
    return _sized(word, collected)


def _encode_instant(found: answers.FoundInstant) -> Sequence[bytes]:
    if not found.unknown:
        return (b"INSTANT %d @%d\r\n" % found.instant,)
    names, prefixes = found.unknown
    lines = [b"file %b\n" % name for name in names] + [b"prefix %b\n" % prefix for prefix in prefixes]
    return _sized(b"PARTLY %d @%d" % found.instant, [b"".join(lines)])


def _lines_of(page: _Page, *, with_details: bool) -> bytes:
    match page:
        case answers.FilePage() if with_details:
            return encode_entries(page)
        case answers.FilePage():
            return encode_listed_files(page)
        case answers.EventPage(events, clock_us):
            return b"".join([_log_line(event, clock_us) for event in events])
        case answers.VersionPage():
            return encode_versions(page)
        case answers.UndoPage(reversals, scope):
            lines = [b"file %b\n" % to_json(each) for each in reversals]
            if scope is not None:
                lines.append(b"scope %b\n" % to_json(scope))
            return b"".join(lines)
        case answers.ChangePage():
            return _change_lines(page)
        case answers.Users(users, salts):
            return b"".join([*map(_user_lines, users), *(b"%b salt %b\n" % each for each in salts.items())])
        case answers.Status(values):
            return json.dumps(values)[1:-1].encode()  # The members of one object, which the pages share.
        case _:
            from fileserver.model.formats.listed_rules import listed_lines  # noqa: PLC0415 - fs list doesn't need it

            return b"".join(listed_lines(page.rule_set))


def encode_dump_head(head: answers.DumpHead) -> Sequence[bytes]:
    """Return what comes before the files of a dump."""
    settings = _sized(b"SETTINGS", [head.settings]) if head.settings else []
    line = b"DUMP %d %d" % (head.version, head.files)
    if head.dump_format:
        line += b" %d" % head.dump_format
    if head.release:
        line += b" " + head.release.encode()
    return [*settings, line + b"\r\n"]


def encode_lost_file(name: Name) -> bytes:
    """Return the line that takes the place of a file in a dump."""
    return b"LOST %b\r\n" % name


def encode_listed_files(page: answers.FilePage) -> bytes:
    """Return the lines of a list for these files."""
    clock_us = page.clock_us
    return b"".join(
        [
            b"%b %d %d %d\n" % (name, version, size, remaining_seconds(deadline_us, clock_us) if deadline_us else 0)
            for name, (version, deadline_us, size, _, _, _, _) in page.files
        ]
    )


def _details(file: File) -> bytes:
    """Return the end of a line that has a file's date and attributes."""
    return b" @%d %b" % (file.modified_us, encode_attributes_of(file))


def encode_dumped_files(page: answers.FilePage, *, with_details: bool = False, dump_format: int = 0) -> list[Piece]:
    """Return the part of a dump that has these files."""
    from fileserver.model.formats.dumped_origins import encode_origin  # noqa: PLC0415 - fs list doesn't need it

    pieces: list[Piece] = []
    joined: list[bytes] = []
    for name, file in page.files:
        version, deadline_us, size, content, attributes, _, origin = file
        exptime = remaining_seconds(deadline_us, page.clock_us) if deadline_us else 0
        if attributes and (flags := flags_of(attributes)):
            name = b"%b %d" % (name, flags)
        if origin and (word := encode_origin(origin, page.clock_us, dump_format)):
            name += b" #" + word
        if with_details:
            name += _details(file)
        if size <= JOINED_BYTES_MAX and type(content) is bytes:
            joined.append(b"FILE %d %d %d %b\r\n%b\r\n" % (version, size, exptime, name, content))
        else:
            joined.append(b"FILE %d %d %d %b\r\n" % (version, size, exptime, name))
            pieces += b"".join(joined), *pieces_of(content)
            joined = [b"\r\n"]
    pieces.append(b"".join(joined))
    return pieces


def _log_line(event: Event, now_us: int) -> bytes:
    version, kind, name, size, _, clock_us, client, _ = event
    age = max(now_us - clock_us, 0) // MICROSECONDS
    return b"%d %b %b %d %d %b\n" % (version, EVENT_WORDS[kind], name, size, age, client or NOBODY)


def _change_lines(page: answers.ChangePage) -> bytes:
    lines = []
    for version, kind, name, size, age, client, date_us, other_name in page.changes:
        rename = b"-" if other_name is None else b"=" + other_name
        fields = version, EVENT_WORDS[kind], name, size, age, client or NOBODY, date_us, rename
        lines.append(b"%d %b %b %d %d %b @%d %b\n" % fields)
    if page.scope is not None:
        lines.append(b"scope %d %d %d @%d\n" % (page.scope.next, page.scope.last, *page.scope.known_since))
    return b"".join(lines)


def _upload_line(upload: MultipartUpload, clock_us: int) -> bytes:
    exptime = remaining_seconds(upload.deadline_us, clock_us)
    return b"%b %b %d %d %d @%d" % (upload.name, upload.id, upload.revision, upload.size, exptime, upload.began_us)


def _user_lines(user: User) -> bytes:
    """Return a line for each setting of a user, without the hash of the token."""
    lines = user.settings.splitlines() or [NO_SETTINGS]
    return b"".join(b"%b %b\n" % (user.name, TOKEN if line.startswith(TOKEN) else line.rstrip()) for line in lines)


def _with_content(line: bytes, content: Content | None) -> Sequence[Piece]:
    assert content is not None, "events whose content is gone are only listed"
    return (line, *pieces_of(content), b"\r\n")


def _sized(word: bytes, pieces: Sequence[bytes]) -> list[bytes]:
    """Return a reply that consists of a word, a size and content."""
    return [b"%b %d\r\n" % (word, sum(map(len, pieces))), *pieces, b"\r\n"]

"""Reads the files of a dump, from a cluster or from a backup file, in constant memory."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property
from itertools import starmap
from typing import Final

from fileserver.backup.archive import BadBackup, NewerBackup
from fileserver.backup.checks import why_file_is_refused, why_settings_are_refused
from fileserver.client import Client, NotAppliedError, ProtocolError
from fileserver.client.errors import UnsupportedError
from fileserver.client.session import Download, expect, run
from fileserver.client.streaming.local_file import COLLECTED_BYTES_MAX
from fileserver.model import queries
from fileserver.model.answers import FINGERPRINT_BYTES, DumpHead, FilePage, Fingerprints, LostFile
from fileserver.model.errors import Error
from fileserver.model.files import File, Name
from fileserver.model.formats.released.settings_text import without_empty_settings
from fileserver.model.formats.settings import parse_settings
from fileserver.model.names import path_of, text_of
from fileserver.model.schema import UnknownField
from fileserver.model.settings import ClusterSettings
from fileserver.protocol.reply_buffer import MalformedReplyError, NewerDumpError
from fileserver.protocol.reply_parser import End, Item, ReplyParser, Streamed
from fileserver.store.tables.kept.dump_view import SEPARATOR


class Interrupted(NotAppliedError):
    """A server has failed in the middle of a dump, or of content that can be read only once."""


class DumpedFiles:
    """The files of a cluster as they were at one version. Their deadlines count from the start of the dump."""

    def __init__(self, items: Iterator[Item], left_out: Collection[Name] = ()) -> None:
        """The files and kept versions in ``left_out`` count as lost."""
        self.head: Final = expect(DumpHead, next(items))
        self.lost: Final[list[Name]] = []
        """The files so far that are left out because no server could read them. The head counts them."""
        self.lost_versions: Final[list[Name]] = []
        """The kept versions so far that no server could read, with their details."""
        self.fingerprints: Final = deque[bytes]()
        """One for each file, if the query asks for them. The caller removes them."""
        self.refusal: str | None = None
        """Why a restore would refuse the dump, as far as `checked_pages` has read it."""
        self._items: Final = items
        self._left_out: Final = left_out
        self._left_bytes = 0

    @property
    def saved_files(self) -> int:
        """How many current files the dump has, apart from those lost so far."""
        return self.head.files - self.settings.rows - len(self.lost)

    @property
    def is_restorable_in_full(self) -> bool:
        """Whether no content was lost, and a restore would accept the dump."""
        return not (self.lost or self.lost_versions or self.refusal)

    @cached_property
    def settings(self) -> ClusterSettings:
        """The users, quotas and rules. Raises BadBackup."""
        try:
            with self._refusing_unknown_fields():
                return parse_settings(without_empty_settings(self.head.settings))
        except ValueError as error:
            raise BadBackup(f"its users, quotas or rules are malformed: {error}") from error

    @contextmanager
    def _refusing_unknown_fields(self) -> Iterator[None]:
        try:
            yield
        except UnknownField as error:
            raise NewerBackup(error.needing(self.head.release)) from error

    def pages(self) -> Iterator[FilePage]:
        """Yield the files in order of name. A large one has a page of its own, without its content; see `pieces`."""
        while True:
            item = next(self._items)
            if isinstance(item, End):
                return
            if isinstance(item, Fingerprints):
                starts = range(0, len(item.packed), FINGERPRINT_BYTES)
                self.fingerprints.extend([item.packed[at : at + FINGERPRINT_BYTES] for at in starts])
                continue
            if isinstance(item, LostFile):
                self._note_lost(item.name)
                continue
            if isinstance(item, Streamed):
                self._left_bytes = item.size_bytes
                page = expect(FilePage, item.item)
            else:
                self._left_bytes = 0
                page = expect(FilePage, item)
            if self._left_out:
                self._note_lost(*(name for name, _ in page.files if name in self._left_out))
                page = FilePage([(name, file) for name, file in page.files if name not in self._left_out], 0)
            if page.files:  # An empty one only shows that the server is alive.
                yield page
            for _ in self.pieces():  # The caller has skipped the content.
                pass

    def _note_lost(self, *names: Name) -> None:
        for name in names:
            if SEPARATOR in name:
                self.lost_versions.append(name)
            else:
                self.lost.append(name)

    def checked_pages(self) -> Iterator[FilePage]:
        """Yield the `pages`, and set `refusal`. Raises NewerBackup."""
        self.refusal = why_settings_are_refused(self.head.settings)
        for page in self.pages():
            if not self.refusal:
                reasons = starmap(why_file_is_refused, page.files)
                with self._refusing_unknown_fields():
                    self.refusal = next(filter(None, reasons), None)
            yield page

    def __iter__(self) -> Iterator[tuple[Name, File]]:
        """Yield each file with its content, unless that exceeds `COLLECTED_BYTES_MAX`."""
        for page in self.pages():
            if 0 < self._left_bytes <= COLLECTED_BYTES_MAX:
                ((name, file),) = page.files
                yield name, file._replace(content=tuple(self.pieces()))
            else:
                yield from page.files

    def pieces(self) -> Iterator[bytes]:
        """Yield the content that was left out of the last file."""
        while self._left_bytes:
            piece = expect(bytes, next(self._items))
            self._left_bytes -= len(piece)
            yield piece


@contextmanager
def dump_of(client: Client, query: queries.Dump) -> Iterator[DumpedFiles]:
    """Yield a dump. Reading it can raise Interrupted."""
    with run(client.session.download(query)) as download:
        try:
            yield DumpedFiles(_received(download))
        except NewerBackup as error:
            raise UnsupportedError(f"this program can't back up the cluster, because {error}") from error
        except BadBackup as error:
            raise ProtocolError(f"the server's dump can't be saved: {error}") from error


def _received(download: Download) -> Iterator[Item]:
    try:
        while True:
            item = download.item
            yield Streamed(expect(FilePage, item), download.streamed_bytes) if download.streamed_bytes else item
            while download.streamed_bytes:
                yield run(download.read())
            run(download.receive())
    except NotAppliedError as error:
        why = str(error)
        if download.streamed_bytes:
            dumped_name, _ = expect(FilePage, download.item).files[0]
            name, _, _ = dumped_name.partition(SEPARATOR)
            path = text_of(path_of(name))
            why += f" while sending {path}"
        # A server also closes the connection if it can't read some content. That is rare, and `health` reports it.
        advice = "The server may have been restarted: try again, and run quintet-fs health if that fails too"
        raise Interrupted(f"{why}. {advice}") from error


def items_in(pieces: Iterable[bytes]) -> Iterator[Item]:
    """Parse a dump that has been saved."""
    parser = ReplyParser()
    for data in pieces:
        parser.feed(data)
        try:
            while (item := parser.next_item()) is not None:
                if isinstance(item, Error):
                    raise BadBackup("its files end with an error")
                yield item
        except NewerDumpError as error:
            raise NewerBackup(str(error)) from error
        except MalformedReplyError as error:
            raise ProtocolError(str(error)) from error
    raise ProtocolError("not a dump: it ends too early")

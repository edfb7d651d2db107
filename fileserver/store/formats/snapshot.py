"""Saving a store as a snapshot, which consists of chunks, and restoring it.

Theory of operation
    :mod:`fileserver.store.formats.snapshot_chunks` describes the chunks. The header comes first, then the unfinished
    uploads by session and number, the clients, the users, the quotas, the files in order of name, their flags, the
    history (:mod:`fileserver.store.formats.history_chunks`), and the end. Equal stores give equal bytes.

    A chunk has at most :data:`CHUNK_BYTES_MAX` bytes and takes less than 1 ms, so a server can save, send or restore a
    large snapshot while it serves requests. Chunks have no checksums: the storage of snapshots adds them.

    :class:`StoreRestore` builds a new table and replaces that of the store at the end, if the totals in the header are
    right. Until then, and after an error, the store is unchanged.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Any, ClassVar, Final

import attrs
import cbor2

from fileserver.store.clients import ClientTable
from fileserver.store.contents import PART_BYTES, Content, content_of, size_of
from fileserver.store.file_table import FileTable
from fileserver.store.formats.columns import UNSIGNED, unpack_numbers
from fileserver.store.formats.history_chunks import (
    RUN_FIELDS,
    begin_history,
    decode_row,
    decode_run,
    history_chunks,
)
from fileserver.store.formats.snapshot_chunks import (
    CHANGES,
    CLIENTS,
    END,
    FILE_OVERHEAD_BYTES,
    FILES,
    FLAGGED,
    FORMAT,
    HEADER,
    HISTORY,
    IN_PIECES,
    PIECES,
    QUOTAS,
    RUN,
    UPLOAD,
    USERS,
    BadSnapshot,
    decode_chunk,
    decode_clients,
    decode_files,
    decode_files_of_format_1,
    encode_clients,
    encode_files,
    encode_flags,
    load_users,
    piece_chunks,
    quota_chunks,
    require_numbers,
    user_chunks,
)
from fileserver.store.history import History
from fileserver.store.imports import Import
from fileserver.store.quotas import Quota
from fileserver.store.records import Record
from fileserver.store.uploads import StagedUpload, Uploads
from fileserver.store.users import UserTable
from fileserver.store.views import StoreView

FILES_PER_CHUNK: Final = 512
CLIENTS_PER_CHUNK: Final = 1024
CHUNK_BYTES_MAX: Final = 2 * PART_BYTES + 2048
"""The maximum length of a chunk. A chunk of files is full when it has `PART_BYTES` or more."""
_FORMATS: Final = (1, 2, 3, FORMAT)
_FIRST_WITH_THIS_DIGEST: Final = 3
_FIRST_WITH_CLIENTS: Final = 4


@attrs.frozen
class StoreState:
    """The version and clock of a store, and totals that reveal whether its files are complete."""

    version: int
    clock_us: int
    files: int
    content_bytes: int
    digest: int
    unfinished_import: Import | None = None


@attrs.define(eq=False)
class StoreSnapshot:
    """An iterator over the chunks of a store as it was when `Store.snapshot` was called."""

    _state: StoreState
    _uploads: tuple[StagedUpload, ...] = attrs.field(repr=False)
    _clients: ClientTable
    _users: UserTable
    _quotas: tuple[Quota, ...]
    _view: StoreView
    _flags: Mapping[bytes, int]
    _history: History
    _chunks: Iterator[bytes] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Start with the header."""
        self._chunks = self._all_chunks()

    def __iter__(self) -> Iterator[bytes]:
        """Return the snapshot itself."""
        return self

    def __next__(self) -> bytes:
        """Return the next chunk."""
        return next(self._chunks)

    def close(self) -> None:
        """Stop before the end, so that the store can free what it kept for the snapshot. Can be called repeatedly."""
        self._chunks = iter(())
        self._view.close()

    def _all_chunks(self) -> Iterator[bytes]:
        state = self._state
        totals = state.files, state.content_bytes, b"%x" % state.digest
        unfinished = () if state.unfinished_import is None else attrs.astuple(state.unfinished_import)
        counts = len(self._uploads), len(self._clients)
        yield cbor2.dumps((HEADER, FORMAT, state.version, state.clock_us, *totals, *counts, *unfinished))
        for staged in self._uploads:
            yield from piece_chunks(staged.pieces)
            yield cbor2.dumps((UPLOAD, staged.session, staged.upload, staged.size))
        clients = iter(self._clients.items())
        while some := list(islice(clients, CLIENTS_PER_CHUNK)):
            yield encode_clients(some)
        yield from user_chunks(self._users)
        yield from quota_chunks(self._quotas)
        current_versions: set[int] = set()
        while files := self._view.next_slice(FILES_PER_CHUNK):
            yield from _file_chunks(files)
            current_versions.update([record.version for _, record in files])
        flags = iter(sorted(self._flags.items()))
        while flagged := list(islice(flags, FILES_PER_CHUNK)):
            yield encode_flags(flagged)
        yield from history_chunks(self._history, current_versions)
        yield cbor2.dumps((END,))


def _file_chunks(files: list[tuple[bytes, Record]]) -> Iterator[bytes]:
    """Encode files. A rope is written in pieces first, so its file has to be the first of a chunk."""
    start = chunk_bytes = 0
    for place, (name, record) in enumerate(files):
        is_rope = type(record.content) is tuple
        if chunk_bytes and (is_rope or chunk_bytes >= PART_BYTES):
            yield _file_chunk(files[start:place])
            start, chunk_bytes = place, 0
        if is_rope:
            yield from piece_chunks(record.content)  # type: ignore[arg-type]
        chunk_bytes += len(name) + FILE_OVERHEAD_BYTES + (0 if is_rope else record.size)
    yield _file_chunk(files[start:])


def _file_chunk(files: list[tuple[bytes, Record]]) -> bytes:
    names, records = zip(*files, strict=True)
    versions, deadlines, _, contents = zip(*records, strict=True)
    if type(contents[0]) is tuple:
        contents = IN_PIECES, *contents[1:]
    return encode_files(names, versions, deadlines, contents)


def _is_empty(history: History) -> bool:
    """Return whether a history should have no changes. Release 0.2.0 left old ones once history_bytes was set to 0."""
    return history.first_version == history.next_version


@attrs.define(eq=False)
class StoreRestore:
    """Restores a store. Pass all chunks of a snapshot to :meth:`feed`, in order, then call :meth:`finish`."""

    _replace: Callable[[StoreState, FileTable, Uploads, ClientTable, UserTable, History], None]
    _history: History
    """A new one, with the limits of the old one."""
    _has_history: bool = attrs.field(default=False, init=False)
    """Whether the snapshot has one. Earlier versions didn't keep any."""
    _table: FileTable = attrs.field(factory=FileTable, init=False)
    _uploads: Uploads = attrs.field(factory=Uploads, init=False)
    _clients: ClientTable = attrs.field(factory=ClientTable, init=False)
    _users: UserTable = attrs.field(factory=UserTable, init=False)
    _quotas: list[tuple[bytes, int, int]] = attrs.field(factory=list, init=False)
    _state: StoreState | None = attrs.field(default=None, init=False)
    """What the header says."""
    _format: int = attrs.field(default=FORMAT, init=False)
    _uploads_left: int = attrs.field(default=0, init=False)
    _clients_left: int = attrs.field(default=0, init=False)
    _runs_left: int = attrs.field(default=0, init=False)
    _pieces: list[bytes] = attrs.field(factory=list, init=False, repr=False)
    """Pieces of the next file or upload."""
    _last_name: bytes | None = attrs.field(default=None, init=False)
    _ended: bool = attrs.field(default=False, init=False)

    def feed(self, chunk: bytes) -> None:
        """Read the next chunk.

        Raises:
            BadSnapshot: the chunk is damaged or doesn't belong here. The restore can't be continued.
        """
        kind, fields = decode_chunk(chunk)
        if self._ended or (self._state is None) != (kind == HEADER):
            raise BadSnapshot("the chunks are out of order")
        read = self._readers.get(kind)
        if read is None:
            raise BadSnapshot(f"a chunk has the unknown kind {kind}")
        try:
            read(self, fields)
        except BadSnapshot:
            raise
        except (TypeError, ValueError, OverflowError, LookupError) as error:
            raise BadSnapshot(f"a chunk of kind {kind} is damaged: {error}") from error

    def finish(self) -> None:
        """Replace the state of the store by that of the snapshot, after the last chunk.

        Raises:
            BadSnapshot: chunks are missing, or the totals in the header are wrong.
        """
        state = self._state
        if state is None or not self._ended:
            raise BadSnapshot("the snapshot is incomplete")
        table = self._table
        digest = table.digest if self._format >= _FIRST_WITH_THIS_DIGEST else state.digest
        left = self._uploads_left, self._clients_left, self._runs_left, len(self._pieces)
        totals = len(table.records), table.content_bytes, digest, *left
        if totals != (state.files, state.content_bytes, state.digest, 0, 0, 0, 0):
            raise BadSnapshot("the totals in the header don't match the files")
        if not self._has_history:
            self._history.restart(state.version + 1)
        self._history.trim()  # Its limits may be lower than those of the server that made the snapshot.
        table.finish_loading()
        for quota in self._quotas:
            table.set_quota(*quota)
        self._replace(state, table, self._uploads, self._clients, self._users, self._history)

    def _read_header(self, fields: list[Any]) -> None:
        format_version, version, clock_us, files, content_bytes, digest, uploads, *others = fields
        if format_version not in _FORMATS:
            raise BadSnapshot(f"the snapshot has format {format_version}; this version reads the formats {_FORMATS}")
        clients, *unfinished = others if format_version >= _FIRST_WITH_CLIENTS else (0, *others)
        require_numbers(version, clock_us, files, content_bytes, uploads, clients, *unfinished[1:])
        self._format = format_version
        unfinished_import = Import(*unfinished) if unfinished else None
        self._state = StoreState(version, clock_us, files, content_bytes, int(digest, 16), unfinished_import)
        self._uploads_left = uploads
        self._clients_left = clients

    def _read_pieces(self, fields: list[Any]) -> None:
        for piece in fields:
            if type(piece) is not bytes or not 0 < len(piece) <= PART_BYTES:
                raise BadSnapshot(f"a piece is not a byte string of 1 to {PART_BYTES} bytes")
        self._pieces += fields

    def _read_upload(self, fields: list[Any]) -> None:
        if self._format == 1:
            *fields, crc = fields
            array("I", (crc,))
        session, upload, size = fields
        if set(map(type, fields)) != {int} or sum(map(len, self._pieces)) != size or self._table.records:
            raise BadSnapshot("an upload is incomplete or out of order")
        self._uploads.restore(StagedUpload(session, upload, tuple(self._take_pieces())))
        self._uploads_left -= 1

    def _read_clients(self, fields: list[Any]) -> None:
        names, last_changes = decode_clients(fields)
        self._clients.restore(names, last_changes)
        self._clients_left -= len(names)

    def _read_users(self, fields: list[Any]) -> None:
        load_users(self._users, fields)

    def _read_quotas(self, fields: list[Any]) -> None:
        for prefix, bytes_max, files_max in fields:
            require_numbers(bytes_max, files_max)
            if type(prefix) is not bytes:
                raise BadSnapshot("the prefix of a quota is not a byte string")
            self._quotas.append((prefix, bytes_max, files_max))

    def _read_files(self, fields: list[Any]) -> None:
        decode = decode_files_of_format_1 if self._format == 1 else decode_files
        names, versions, deadlines, contents = decode(fields)
        if self._last_name is not None and names[0] <= self._last_name:
            raise BadSnapshot("the files are not in order of name")
        self._last_name = names[-1]
        sizes = [0, *map(len, contents[1:])]
        if contents[0] == IN_PIECES:
            pieces = self._take_pieces()
            if len(pieces) < 2:
                raise BadSnapshot("the pieces of a file are missing")
            contents[0] = content_of(pieces)
            sizes[0] = sum(map(len, pieces))
        else:
            sizes[0] = len(contents[0])
        if self._pieces:
            raise BadSnapshot("there are pieces that belong to no file")
        self._table.load(names, list(zip(versions, deadlines, sizes, contents, strict=True)))

    def _read_flags(self, fields: list[Any]) -> None:
        names, column = fields
        flags = unpack_numbers(column, len(names), UNSIGNED)
        if not all(flags):
            raise BadSnapshot("a file's flags are 0")
        self._table.load_flags(names, flags)

    def _read_history(self, fields: list[Any]) -> None:
        if self._has_history:
            raise BadSnapshot("the history begins twice")
        self._has_history = True
        self._runs_left = begin_history(self._history, fields)

    def _read_run(self, fields: list[Any]) -> None:
        history = self._begun_history()
        *numbers, name = fields if len(fields) > RUN_FIELDS else (*fields, None)
        content = self._take_content() if name is None else self._content_of_file(name)
        number, run = decode_run(numbers, content)
        is_stale = _is_empty(history)
        if size_of(content) != run.end and not (is_stale and name is not None):
            raise BadSnapshot("the content of an append has another size")
        if not is_stale:
            history.load_run(number, run, name)
        self._runs_left -= 1

    def _read_changes(self, fields: list[Any]) -> None:
        history = self._begun_history()
        rows = [decode_row(row, self._content_of_file, self._take_content) for row in fields]
        if not _is_empty(history):
            for row in rows:
                history.load_row(row)

    def _content_of_file(self, name: bytes) -> Content:
        return self._table.records[name][3]

    def _take_content(self) -> Content:
        return content_of(self._take_pieces())

    def _begun_history(self) -> History:
        if not self._has_history:
            raise BadSnapshot("the head of the history is missing")
        return self._history

    def _take_pieces(self) -> list[bytes]:
        pieces, self._pieces = self._pieces, []
        return pieces

    def _read_end(self, fields: list[Any]) -> None:
        if fields:
            raise BadSnapshot("the last chunk is not empty")
        if self._has_history:
            self._history.check_loaded()
        self._ended = True

    _readers: ClassVar[dict[int, Callable[[StoreRestore, list[Any]], None]]] = {
        HEADER: _read_header,
        PIECES: _read_pieces,
        UPLOAD: _read_upload,
        CLIENTS: _read_clients,
        USERS: _read_users,
        QUOTAS: _read_quotas,
        FILES: _read_files,
        FLAGGED: _read_flags,
        HISTORY: _read_history,
        RUN: _read_run,
        CHANGES: _read_changes,
        END: _read_end,
    }
    """The method for each kind of chunk."""

"""Send changes in groups, because a cluster makes many small ones as fast as one.

A server handles the large content of one connection file by file, and waits for its disk three times for each. So such
files overlap on several connections. Their content stays in memory until the reply, so that it can be sent again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Final, TypeAlias

from fileserver.backup.dumps import Interrupted
from fileserver.backup.progress import Progress
from fileserver.client import BadRequestError, Client, ClientError, NotAppliedError, OutcomeUnknownError
from fileserver.client.session import Upload, run, status_in
from fileserver.model.commands import ImportFile, ImportVersion
from fileserver.model.content.contents import PIECE_BYTES, loaded_pieces, size_of
from fileserver.model.files import attributes_bytes
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import GetStatus
from fileserver.model.values import replace

BATCH_FILES: Final = 2000
BATCH_BYTES: Final = 1024 * 1024
OVERLAPPING_FILES: Final = 8
OVERLAPPING_BYTES: Final = 16 << 20
"""For all files that overlap. A larger file goes alone."""
_SPARE_CONNECTION_SECONDS: Final = 1.0

_Command: TypeAlias = ImportFile | ImportVersion
Change: TypeAlias = tuple[_Command, int]
"""A command and the size of its content, which it may lack if that is very large."""


class Sender:
    """Sends the files of a dump to a cluster."""

    def __init__(self, client: Client, progress: Progress) -> None:
        self.count = 0
        """How many files have arrived."""
        self._session: Final = client.session
        self._progress: Final = progress
        self._unconfirmed: Final = deque[_Command]()
        """The overlapping files, oldest first."""
        self._uploads: Final = deque[Upload]()
        """Their uploads, in the same order."""
        self._uploads_max = OVERLAPPING_FILES

    def send_all(self, changes: Iterable[Change], pieces: Callable[[], Iterable[bytes]]) -> None:
        """Send changes of any number. Raises ClientError.

        ``pieces`` yields the content that the latest change lacks. Raises Interrupted if a server fails during that.
        """
        try:
            self._send_all(changes, pieces)
        finally:
            self._close_uploads()

    def _send_all(self, changes: Iterable[Change], pieces: Callable[[], Iterable[bytes]]) -> None:
        batch: list[_Command] = []
        batch_bytes = 0
        for command, size_bytes in changes:
            if size_of(command.content) < size_bytes:
                self._flush(batch)
                self._stream(command, size_bytes, pieces())
                continue
            # Kept versions depend on their order. They follow all files, which don't.
            if PIECE_BYTES < size_bytes <= OVERLAPPING_BYTES and not isinstance(command, ImportVersion):
                self._overlap(command, size_bytes)
                continue
            if size_bytes > BATCH_BYTES:  # Large content goes alone, so that a server can refuse it early.
                self._flush(batch)
            batch.append(command)
            batch_bytes += len(command.name) + size_bytes + attributes_bytes(command.attributes)
            del command  # Large content is dropped before the next is read.
            if len(batch) == BATCH_FILES or batch_bytes >= BATCH_BYTES:
                self._flush(batch)
                batch_bytes = 0
        self._flush(batch)

    def _overlap(self, command: _Command, size_bytes: int) -> None:
        """Send a file without waiting for its reply."""
        upload = self._begin_upload(command, size_bytes)
        self._unconfirmed.append(command)
        self._uploads.append(upload)
        with self._resending_after_failure():
            for piece in loaded_pieces(command.content):
                run(upload.send(piece))
            run(upload.send_commit())

    def _begin_upload(self, command: _Command, size_bytes: int) -> Upload:
        """Begin an upload once there is room for it. If no further connection is available, overlap fewer files."""
        while True:
            while len(self._uploads) >= self._uploads_max or self._unconfirmed_bytes + size_bytes > OVERLAPPING_BYTES:
                self._confirm_oldest()
            # Servers can limit the connections per address, so a long wait could be for our own uploads to end.
            seconds = _SPARE_CONNECTION_SECONDS if self._uploads else None
            try:
                with naming(command.name.decode()):
                    empty = replace(command, content=b"")
                    return run(self._session.upload((empty,), size_bytes, timeout_seconds=seconds))
            except (NotAppliedError, OutcomeUnknownError):
                if not self._uploads:
                    raise
                self._uploads_max = len(self._uploads)

    @property
    def _unconfirmed_bytes(self) -> int:
        return sum(size_of(command.content) for command in self._unconfirmed)

    def _confirm_oldest(self) -> None:
        with self._resending_after_failure():
            run(self._uploads[0].outcome())
            self._uploads.popleft().close()
            self._add(size_of(self._unconfirmed.popleft().content))

    @contextmanager
    def _resending_after_failure(self) -> Iterator[None]:
        """Send the overlapping files one by one if an upload fails, so that the session retries or explains that.

        The other uploads are given up, since each could take a whole timeout to fail too.
        """
        try:
            yield
        except ClientError:
            self._close_uploads()
            while self._unconfirmed:
                self._send([self._unconfirmed.popleft()])

    def _close_uploads(self) -> None:
        while self._uploads:
            self._uploads.pop().close()

    def _flush(self, batch: list[_Command]) -> None:
        """Wait for the overlapping files, and then send and clear a batch."""
        while self._uploads:
            self._confirm_oldest()
        self._send(batch)
        batch.clear()

    def _send(self, batch: list[_Command]) -> None:
        if batch:
            with naming():
                run(self._session.call_idempotent(batch))
        for command in batch:
            self._add(size_of(command.content))

    def _stream(self, command: _Command, size_bytes: int, pieces: Iterable[bytes]) -> None:
        with naming(command.name.decode()), run(self._session.upload((command,), size_bytes)) as upload:
            try:
                for piece in pieces:
                    run(upload.send(piece))
                run(upload.commit())
            except (NotAppliedError, OutcomeUnknownError) as error:
                raise Interrupted(str(error)) from error
        self._add(size_bytes)

    def _add(self, size_bytes: int) -> None:
        self.count += 1
        self._progress.add(size_bytes)


@contextmanager
def naming(subject: str = "") -> Iterator[None]:
    """Say what a refusal in the ``with`` block is about; by default, the file of the refused command."""
    try:
        yield
    except BadRequestError as error:
        error.args = (f"{subject or error.escaped_name}: {error}",)
        raise


def status_of(client: Client) -> ServerStatus:
    """Return the status of a server. Unlike `Client.status`, this waits for a leader."""
    return status_in(run(client.session.call(GetStatus())))

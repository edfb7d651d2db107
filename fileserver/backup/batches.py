"""Send changes in groups, because a cluster makes many small ones as fast as one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Final, TypeAlias

from fileserver.backup.dumps import Interrupted
from fileserver.backup.progress import Progress
from fileserver.client import BadRequestError, Client, NotAppliedError, OutcomeUnknownError
from fileserver.client.session import run, status_in
from fileserver.model.commands import ImportFile, ImportVersion
from fileserver.model.content.contents import size_of
from fileserver.model.files import attributes_bytes
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import GetStatus

BATCH_FILES: Final = 2000
BATCH_BYTES: Final = 1024 * 1024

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

    def send_all(self, changes: Iterable[Change], pieces: Callable[[], Iterable[bytes]]) -> None:
        """Send changes of any number. Raises ClientError.

        ``pieces`` yields the content that the latest change lacks. Raises Interrupted if a server fails during that.
        """
        batch: list[_Command] = []
        batch_bytes = 0
        for command, size_bytes in changes:
            if size_of(command.content) < size_bytes:
                self._flush(batch)
                self._stream(command, size_bytes, pieces())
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

    def _flush(self, batch: list[_Command]) -> None:
        if batch:
            with naming():
                run(self._session.call_idempotent(batch))
        for command in batch:
            self._add(size_of(command.content))
        batch.clear()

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

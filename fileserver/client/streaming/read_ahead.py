"""Reads small files together, for a program that goes through many."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from fileserver.client.session import Session, run
from fileserver.model.answers import Excerpt
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import Name
from fileserver.model.queries import ReadRange

_FILES_AT_ONCE: Final = 64
_SMALL_BYTES_MAX: Final = 32 * 1024


def read_ahead(session: Session, names: Sequence[Name]) -> Iterator[bytes | None]:
    """Yield the content of each file; None if it is large or was refused, so that the caller has to read it."""
    if len(names) == 1:  # A large file would take a second request.
        yield None
        return
    for start in range(0, len(names), _FILES_AT_ONCE):
        queries = [ReadRange(name, 0, _SMALL_BYTES_MAX) for name in names[start : start + _FILES_AT_ONCE]]
        for reply in run(session.ask_all(queries)):
            if isinstance(reply, Excerpt) and reply.file.size <= _SMALL_BYTES_MAX:
                yield bytes_of(reply.content)
            else:
                yield None

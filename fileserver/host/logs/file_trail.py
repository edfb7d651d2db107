"""Collects the files that an HTTP or S3 request accesses, for its line in the access log.

The sessions with the server add to the trail of the request on whose behalf they are called
(:mod:`fileserver.gateway.upstreams`). They find it in a context variable, so no handler has to pass it on.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

from fileserver.host.logs.accessed_files import AccessedFiles
from fileserver.model.files import Name

NAMES_PER_LINE: Final = 2000
"""More than a bulk delete has. Longer trails are logged in parts, since an archive can have millions of members."""


class FileTrail:
    """The files that one request has accessed, and that no line names yet."""

    def __init__(self, log_part: Callable[[AccessedFiles], None]) -> None:
        self._log_part: Final = log_part
        self._accessed = AccessedFiles()
        self._last_refused: object = None

    def add(self, request: object) -> None:
        """Note a request to the server that was executed, or may have been."""
        self._make_room()
        self._accessed.add(request)

    def add_name(self, name: Name) -> None:
        """Note a file that only the server's answer has named."""
        self._make_room()
        self._accessed.names[name] = None

    def add_refused(self, request: object) -> None:
        """Note a request to the server that has neither read nor changed anything."""
        self._last_refused = request

    def forget_prefixes(self) -> None:
        """Drop the prefixes, for a handler that names each file which it passes on."""
        self._accessed.prefixes.clear()

    def finish(self, *, has_failed: bool) -> AccessedFiles:
        """Return the files for the last line. Only that of a failed request names a file that was refused."""
        if has_failed:
            self._accessed.add(self._last_refused)
        return self._accessed

    def _make_room(self) -> None:
        if len(self._accessed.names) >= NAMES_PER_LINE:
            self._log_part(self._accessed)
            self._accessed = AccessedFiles()


current_trail: Final[ContextVar[FileTrail | None]] = ContextVar("current_trail", default=None)
"""None while the access log is off."""

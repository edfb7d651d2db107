"""Reports a lock or announcement that is used without a ``with`` statement, and so does nothing."""

from __future__ import annotations

import logging
import sys
from typing import Final

_ADVICE: Final = "use it in a `with` statement, or in `async with` for an AsyncClient"
_log: Final = logging.getLogger("fileserver.client")


class NeedsBlock:
    """A base for context managers that do nothing until they are entered."""

    _was_used = False
    _unused_warning = "a lock or election was created but never acquired"

    def __del__(self) -> None:
        # This logs, because a finalizer can't raise a warning that the program has turned into an error.
        # A module-level lock that this run never needed is no mistake.
        if not self._was_used and not sys.is_finalizing():
            _log.warning("%s: %s", self._unused_warning, _ADVICE)

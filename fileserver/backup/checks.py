"""What a restore refuses in a dump, wherever it comes from.

A backup applies the same checks, so that nobody first learns on a bad day that it can't be restored. A restore applies
them before it changes anything, because the cluster can't undo an import.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.commands import ALL_SETTINGS_BYTES_MAX
from fileserver.model.files import MAX_EXPTIME_SECONDS, File, Name
from fileserver.model.formats.settings import why_not_storable
from fileserver.model.names import text_of
from fileserver.model.schema import UnknownField
from fileserver.protocol.fields import NAME
from fileserver.store.formats.dumped_rows import row_from
from fileserver.store.tables.kept.dump_view import SEPARATOR

_JUMP_BYTES: Final = 400
"""Room for the line that a restore adds for the versions that it skips."""


def why_settings_are_refused(text: bytes) -> str | None:
    """Return why a restore can't set these users, quotas and rules, if so."""
    bytes_max = ALL_SETTINGS_BYTES_MAX - _JUMP_BYTES
    if len(text) > bytes_max:
        return f"its users, quotas and rules have {len(text):,} bytes, and are limited to {bytes_max:,}"
    return why_not_storable(text)


def why_file_is_refused(dumped_name: Name, file: File) -> str | None:
    """Return why a restore can't load a file or a kept version, if so. The content isn't needed.

    Raises UnknownField.
    """
    name, is_row, details = dumped_name.partition(SEPARATOR)
    try:
        NAME.parse(name)
        if is_row:
            row_from(name, details, file._replace(content=b""), 0)
        elif file.identity > file.version or file.exptime(0) > MAX_EXPTIME_SECONDS:
            raise ValueError("its identity or its expiry is out of range")
    except UnknownField:
        raise
    except ValueError as error:
        return f"{text_of(name)!r}: {error}"
    return None

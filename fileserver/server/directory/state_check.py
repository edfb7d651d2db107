"""Find damage in a server's small files: before a start, for ``check``, and while the server runs.

Marks such as ``replaced`` count by their existence alone, so their content can't be damaged.
"""

from __future__ import annotations

import errno
import json
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from fileserver.host.state_format import CONTACT_NAME, content_of, has_checksum
from fileserver.server.directory import copy_marks, identity, last_state, members_file, protections, state_files
from raftnode.storage.bad_blocks import UNREADABLE
from raftnode.storage.errors import TEMPORARY_ERRORS
from raftnode.storage.read_back import Damage
from raftnode.storage.storage import Storage

ADMINS_NAME: Final = "standalone-admins"
"""Lists the users that came from the variables of ``standalone``, to tell a former admin from users added by hand."""
SECRETS_NAME: Final = "standalone-secrets"


def _numbers(content: bytes) -> list[int]:
    return [*map(int, content.split())]


_PARSERS: Final[Mapping[str, Callable[[bytes], object]]] = {
    identity.CLUSTER_ID_NAME: int,
    members_file.MEMBERS_NAME: members_file.parse,
    members_file.COPY_NAME: members_file.parse,
    protections.FILE_NAME: json.loads,
    copy_marks.DRILLS_NAME: _numbers,
    copy_marks.RECOVERED_NAME: _numbers,
    last_state.LAST_STATE_NAME: last_state.parse,
    ADMINS_NAME: bytes.decode,
    SECRETS_NAME: json.loads,
    CONTACT_NAME: json.loads,
}
"""Each raises ValueError for some of the damage in a file that an earlier release wrote without a checksum."""

_log = logging.getLogger(__name__)


def find_damage(directory: Path) -> list[Damage]:
    """Return the damaged files of a server that doesn't run. Raises OSError."""
    found = []
    for name, parse in _PARSERS.items():
        path = directory / name
        try:
            parse(content_of(state_files.read_verbatim(path)))
        except FileNotFoundError:
            pass
        except ValueError as error:
            found.append(Damage(path, str(error)))
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            found.append(Damage(path, UNREADABLE))
    return found


def remove_damaged(directory: Path) -> None:
    """Report and remove the damaged files of a server that is starting. Raises OSError."""
    for damage in find_damage(directory):
        _log.error("a file is damaged: starting without it", extra={"why": str(damage)})
        damage.path.unlink(missing_ok=True)


def adopt(directory: Path) -> None:
    """Remember the files of earlier runs, and add the checksums that they lack. A full disk only postpones that."""
    for name in _PARSERS:
        path = directory / name
        with suppress(OSError, ValueError):
            data = path.read_bytes()
            state_files.remember(path)
            # The last state has a checksum of its own, and the cluster id gets one when the log has confirmed it.
            if not has_checksum(data) and name not in (last_state.LAST_STATE_NAME, identity.CLUSTER_ID_NAME):
                state_files.write(path, data.decode())


def scrub(directory: Path) -> list[Damage]:
    """Compare the files of a running server with memory, and restore those that differ."""
    found = []
    for path in state_files.remembered(directory):
        try:
            why = state_files.compare(path)
        except OSError as error:
            why = None if error.errno in TEMPORARY_ERRORS else error.strerror
        if why is None:
            continue
        try:
            state_files.restore(path)
        except OSError:  # The disk may be full. The next round tries again.
            found.append(Damage(path, why))
        else:
            found.append(Damage(path, why, is_repaired=True))
    return found


def scrub_with_reserve(storage: Storage) -> list[Damage]:
    """Do what `scrub` does, and refill a reserve that somebody has deleted or truncated."""
    with suppress(OSError):  # Writing the log reports a failing disk.
        storage.reserve.repair()
    return scrub(storage.directory)

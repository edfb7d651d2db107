"""The ways to store a value: set, add, replace, cas, append and prepend."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from fileserver.memcached.calls import CLIENT_FLAGS
from fileserver.protocol.requests import Request
from fileserver.store.commands import (
    ANY_VERSION,
    CAS,
    DELETE,
    EXPIRE_NOW,
    EXTEND,
    FLAGS,
    PREPEND,
    WRITE,
    Name,
    Refusal,
)
from fileserver.store.contents import Content

STORED: Final = b"HD"
NOT_STORED: Final = b"NS"
EXISTS: Final = b"EX"
NOT_FOUND: Final = b"NF"


class Mode(NamedTuple):
    """One way to store a value."""

    operation: int
    version: int
    """The file must have this version; `ANY_VERSION` or, if it must not exist, 0."""
    outcomes: Mapping[int, bytes]
    """The meta commands' code for each refusal; that for 0 means success."""


SET: Final = Mode(WRITE, ANY_VERSION, {0: STORED, Refusal.NOT_FOUND: STORED})
ADD: Final = Mode(CAS, 0, {0: STORED, Refusal.NOT_FOUND: STORED, Refusal.VERSION: NOT_STORED})
_IF_EXISTING: Final = {0: STORED, Refusal.NOT_FOUND: NOT_STORED, Refusal.VERSION: EXISTS}
REPLACE: Final = Mode(CAS, ANY_VERSION, _IF_EXISTING)
APPEND: Final = Mode(EXTEND, ANY_VERSION, _IF_EXISTING)
BEFORE: Final = Mode(PREPEND, ANY_VERSION, _IF_EXISTING)


def replace_version(version: int) -> Mode:
    """Return the mode of a cas."""
    return Mode(CAS, version, {0: STORED, Refusal.NOT_FOUND: NOT_FOUND, Refusal.VERSION: EXISTS})


def store_request(mode: Mode, name: Name, exptime: int, flags: int, content: Content, max_file_bytes: int) -> Request:
    """Return the request that stores a value.

    One that has expired already only ends the one before it: under the same condition, the file is deleted. A `DELETE`
    of version 0 deletes nothing, but tells whether the file exists.
    """
    operation, version, _ = mode
    if operation in (EXTEND, PREPEND):
        keep_client_flags = FLAGS, name, 0, CLIENT_FLAGS, b""  # Like any write, it ends the marks of the meta commands.
        return Request(operation, name, version, max_file_bytes, content, None, keep_client_flags)
    if exptime == EXPIRE_NOW:
        return Request(DELETE, name, version, 0, b"")
    commands = (FLAGS, name, flags, 0, b"") if flags else ()
    return Request(operation, name, version if operation == CAS else 0, exptime, content, None, commands)

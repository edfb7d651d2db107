"""The ways to store a value: set, add, replace, cas, append and prepend."""

from __future__ import annotations

from typing import Final, NamedTuple

from fileserver.model.commands import (
    ANY_VERSION,
    EXPIRE_NOW,
    KEEP_EXPTIME,
    Cas,
    CasKeepingExpiry,
    Command,
    Delete,
    Extend,
    Prepend,
    Write,
)
from fileserver.model.content.contents import Content
from fileserver.model.files import Exptime, Name, with_flags
from fileserver.server.frontends.memcached.replies import CLIENT_FLAGS

STORED: Final = b"HD"
NOT_STORED: Final = b"NS"
EXISTS: Final = b"EX"
NOT_FOUND: Final = b"NF"


class Mode(NamedTuple):
    """One way to store a value. Its outcomes are given as the codes of the meta commands."""

    command: type[Write | Cas | Extend | Prepend]
    version: int
    """The file must have this version; `ANY_VERSION` or, if it must not exist, 0."""
    if_missing: bytes
    if_wrong_version: bytes = EXISTS


SET: Final = Mode(Write, ANY_VERSION, STORED)
ADD: Final = Mode(Cas, 0, STORED, NOT_STORED)
REPLACE: Final = Mode(Cas, ANY_VERSION, NOT_STORED)
APPEND: Final = Mode(Extend, ANY_VERSION, NOT_STORED)
PREPEND: Final = Mode(Prepend, ANY_VERSION, NOT_STORED)


def replace_version(version: int) -> Mode:
    """Return the mode of a cas."""
    return Mode(Cas, version, NOT_FOUND)


def store_command(mode: Mode, name: Name, exptime: Exptime, flags: int, content: Content, size_max: int) -> Command:
    """Return the command that stores a value.

    A value that has expired already only ends the one before it: under the same condition, the file is deleted.
    """
    if mode.command is Extend or mode.command is Prepend:
        # Like any write, these end the marks of the meta commands.
        return mode.command(name, content, mode.version, size_max, keep_flags=CLIENT_FLAGS)
    if exptime == EXPIRE_NOW:
        return Delete(name, mode.version)
    attributes = with_flags(flags) if flags else ()
    if mode.command is Write:
        return Write(name, content, exptime, attributes)
    if exptime == KEEP_EXPTIME:
        return CasKeepingExpiry(name, content, mode.version, attributes=attributes)
    return Cas(name, content, mode.version, exptime, attributes)

"""The requests of the line protocol as values.

The first five fields of a :class:`Request` are those of a command of :mod:`fileserver.store.commands`. Requests that
change nothing have operations above `LAST_CHANGE`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from fileserver.store.commands import OPERATIONS, STAGED, TOGETHER, Field, Identity
from fileserver.store.contents import Content

LAST_CHANGE: Final = 15
"""Operations up to this one change the store, those above it don't."""
READ: Final = 16
STAT: Final = 17
LIST: Final = 18
STATUS: Final = 19
HELP: Final = 20
QUIT: Final = 21
DUMP: Final = 22
LOG: Final = 23
ENTRY: Final = 24
CLIENT: Final = 25
WATCH: Final = 26
UNWATCH: Final = 27
BEGIN: Final = 28
COMMIT: Final = 29
ABORT: Final = 30
PROGRESS: Final = 31

AUTH: Final = 64
USERS: Final = 65
QUOTAS: Final = 66

THAT_CHANGE_NOTHING: Final = frozenset({*range(READ, 32), AUTH, USERS, QUOTAS})
STOP: Final = STAGED
"""Commands are below this."""
MEMBERS: Final = STAGED + 1
LEADER: Final = STAGED + 2
COMPARE: Final = STAGED + 3
OPERATOR_AUTH: Final = STAGED + 4
"""The same as an `AUTH` by the operator, whose token each server has by itself."""

assert TOGETHER <= LAST_CHANGE
assert THAT_CHANGE_NOTHING.isdisjoint(OPERATIONS)

LINE_BYTES_MAX: Final = 499
"""The longest request line, not counting its line end."""
NAME_BYTES_MAX: Final = 250
MAX_FILE_BYTES_DEFAULT: Final = 64 * 1024 * 1024
CLIENT_BYTES_MAX: Final = 64
WITHOUT_CONTENTS: Final = 1
"""The exptime of a `WATCH` that isn't to be sent the contents of changes."""
WITH_SETTINGS: Final = 1
"""The argument of a `DUMP` that begins with the users and quotas."""
VERSION_MAX: Final = 2**63 - 1
"""Greater versions in a request are replaced by this one. No file has either."""


class Part(NamedTuple):
    """A part of a file or of a list."""

    start: int | bytes
    """Its first byte, or the name from which on files are listed."""
    length: int
    """How many bytes or files it has, unless there are fewer."""


class Request(NamedTuple):
    """One valid request, complete with its content."""

    operation: int
    """A command of :mod:`fileserver.store.commands`, or one of those above `LAST_CHANGE`."""
    name: bytes
    """The file's name, the prefix of a `LIST`, `DUMP`, `LOG` or `WATCH`, the name of a `CLIENT` or user, or the user
    and the token of an `AUTH` with a space between them; otherwise empty."""
    argument: int
    """The size limit of an append. Otherwise a version: that of a cas, delete, read or entry, the first one of a log,
    or the one before a watch (-1 for the present one). For a quota, its bytes. For a dump, `WITH_SETTINGS` or 0.
    Other requests have 0."""
    exptime: int
    """Seconds, 0 for never, or `KEEP_EXPTIME`. For a log, the last version, or 0. For a watch, `WITHOUT_CONTENTS`
    or 0."""
    content: Content
    """The content of a write, cas or append, in pieces if it is longer than `PART_BYTES`; otherwise empty."""
    once: Identity | None = None
    """Set for a change that may be sent again."""
    commands: tuple[Field, ...] = ()
    """The commands of a transaction, five fields each (:mod:`fileserver.store.commands`)."""
    part: Part | None = None
    """Which part of a file is to be read, or of a list; None for all of it."""

    @property
    def names_of_commands(self) -> tuple[bytes, ...]:
        """The file of each of the commands."""
        return self.commands[1::5]  # type: ignore[return-value]


RequestFields: TypeAlias = tuple[int, bytes, int, int, Content, Identity | None, tuple[Field, ...], Part | None]

make_request: Final[Callable[[RequestFields], Request]] = partial(tuple.__new__, Request)
"""Make a Request from its fields in half the time that its constructor takes."""


class BadRequest(NamedTuple):
    """A request that is malformed or over a limit. No part of it is carried out."""

    why: str
    """For people. Never repeats input, which a browser could be tricked into sending and showing."""
    close: bool
    """True if the server can't tell where the request ends, so that the connection has to be closed."""

"""The commands that change a store, and their results.

Theory of operation
    A command has five fields: ``operation, name, argument, exptime, content``. Log entries hold batches of commands
    (:mod:`fileserver.store.formats.batches`).

    =========  =============================================  =============================  =======================
    operation  argument                                       exptime                        content
    =========  =============================================  =============================  =======================
    `WRITE`    0                                              seconds, 0 = never             bytes or upload number
    `CAS`      required version, 0 = the file must not exist  seconds, 0 = never             bytes or upload number
    `DELETE`   required version, or `ANY_VERSION`             0                              ``b""``
    `APPEND`   maximum size of the file afterwards            seconds, 0 = never, or         bytes or upload number
                                                              `KEEP_EXPTIME`
    `TOUCH`    0                                              seconds, 0 = never             ``b""``
    `PART`     upload number                                  0                              next piece of the upload
    `DROP`     upload number                                  0                              ``b""``
    `ONCE`     number                                         0                              ``b""``
    `BY`       0                                              0                              ``b""``
    `CHECK`    required version, 0 = the file must not exist  0                              ``b""``
    `TOGETHER` number of commands                             0                              bytes or upload number
    =========  =============================================  =============================  =======================

    Memcached's clients need these as well. `ANY_VERSION` stands for any file that exists:

    =========  =============================================  =============================  =======================
    operation  argument                                       exptime                        content
    =========  =============================================  =============================  =======================
    `FLAGS`    flags to add                                   flags to keep                  ``b""``
    `EXTEND`   required version, or `ANY_VERSION`             maximum size afterwards        bytes or upload number
    `PREPEND`  required version, or `ANY_VERSION`             maximum size afterwards        bytes or upload number
    `ADD`      required version, or `ANY_VERSION`             seconds, 0 = never, or         a number with its sign
                                                              `KEEP_EXPTIME`
    `FETCH`    required version, or `ANY_VERSION`             seconds, 0 = never, or         ``b""``
                                                              `KEEP_EXPTIME`, `EXPIRE_NOW`
    `FLUSH`    last version to delete, 0 = the present one    0                              ``b""``
    =========  =============================================  =============================  =======================

    `FLAGS` changes the flags of the file that the command before it has changed, unless that was refused. A file has
    `FLAGS_MAX`: the 32 bits of its client, and further ones for the meta commands. They belong to the content, so
    a `WRITE` or `CAS` resets them.

    `EXTEND` is an append to a file that must exist. `ADD` adds to the number that a file contains, and `FETCH` changes
    when a file expires. Both have the file as their result, as a
    :class:`~fileserver.store.records.FlaggedRecord`. `FLUSH` deletes up to `FLUSHED_AT_ONCE` files. Its result is 0 if
    no more are left, or else the argument to go on with.

    Three more load a backup (:mod:`fileserver.store.imports`): `IMPORT` and `IMPORT_END` have the checksum of the
    backup instead of a name. The argument of `IMPORT` is the last version in it. `IMPORT_FILE` has the same fields as
    `WRITE`, but its argument is the version that the file gets. The content of `IMPORT_END` has the users and quotas
    (:mod:`fileserver.store.settings`).

    A content that is too large for one log entry is *staged*: `PART` commands send its pieces ahead, and the command
    that needs it has the number of the upload, an ``int``, as its content. That command uses up the upload, even if it
    is refused. `DROP` abandons an upload; it has no effect if there is none. Upload numbers belong to a session, so
    servers can't mix up their uploads.

    `ONCE` says who makes the change after it: the client ``name`` by its change ``argument``. If that change was made
    before, it isn't made again and has the same result (:mod:`fileserver.store.clients`).

    `BY` has the name under which the change after it is recorded in the history. Its argument tells how the client has
    proved that this is its name (:mod:`fileserver.store.users`); 0 if it hasn't.

    `SET_USER` and `REMOVE_USER` have the name of a user. The argument of `SET_USER` is 0 for a new user and
    `ANY_VERSION` for one that exists, and its content has the settings. `REMOVE_USER` without a name removes all users.
    `SET_QUOTA` has a prefix. Its argument is the maximum number of bytes and its exptime that of files, 0 for any
    number.

    `CHECKPOINT` changes nothing. All servers note what they have at this point, under this name, so that it can be
    compared (:mod:`fileserver.store.checkpoint`). Each server then reports its result with a `DIGEST`, which has the
    name of the checkpoint, the server's id as its argument, and the digest as its content. No client can send one.

    `TOGETHER` makes a transaction of the commands after it: `WRITE`, `CAS`, `DELETE`, `APPEND`, `TOUCH` and `CHECK`. If
    one of them would be refused, none is carried out. Its content is that of all these commands, one after the other;
    each of them has a size, an ``int``, instead. They have one result: the last version, or the first refusal as
    ``(Refusal, version, place)``.

    Each command but `ONCE`, `BY` and `FLAGS` has one result. If it was carried out, that is the version of the file; or
    0 for `DELETE`, `PART`, `DROP`, `IMPORT_END`, `SET_USER`, `REMOVE_USER`, `SET_QUOTA`, `CHECKPOINT` and `DIGEST`. If
    it was refused, the result is ``(Refusal, version)``.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Final, TypeAlias

from fileserver.store.records import FlaggedRecord

Name: TypeAlias = bytes
"""The name of a file in UTF-8. The store accepts any bytes; the parser applies the stricter rules."""
STORED_NAME_BYTES_MAX: Final = 255
"""The maximum length of a name in the store."""

WRITE: Final = 1
CAS: Final = 2
DELETE: Final = 3
APPEND: Final = 4
TOUCH: Final = 5
PART: Final = 6
DROP: Final = 7
ONCE: Final = 8
IMPORT: Final = 9
IMPORT_FILE: Final = 10
IMPORT_END: Final = 11
BY: Final = 12
CHECK: Final = 13
TOGETHER: Final = 14
FLAGS: Final = 15
# 16 to 31 are requests that change nothing (fileserver.protocol.requests).
EXTEND: Final = 32
PREPEND: Final = 33
ADD: Final = 34
FETCH: Final = 35
FLUSH: Final = 36
SET_USER: Final = 37
REMOVE_USER: Final = 38
SET_QUOTA: Final = 39
CHECKPOINT: Final = 40
DIGEST: Final = 41
OPERATIONS: Final = bytes((*range(WRITE, FLAGS + 1), *range(EXTEND, DIGEST + 1)))
PLAIN_OPERATIONS: Final = OPERATIONS.translate(None, bytes((CHECK, TOGETHER)))
"""Those that don't belong to transactions."""

STAGED: Final = 0x80
"""Added to the operation in an encoded batch if the content is the number of an upload."""
ANY_VERSION: Final = -1
"""The argument of a `DELETE` that accepts any version."""
KEEP_EXPTIME: Final = -1
"""The exptime of an `APPEND` that doesn't change when the file expires."""
FLAGS_MAX: Final = (1 << 34) - 1
"""All flags that a file can have."""
EXPIRE_NOW: Final = -2
"""The exptime of a `FETCH` that deletes the file."""
FLUSHED_AT_ONCE: Final = 1000
"""Files that one `FLUSH` deletes, which takes a few milliseconds."""
FIELDS_PER_COMMAND: Final = 5
MAX_EXPTIME_SECONDS: Final = 10**12
"""The maximum exptime. Deadlines in microseconds fit into 63 bits with it."""


class Refusal(IntEnum):
    """Why a command was refused. It changed nothing, except that its upload is used up."""

    NOT_FOUND = 1
    """The file doesn't exist. The version in the result is 0."""
    VERSION = 2
    """The file has another version, which is in the result."""
    TOO_LARGE = 3
    """The file would exceed the limit of the append. The result has its version, or 0 if it doesn't exist."""
    UPLOAD_LOST = 4
    """The upload doesn't exist, because its session has ended. The version in the result is 0."""
    NUMBER_PASSED = 5
    """The client has made a change with a higher number, which is in the result instead of a version."""
    CLIENT_UNKNOWN = 6
    """The client isn't known and the number isn't 1, so the change may have been made long ago. The version is 0."""
    IMPORTING = 7
    """A backup is being loaded, and other changes have to wait. The version is 0."""
    NO_NUMBER = 8
    """The file doesn't contain a number. The result has its version."""
    DENIED = 9
    """The client may not do this. The version is 0, as in all of the following."""
    BAD_USER = 10
    """The name or the settings of a user are wrong."""
    USER_EXISTS = 11
    """There is a user with this name."""
    NO_USER = 12
    """There is no user with this name."""
    NO_ADMIN = 13
    """Afterwards, no user would have all permissions."""
    OVER_QUOTA = 14
    """The files would take more than a quota allows."""
    CONTENT_GONE = 15
    """A `FETCH` was executed, but its result came in a snapshot, and the content that it found is no longer kept."""


ContentField: TypeAlias = bytes | int
"""The content of a command: bytes, or the number of an upload."""
Field: TypeAlias = int | bytes
"""One of the five fields of a command."""
Command: TypeAlias = tuple[int, Name, int, int, ContentField]
"""The five fields."""
Result: TypeAlias = int | tuple[Refusal, int] | tuple[Refusal, int, int] | FlaggedRecord
"""The result of a command, as described above."""
Columns: TypeAlias = tuple[bytes, list[Name], Sequence[int], Sequence[int], list[ContentField], Sequence[int]]
"""A batch by column: operations, names, arguments, exptimes, contents, sizes of the contents.

All columns have the same length, except that arguments or exptimes are empty if all of them are 0. Operations include
`STAGED` if the content is the number of an upload; the size is meaningless then.
"""
Identity: TypeAlias = tuple[bytes, int]
"""What makes a change unique: the name that its client has given itself, and its number, 1 or more."""


class BadBatch(ValueError):
    """The payload of a log entry isn't a valid batch. No part of it was run."""

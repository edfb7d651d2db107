"""Requests that change neither the files nor the cluster. :mod:`fileserver.model.answers` has their answers."""

from __future__ import annotations

from typing import TypeAlias

from fileserver.model.files import Name
from fileserver.model.values import value

# Files


@value
class Read:
    """Ask for the `Contents` of a file."""

    name: Name
    version: int | None = None
    """None for the current one."""


@value
class ReadRange:
    """Ask for an `Excerpt` of a file."""

    name: Name
    start: int
    length: int
    version: int | None = None
    with_details: bool = False
    """Whether the answer has the date and the attributes."""


@value
class Locate:
    """Ask for the `Locations` of a range of a file. Only the server's own gateway may ask."""

    name: Name
    start: int
    length: int
    version: int


@value
class Stat:
    """Ask for the `Metadata` of a file."""

    name: Name


@value
class Info:
    """Ask for the `Details` of a file."""

    name: Name
    is_replaced: bool = False
    """Whether to describe the version that the history keeps only because a change has replaced it."""


@value
class ReadMany:
    """Ask for several `Files` at one instant."""

    names: tuple[Name, ...]


@value
class ReadEntry:
    """Ask for the `Entry` of the history that has a version."""

    version: int


@value
class ListUploads:
    """Ask for an `UploadList` of the unfinished multipart uploads whose names start with a prefix."""

    limit: int
    prefix: Name = b""
    start: Name = b""
    after: bytes = b""
    """Of the uploads with the name `start`, only those with higher ids are listed."""


@value
class ListParts:
    """Ask for the `PartList` of a multipart upload."""

    name: Name
    upload: bytes
    limit: int
    after: int = 0


# Users and the cluster


@value
class SignIn:
    """Act as a user from now on. A wrong token leaves the client as it was."""

    name: Name
    token: bytes


@value
class ListUsers:
    """Ask for the `Users` whose permissions the client could change, and for its own user."""


@value
class GetKey:
    """Ask for a user's `Key`. The answer is `Done` if there are no users. Only the server's own gateway may ask."""

    name: Name


@value
class MayWrite:
    """Ask whether the client may change a file. The answer is `Done`, or that it is denied."""

    name: Name
    is_prefix: bool = False
    """Whether any name that begins like this will do."""


@value
class ListQuotas:
    """Ask for the `Quotas` of the files that the client may read."""


@value
class GetStatus:
    """Ask for the server's `Status`."""


# Streams, whose answers come in pages


@value
class ListFiles:
    """Ask for `FilePage` items with the files whose names start with a prefix, at one instant and by path."""

    prefix: Name = b""
    start: Name = b""
    limit: int | None = None
    with_details: bool = False
    """Whether the files have their dates and attributes."""
    with_folders: bool = False
    """Whether `FOLDER` stands for all files that have the same name up to the next ``/`` after the prefix."""


@value
class Dump:
    """Ask for a `DumpHead`, followed by `FilePage` items that include the content."""

    prefix: Name = b""
    with_settings: bool = False
    """Whether to include the users and quotas, as a backup does."""
    with_details: bool = False
    """Whether the files have their dates and attributes."""
    skips_lost: bool = False
    """Whether a `LostFile` takes the place of a file that can't be read. An empty page is then a sign of life."""


@value
class Log:
    """Ask for `EventPage` items with a range of the history."""

    first: int = 0
    """0 for the oldest version kept."""
    last: int = 0
    """0 for the newest."""
    prefix: Name = b""


@value
class Watch:
    """Ask for `Watching`, followed by `EventPage` items as files change."""

    after: int | None = None
    """None to start now."""
    prefix: Name = b""
    with_content: bool = True
    with_commits: bool = False
    """Whether to mark where transactions end. Such a watch also answers `GetProgress` only once it has caught up."""


@value
class GetProgress:
    """Ask for the `Progress` of the client's watch."""


StreamQuery: TypeAlias = ListFiles | Dump | Log
SimpleQuery: TypeAlias = (
    Read
    | ReadRange
    | Stat
    | Info
    | ReadMany
    | ReadEntry
    | ListUploads
    | ListParts
    | SignIn
    | ListUsers
    | Locate
    | GetKey
    | MayWrite
    | ListQuotas
    | GetStatus
)
"""These have one answer."""
Query: TypeAlias = SimpleQuery | StreamQuery | Watch | GetProgress

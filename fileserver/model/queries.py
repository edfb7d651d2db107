"""Requests that change neither the files nor the cluster. :mod:`fileserver.model.answers` has their answers."""

from __future__ import annotations

from typing import Final, TypeAlias

import attrs

from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.kept import At, Partly
from fileserver.model.values import value

# Files


@value
class Read:
    """Ask for the `Contents` of a file."""

    name: Name
    version: int | At | None = None
    """None for the current one."""


@value
class ReadRange:
    """Ask for an `Excerpt` of a file."""

    name: Name
    start: int
    length: int
    version: int | At | None = None
    with_details: bool = False
    """Whether the answer has the date and the attributes."""
    with_identity: bool = False
    """Whether it also has the identity."""
    with_flags: bool = False
    """Whether the attributes include memcached's flags. This needs a `version`."""


@value
class Locate:
    """Ask for the `Locations` of a range of a file. Only the server's own gateway may ask.

    The connection can read that range until it asks for another. An empty range only releases it.
    """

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
    version: int | At | None = None


@value
class FindFile:
    """Ask for the `Details` of the file with an identity. It is found only once it has been renamed or edited."""

    identity: int


@value
class ListLocks:
    """Ask for the `Locks` on the file with an identity. The client must have the lease."""

    lease: bytes
    identity: int


@value
class FindVersion:
    """Ask for the `FoundVersion` with an id or a version: the current one, a kept one or a tombstone."""

    name: Name
    id: int
    """Or `NULL_ID` or `LATEST_ID`."""
    start: int = 0
    length: int = 0
    """With `start`, the range of the content to include. Only a server's own gateway asks for one."""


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

    is_complete: bool = False
    """Whether to include the permissions for backups, and salts."""


@value
class ListSecrets:
    """Ask which secrets the users of `ListUsers` have, without their values. The answer is a JSON object."""


@value
class CheckSecret:
    """Ask whether a secret is a user's current token or key, or was revoked. The answer is a JSON object."""

    name: Name
    secret: bytes = attrs.field(repr=False)


@value
class GetKey:
    """Ask for a user's `Key`. The answer is `Done` if there are no users. Only the server's own gateway may ask."""

    name: Name


@value
class GetBucket:
    """Ask for the `BucketSettings` of a bucket, whose name ends in a slash here. Only an admin of the bucket may."""

    name: Name
    is_for_gateway: bool = False
    """Whether the server's own gateway asks, which applies CORS rules to the requests of any client."""


@value
class MayWrite:
    """Ask whether the client may change a file. The answer is `Done`, or that it is denied."""

    name: Name
    is_prefix: bool = False
    """Whether any name that begins like this will do."""


@value
class Share:
    """Ask for a `Link` to a file, signed with the key of the client's user."""

    name: Name
    seconds: int
    endpoint: bytes
    """The URL at which the link's recipients reach an S3 port."""


@value
class GetRights:
    """Ask what the client may change, so that the page offers nothing else. The answer is a JSON object."""


@value
class ListCopyRecords:
    """Ask for the `CopyRecords` that cover any file with a prefix. A client that can't read all of it gets none."""

    with_changes: bool
    prefix: Name = b""


@value
class FindWebhook:
    """Ask for the `FoundWebhook` with a key. The client must be able to read the whole prefix."""

    key: bytes
    prefix: Name


@value
class ListQuotas:
    """Ask for the `Quotas` of the files that the client may read."""


@value
class GetStatus:
    """Ask for the server's `Status`."""

    with_directory: bool = False
    """Whether to add what takes the space in the server's directory, and to measure that again."""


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
    at: int | Partly | None = None
    """The version at which to show the files; None for now. This needs ``with_details``."""
    with_fates: bool = False
    """Whether the details include each file's `Fate`, which takes time under rules. With ``at``, they always do."""


@value
class ListVersions:
    """Ask for `VersionPage` items with the versions of a file that can be read, and its deletions, newest first."""

    name: Name
    limit: int | None = None
    before: int = VERSION_MAX


@value
class ListAllVersions:
    """Ask for `VersionPage` items with current and kept versions and tombstones, by path and then newest first."""

    limit: int
    with_folders: bool = False
    """As for `ListFiles`. A folder is listed if it has any file, kept version or tombstone."""
    only_deleted: bool = False
    """Whether to list only the newest kept version of each file that doesn't exist, besides the folders.

    Only then do the versions have their `Fate`, which would slow down S3's listings.
    """
    prefix: Name = b""
    start: Name = b""
    before: int = VERSION_MAX
    """Of the file with the name `start`, only lower ids are listed."""
    only_net: bool = False
    """Whether to list instead the versions that only the safety net has, of the files that the client may write."""


@value
class FindInstant:
    """Ask for the `FoundInstant` that stands for a version or a date, if the files are completely known then."""

    when: int | Partly
    """With `Partly`, unknown files are named in the answer instead of causing an error."""
    is_date: bool = False
    """Whether `when` is in microseconds since 1970."""
    is_prefix: bool = True
    name: Name = b""


@value
class ListRules:
    """Ask for `RulePage` items with the rules that apply to any name with a prefix that the client may read."""

    prefix: Name = b""
    with_protection: bool = False
    """Whether the rules have their protection."""


@value
class PreviewRule:
    """Ask for the `Removals` that a `SetRule` with these fields would cause. Only an admin of the prefix may."""

    name: Name
    state: int
    age_us: int
    versions: int


@value
class PreviewUndo:
    """Ask for `UndoPage` items that say how to take back the changes in a period, which includes both of its ends."""

    since: int
    since_is_date: bool = False
    """Whether `since` is in microseconds since 1970, instead of a version."""
    until: int = VERSION_MAX
    until_is_date: bool = False
    only_deletes: bool = False
    by: bytes | None = None
    """The author of the changes; empty for those without one, and None for all changes."""
    name: Name = b""
    """A file, or a folder with its slash. The top folder's name is empty."""
    is_strict: bool = True
    """Whether renaming a file counts as deleting it, and a later change is in the way even if it was taken back."""
    undoer: bytes | None = None
    """Unless it `is_strict`: the client name under which the undo will be made; None for that of the connection."""

    @property
    def is_prefix(self) -> bool:
        """Whether the name is that of a folder."""
        return not self.name or self.name.endswith(b"/")


@value
class ListChanges:
    """Ask for `ChangePage` items with the changes that a `PreviewUndo` with these fields selects, oldest first."""

    since: int = 1
    since_is_date: bool = False
    until: int = VERSION_MAX
    until_is_date: bool = False
    by: bytes | None = None
    first: int = 0
    """With `last`, the range of versions to list. Unlike the period, it can split a transaction."""
    last: int = VERSION_MAX
    is_unfiltered: bool = False
    """Whether the name is any prefix, and the list also has what no undo touches, such as locks."""
    name: Name = b""

    @property
    def selection(self) -> PreviewUndo:
        """The query of the undo."""
        return PreviewUndo(self.since, self.since_is_date, self.until, self.until_is_date, by=self.by, name=self.name)

    @property
    def is_prefix(self) -> bool:
        """Whether the name stands for more than one file."""
        return self.is_unfiltered or self.selection.is_prefix


@value
class Dump:
    """Ask for a `DumpHead`, followed by `FilePage` items that include the content."""

    prefix: Name = b""
    with_settings: bool = False
    """Whether to include the users, quotas, rules and kept versions (:mod:`fileserver.store.formats.dumped_rows`)."""
    with_details: bool = False
    """Whether the files have their dates and attributes."""
    skips_lost: bool = False
    """Whether a `LostFile` takes the place of a file that can't be read. An empty page is then a sign of life."""
    dump_format: int = 0
    """For a backup, the first of the :mod:`~fileserver.model.formats.dump_formats` that the client can't read."""
    with_keys: bool = False
    """Whether the users have their secret keys for S3."""
    known: bytes | None = None
    """The sorted `Fingerprints` of the content that the client has. Such files come empty. None for no fingerprints."""
    with_digests: bool = False
    """Whether to send each file's size, source and digests instead (:mod:`fileserver.model.content.digests`)."""
    version: int = 0
    """With digests, anything but 0 asks for just this version of the file that `prefix` names."""
    only_settings: bool = False
    """Whether to leave out the files and all secrets, so that the request doesn't count as a backup."""


KNOWN_BYTES_MAX: Final = 32 << 20
"""The limit of `Dump.known`: two million files."""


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
    with_amendments: bool = False
    """Whether to send amendments too, ahead of any later event or progress. The whole prefix has to be readable."""
    with_dates: bool = False
    """Whether to send the date of each event."""


@value
class GetProgress:
    """Ask for the `Progress` of the client's watch."""


UserQuery: TypeAlias = ListUsers | ListSecrets
StreamQuery: TypeAlias = (
    ListFiles
    | Dump
    | Log
    | ListVersions
    | ListAllVersions
    | FindInstant
    | ListRules
    | PreviewRule
    | PreviewUndo
    | ListChanges
    | UserQuery
)
SimpleQuery: TypeAlias = (
    Read
    | ReadRange
    | Stat
    | Info
    | FindFile
    | ListLocks
    | FindVersion
    | ReadMany
    | ReadEntry
    | ListUploads
    | ListParts
    | SignIn
    | GetKey
    | GetBucket
    | MayWrite
    | Share
    | ListQuotas
    | ListCopyRecords
    | FindWebhook
    | GetRights
    | CheckSecret
    | GetStatus
)
"""These have one answer."""
Query: TypeAlias = SimpleQuery | StreamQuery | Watch | GetProgress | Locate

"""The answers to :mod:`fileserver.model.queries`.

Deadlines and the times of events are on the cluster clock, which means nothing to clients. So an answer that has such
times also has the ``clock_us`` that they are relative to.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, TypeAlias

import attrs

from fileserver.model.access.users import User
from fileserver.model.content.blobs import Location
from fileserver.model.content.contents import Content
from fileserver.model.events import Amendment, Event
from fileserver.model.files import DATE_US_MAX, File, Name
from fileserver.model.keeping.kept import NO_FATE, Fate, Instant, Unknown, Version
from fileserver.model.locks.file_locks import Claim
from fileserver.model.multipart import MultipartUpload
from fileserver.model.quotas import Quota
from fileserver.model.s3.buckets import BucketSettings
from fileserver.model.values import value

if TYPE_CHECKING:  # Few programs need these, and loading them slows down every start.
    from fileserver.model.copies.copy_records import CopyRecord
    from fileserver.model.copies.progress import ProgressRecord
    from fileserver.model.keeping.rule_set import RuleSet
    from fileserver.model.keeping.undo import ListedChange, ListScope, Reversal, UndoScope


@value
class Done:
    """The request has succeeded."""


DONE: Final = Done()


@value
class Contents:
    """A file with its content."""

    file: File
    clock_us: int


@value
class Excerpt:
    """A part of a file's content."""

    file: File
    clock_us: int
    content: Content
    with_details: bool = False
    with_identity: bool = False
    with_flags: bool = False


@value
class Metadata:
    """A file whose content the client doesn't want."""

    file: File
    clock_us: int


@value
class Details:
    """A file with its date and attributes, whose content the client doesn't want."""

    name: Name
    file: File
    clock_us: int
    fate: Fate = NO_FATE

    def renamed_us_of(self, earlier: File) -> int:
        """Return `renamed_us` for a file that was read a moment ago. If it is outdated, no date is recent enough."""
        return self.file.renamed_us if earlier.version == self.file.version else DATE_US_MAX


@value
class FoundVersion:
    """A version or a tombstone, with the part of its content that was asked for."""

    version: Version
    clock_us: int
    content: Content = b""


@value
class Locks:
    """The claims of living leases on a file, in order of lease."""

    claims: Sequence[Claim]


@value
class Files:
    """A file for each name in the query, or None if it doesn't exist."""

    files: Sequence[File | None]
    clock_us: int


@value
class EventContent:
    """An event with its content."""

    event: Event


@value
class UploadList:
    """Multipart uploads by path and id, whose attributes and parts the client doesn't want."""

    uploads: Sequence[MultipartUpload]
    clock_us: int


@value
class PartList:
    """A multipart upload with some of its parts in order of number, whose content the client doesn't want."""

    upload: MultipartUpload
    clock_us: int


@value
class Users:
    """Users, sorted by name. Their keys and the hashes of their tokens must not reach clients."""

    users: Sequence[User]
    salts: Mapping[Name, bytes] = attrs.field(factory=dict)
    """The salts of their tokens. With the same salt, the store can tell whether a new token is the present one."""


@value
class Locations:
    """Where a range of a file is on the server's disk, in order. Small content is left out, and the end may be."""

    extents: Sequence[Location]


@value
class Key:
    """A user's secret key for S3, and the credential of its owner."""

    credential: int
    secret: bytes = attrs.field(repr=False)
    old_keys: tuple[Key, ...] = ()
    """The replaced ones that still work."""


@value
class Link:
    """A URL at which anybody can read a file for a while."""

    url: str = attrs.field(repr=False)


@value
class CopyRecords:
    """What a cluster has recorded as the target of copies."""

    records: Sequence[CopyRecord]


@value
class FoundWebhook:
    """What a cluster has recorded about a webhook."""

    record: ProgressRecord


@value
class Quotas:
    """Quotas, with how much of them is used."""

    quotas: Sequence[Quota]


@value
class Status:
    """The state of a server and its cluster, ready for JSON."""

    values: Mapping[str, object]


@value
class Watching:
    """A watch has begun."""

    after: int


@value
class WatchProgress:
    """A watch has delivered everything up to a version."""

    version: int


Answer: TypeAlias = (
    Done
    | Contents
    | Excerpt
    | Metadata
    | Details
    | FoundVersion
    | Locks
    | Files
    | EventContent
    | UploadList
    | PartList
    | Users
    | Locations
    | Key
    | Link
    | BucketSettings
    | Quotas
    | CopyRecords
    | FoundWebhook
    | Status
    | Watching
    | WatchProgress
)


@value
class FilePage:
    """The next files of a list, by path, or of a dump, by name."""

    files: Sequence[tuple[Name, File]]
    clock_us: int
    fates: Mapping[Name, Fate] = attrs.field(factory=dict)
    """Of the files that have any, in a list with details."""


@value
class DumpHead:
    """The start of a dump."""

    version: int
    files: int
    settings: bytes = b""
    """The users, quotas and rules, if the query asks for them (:mod:`fileserver.model.formats.settings`)."""
    dump_format: int = 0
    """One of the :mod:`~fileserver.model.formats.dump_formats`."""
    release: str = ""
    """The release that can read all named fields of the dump; empty in the formats without any."""


FINGERPRINT_BYTES: Final = 16


@value
class Fingerprints:
    """Identifies the content of each of the next files of a dump (``service.queries.fingerprints``)."""

    packed: bytes


@value
class LostFile:
    """A file of a dump whose content neither the disk nor another server has supplied."""

    name: Name


@value
class EventPage:
    """The next events of a log or watch, oldest first."""

    events: Sequence[Event]
    clock_us: int
    commits: Sequence[int] = ()
    """For a watch ``with_commits``: the last versions of the transactions that are complete with this page."""
    amendments: Sequence[Amendment] = ()
    dates_us: Sequence[int] = ()
    """For a watch ``with_dates``: the date of each event."""


@value
class VersionPage:
    """The next versions of a list. It may be empty, since a search takes time without finding anything."""

    versions: Sequence[Version]
    clock_us: int


@value
class RulePage:
    """The next rules of a list. The lifecycle rules of a bucket can continue on the next page."""

    rule_set: RuleSet


@value
class FoundInstant:
    """The last change of some files up to a version or a date, or else the instant from which on they are known."""

    instant: Instant
    unknown: Unknown | None = None


@value
class Removals:
    """The kept versions that a change of a rule would remove at once."""

    versions: int
    size_bytes: int


@value
class UndoPage:
    """The next files that an undo affects. It may be empty, since a search takes time without finding anything."""

    reversals: Sequence[Reversal]
    scope: UndoScope | None = None
    """Only on the last page."""


@value
class ChangePage:
    """The next changes of a list. It may be empty, since a search takes time without finding anything."""

    changes: Sequence[ListedChange]
    scope: ListScope | None = None
    """Only on the last page."""


StreamItem: TypeAlias = (
    FilePage
    | DumpHead
    | Fingerprints
    | LostFile
    | EventPage
    | VersionPage
    | RulePage
    | FoundInstant
    | Removals
    | UndoPage
    | ChangePage
    | Users
    | Status
)
"""The answer to a stream is a sequence of these."""

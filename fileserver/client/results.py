"""Files and their changes, as the clients return them.

``a%20b`` is the name of one file and the path of another. In the clients, text is always a path, and bytes are a name.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime
from functools import lru_cache
from itertools import repeat, starmap
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeVar

import attrs

from fileserver.model import files
from fileserver.model.content.contents import bytes_of
from fileserver.model.events import Event, EventKind
from fileserver.model.files import MICROSECONDS, date_of
from fileserver.model.keeping.kept import NO_FATE, Fate, KeepRule, Unknown, Version, VersionKind
from fileserver.model.names import path_of
from fileserver.model.values import frozen, mutable

T = TypeVar("T")
_WHAT = {kind: kind.name.lower() for kind in EventKind}
_PERCENT: Final = ord("%")
_shared_date: Final = lru_cache(maxsize=256)(date_of)  # The files of one transaction share their date.


class EscapedBytes(bytes):
    """A name with escapes. `put` and `get` take any other bytes as a path, as they do for local files."""

    __slots__ = ()


def returned_name(name: bytes) -> bytes:
    """Return a name for a result."""
    if _PERCENT in name and path_of(name) != name:
        return EscapedBytes(name)
    return name


class _Named:
    """A result with the name of a file."""

    __slots__ = ()
    name: bytes

    @property
    def path(self) -> str:
        """The name without its escapes: ``a b`` for ``a%20b``. Like the name, it can be passed to any method."""
        return path_of(self.name).decode()

    @property
    def text_name(self) -> str:
        """The same as `path`."""
        return self.path


@frozen
class File:
    """A file, or what is known about it."""

    version: int
    size_bytes: int
    expires_in_seconds: int
    """Rounded up; 0 if the file never expires."""
    content: bytes = b""
    """Raises ValueError in the results of `stat` and `read_into`, unless the file is empty."""

    @property
    def text(self) -> str:
        """The content, decoded as UTF-8. Raises UnicodeDecodeError."""
        return self.content.decode()


@frozen
class ListedFile(_Named):
    """An entry in the result of `list`."""

    name: bytes
    version: int
    size_bytes: int
    expires_in_seconds: int


@frozen
class NamedFile(ListedFile):
    """An entry in the result of `read_all`."""

    content: bytes

    @property
    def text(self) -> str:
        """The content, decoded as UTF-8. Raises UnicodeDecodeError."""
        return self.content.decode()


@frozen
class FileInfo(_Named, Fate):
    """The result of `info`, or an entry in that of `dir`. It also has the fields of `Fate`."""

    name: bytes
    version: int
    """0 for a folder."""
    size_bytes: int
    expires_in_seconds: int
    modified: datetime | None
    """When the content was last changed, in UTC. None for a folder."""
    attributes: Mapping[str, str] = attrs.field(hash=False)
    identity: int = attrs.field(default=0, eq=False, kw_only=True)
    """The version that made the file, which renames and edits keep. 0 for a folder, or if it isn't known."""

    @property
    def is_folder(self) -> bool:
        """Whether it stands for all files whose names start with `name`."""
        return not self.version


@frozen
class Change(_Named):
    """A change that was watched."""

    version: int
    what: str
    """``write``, ``append``, ``delete`` or ``expire``; or ``reset``, see `Client.watch`."""
    name: bytes
    content: bytes = b""
    """What was written, or what was appended. Raises ValueError if the watch has left that out."""
    expires_in_seconds: int = 0
    """Rounded up; 0 if the file never expires."""
    client: str = ""
    """The name of the client that made the change; empty if that isn't known."""
    ends_transaction: bool = attrs.field(default=True, eq=False)
    """False if the watch has more changes that were made at the same instant, or more files after a ``reset``."""
    size_bytes: int = attrs.field(default=0, eq=False, repr=False)
    """The size of the content, even if the watch has left that out."""


class _WithoutContent:
    """Acts like the plain result, but refuses to pass off missing content as empty."""

    __slots__ = ()
    _plain_type: ClassVar[type[File] | type[Change]]
    _advice: ClassVar[str]

    if not TYPE_CHECKING:  # Type checkers don't let a property replace a field.

        @property
        def content(self) -> bytes:
            """No bytes, if that is the truth."""
            if self.size_bytes:
                raise ValueError(self._advice)
            return b""

        @content.setter
        def content(self, _: bytes) -> None:
            """Let the inherited constructor assign its default."""

    def __eq__(self, other: object) -> bool:
        return self._plain() == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(self._plain())

    def __repr__(self) -> str:
        return repr(self._plain())

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), self._values()

    def _plain(self) -> File | Change:
        return self._plain_type(*self._values())

    def _values(self) -> tuple[Any, ...]:
        names = (field.name for field in attrs.fields(self._plain_type))
        return tuple(b"" if name == "content" else getattr(self, name) for name in names)


class FileWithoutContent(_WithoutContent, File):
    """The result of `stat` or `read_into`."""

    __slots__ = ()
    _plain_type = File
    _advice = "stat() and read_into() return no content, although this file has some: use read()"


class _ChangeWithoutContent(_WithoutContent, Change):
    __slots__ = ()
    _plain_type = Change
    _advice = "this watch returns no content, although the change has some: use read(), or pass with_content=True"


@frozen
class LoggedChange(_Named):
    """An entry in the result of `Client.log`."""

    version: int
    what: str
    """``write``, ``append``, ``delete`` or ``expire``."""
    name: bytes
    size_bytes: int
    """How much was written or appended."""
    age_seconds: int
    client: str
    """The name of the client that made the change; empty if that isn't known."""


@frozen
class FileVersion(FileInfo):
    """An entry in the result of `Client.versions`. For a deletion, `modified` is the date of that."""

    client: str
    """The name of the client that made the change; empty if that isn't known."""
    is_deletion: bool
    is_latest: bool
    is_kept: bool
    """False for the current version, and for those that only the history has."""
    replaced: datetime | None
    """When a kept version was replaced or deleted."""


@frozen
class Rule:
    """An entry in the result of `Client.rules`. None stands for no limit."""

    prefix: bytes
    state: str
    """``keeping``; ``suspended`` through `Client.leave_out` or S3; or ``ended``, while the rule still has versions."""
    days: float | None
    versions: int | None
    kept_versions: int
    """With `kept_bytes`, all that is kept under the prefix; 0 unless the user may read all of it."""
    kept_bytes: int
    locked: bool = False
    """Whether every version is protected for `days` after it was replaced."""
    object_lock: bool = False
    """Whether the prefix is a bucket with S3 Object Lock."""
    unlocked: tuple[bytes, ...] = ()
    """The longer prefixes that the operator has exempted from a locked rule."""


@frozen
class Instant:
    """The state of some files after a version."""

    version: int
    date: datetime | None
    """When the last of these files had been changed, or their rule made, in UTC."""
    unknown: Unknown = attrs.field(factory=Unknown, repr=False)
    """The ``names`` and ``prefixes`` of the files that ``skip_unknown`` leaves out."""

    def __str__(self) -> str:
        return f"version {self.version}" + (f" ({local_date(self.date)})" if self.date else "")


@frozen
class Leader:
    """The candidate that leads in an election."""

    value: bytes
    version: int
    """A fencing token: higher than that of every earlier leader."""


@mutable
class Summary:
    """What `Client.put` or `Client.get` has done, or would do in a dry run. A directory's path ends in ``/``."""

    transferred: list[str] = attrs.Factory(list)
    """The paths that were created or changed in the target."""
    deleted: list[str] = attrs.Factory(list)
    size_bytes: int = 0
    """The total size of what was transferred."""
    unchanged: int = 0
    failed: dict[str, str] = attrs.Factory(dict)
    """The reason for each path of the source that has failed. Only an `IncompleteError` has any."""
    warnings: list[str] = attrs.Factory(list)


def _unfinished(result_type: type) -> Callable[[], Any]:
    """Return a subclass whose fields can be assigned. Finish an instance by setting its ``__class__``.

    Listings create a result for each file, and assigning a field is ten times as fast as what a frozen class has to do.
    """
    members = {name: getattr(object, name) for name in ("__init__", "__setattr__", "__delattr__")}
    return type(f"Unfinished{result_type.__name__}", (result_type,), {"__slots__": (), **members})


_UnfinishedListedFile: Final = _unfinished(ListedFile)
_UnfinishedNamedFile: Final = _unfinished(NamedFile)
_UnfinishedFileInfo: Final = _unfinished(FileInfo)
_UnfinishedChange: Final = _unfinished(Change)


def listed(name: bytes, file: files.StoredFile) -> ListedFile:
    """Return the result for a file in a plain listing."""
    version, deadline_us, size, _, _, _, _ = file
    result = _UnfinishedListedFile()
    result.name = returned_name(name) if _PERCENT in name else name
    result.version = version
    result.size_bytes = size
    result.expires_in_seconds = deadline_us // MICROSECONDS
    result.__class__ = ListedFile
    return result  # type: ignore[no-any-return]


def with_content(name: bytes, file: files.File, content: bytes) -> NamedFile:
    """Return the result for a file in a dump."""
    version, deadline_us, size, _, _, _, _ = file
    result = _UnfinishedNamedFile()
    result.name = returned_name(name) if _PERCENT in name else name
    result.version = version
    result.size_bytes = size
    result.expires_in_seconds = deadline_us // MICROSECONDS
    result.content = content
    result.__class__ = NamedFile
    return result  # type: ignore[no-any-return]


def described(name: bytes, file: files.StoredFile, fate: Fate = NO_FATE) -> FileInfo:
    """Return the result for a file or folder in a reply with details. Listings run this for each file."""
    version, deadline_us, size, _, attributes, modified_us, origin = file
    info = _UnfinishedFileInfo()
    info.name = returned_name(name) if _PERCENT in name else name
    info.version = version
    info.size_bytes = size
    info.expires_in_seconds = deadline_us // MICROSECONDS
    info.modified = _shared_date(modified_us)
    info.attributes = dict(attributes) if attributes else {}
    info.identity = files.as_file(file).identity if origin else version
    info.protected_until = fate.protected_until  # A loop over `FATE_FIELDS` would take as long as all the rest.
    info.protected_while_current = fate.protected_while_current
    info.legal_hold = fate.legal_hold
    info.lifecycle_deletes_at = fate.lifecycle_deletes_at
    info.__class__ = FileInfo
    return info  # type: ignore[no-any-return]


def described_files(named: Iterable[tuple[bytes, files.StoredFile]], fates: Mapping[bytes, Fate]) -> Iterator[FileInfo]:
    """Return the results for the files and folders of a listing with details."""
    if not fates:
        return starmap(described, named)
    return (described(name, file, fates.get(name, NO_FATE)) for name, file in named)


def drained(items: list[T]) -> Iterator[T]:
    """Empty a list while iterating over it.

    If each item is freed once it has become a result, the number of objects doesn't grow, and the garbage collector
    stays idle. Otherwise it takes as long as creating the results.
    """
    items.reverse()
    return map(list.pop, repeat(items, len(items)))


def loaded(name: bytes, file: files.File) -> Change:
    """Return the change that stands for a file after a ``reset``, unless that is the last one."""
    version, deadline_us, size, content, _, _, _ = file
    change = _UnfinishedChange()
    change.version = version
    change.what = "write"
    change.name = returned_name(name) if _PERCENT in name else name
    change.content = content if type(content) is bytes else bytes_of(content)
    change.expires_in_seconds = deadline_us // MICROSECONDS
    change.client = ""
    change.ends_transaction = False
    change.size_bytes = size
    change.__class__ = Change
    return change  # type: ignore[no-any-return]


def watched(event: Event, *, ends_transaction: bool) -> Change:
    """Return the change for an event in the reply to a watch."""
    version, kind, name, size_bytes, deadline_us, _, client, content = event
    seconds = deadline_us // MICROSECONDS
    data = bytes_of(content or b"")
    result_type = _ChangeWithoutContent if size_bytes and not data else Change
    return result_type(
        version, _WHAT[kind], returned_name(name), data, seconds, client.decode(), ends_transaction, size_bytes
    )


def logged(event: Event) -> LoggedChange:
    """Return the change for an event in the reply to a `log`."""
    version, kind, name, size_bytes, _, clock_us, client, _ = event
    return LoggedChange(
        version, _WHAT[kind], returned_name(name), size_bytes, -clock_us // MICROSECONDS, client.decode()
    )


def versioned(version: Version) -> FileVersion:
    """Return the result for a version in a reply."""
    fields = attrs.asdict(described(version.name, version.file, version.fate), recurse=False)
    if version.kind not in (VersionKind.CURRENT, VersionKind.KEPT):
        fields["identity"] = 0  # A deletion has none, and the history doesn't have it.
    return FileVersion(
        **fields,
        client=version.client.decode(),
        is_deletion=version.is_deletion,
        is_latest=version.is_latest,
        is_kept=version.kind in (VersionKind.KEPT, VersionKind.TOMBSTONE),
        replaced=date_of(version.replaced_us),
    )


def ruled(rule: KeepRule) -> Rule:
    """Return the result for a rule in a reply."""
    days = rule.days
    state = rule.state.name.lower()
    return Rule(
        rule.prefix,
        state,
        days,
        rule.versions or None,
        rule.kept_versions,
        rule.kept_bytes,
        locked=rule.protection.is_locked,
        object_lock=rule.protection.has_object_lock,
        unlocked=rule.protection.unlocked,
    )


def local_date(date: datetime) -> str:
    """Return a date in the local time zone. A date without its fraction would select the version before it."""
    return date.astimezone().isoformat(" ", "microseconds")

"""The exceptions that callers of :mod:`fileserver.client` can catch.

They can be pickled, so a worker process can pass them on: ``args`` are the arguments of the constructor.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import TypeVar

from fileserver.client.results import Instant, Summary
from fileserver.config import Address
from fileserver.model.errors import Error, Explained, Reason
from fileserver.model.keeping.kept import Unknown
from fileserver.model.names import path_of, text_of

ErrorT = TypeVar("ErrorT", bound="ClientError")


class ClientError(Exception):
    """The request failed; the subclasses say why. The text is for people, and may change."""

    error: Error | None = None
    """The server's reply, as a type of :mod:`fileserver.model.errors`; None if no server has refused the request."""
    escaped_name = ""
    """`name` as the line protocol spells it, for messages."""
    _reason: Reason | None = None

    @property
    def name(self) -> str:
        """The path of the file that the request is about, or at which a transaction was refused; otherwise empty."""
        return text_of(path_of(self.escaped_name.encode(errors="replace")))

    @property
    def reason(self) -> Reason | None:
        """Tells the cases of `error` apart, such as ``Reason.OVER_QUOTA``; None if the type says everything."""
        return self.error.reason if isinstance(self.error, Explained) else self._reason

    @property
    def code(self) -> str | None:
        """The stable code of the `reason`, such as ``"over_quota"``; None if the type says everything."""
        return self.reason and self.reason.code


def with_reason(exception: ErrorT, reason: Reason | None) -> ErrorT:
    """Give an exception a reason, although no server has refused the request."""
    exception._reason = reason  # noqa: SLF001 - a method would become part of every public exception
    return exception


class NoSuchFileError(ClientError):
    """There is no such file."""

    def __init__(self, message: str = "there is no such file", name: str = "") -> None:
        super().__init__(message)
        self.escaped_name = name


class VersionError(ClientError):
    """The file has another version."""

    def __init__(self, version: int, name: str = "") -> None:
        super().__init__(version, name)
        self.version = version
        """The file's current version."""
        self.escaped_name = name

    def __str__(self) -> str:
        return f"the version of {self.args[1] or 'the file'} is {self.version}"


class ChangedAgainError(VersionError):
    """An undo would overwrite changes that it wasn't asked to take back, or destroy a file that was moved."""

    def __init__(self, reasons: Mapping[bytes, str], undone: int = 0) -> None:
        first = min(reasons)
        super().__init__(0, first.decode("utf-8", "replace"))
        self.args = reasons, undone
        self.reasons = {text_of(path_of(name)): why for name, why in reasons.items()}
        """Why each file is in the way, by path."""
        self.paths = sorted(self.reasons)
        self.undone = undone
        """How many other files were changed. It is 0, unless a large undo has met a change after its first batch."""

    def __str__(self) -> str:
        path, *others = self.paths
        more = f" (and {len(others):,} more: see reasons)" if others else ""
        outcome = f"only the other {self.undone:,} files are done" if self.undone else "nothing was changed"
        return f"{outcome}: {path} is in the way, since {self.reasons[path]}{more}; skip_changed accepts that"


class BadRequestError(ClientError):
    """The request is malformed or exceeds a limit. Nothing was changed."""


class DeniedError(BadRequestError):
    """The user has no permission for this, or the token is wrong. Nothing was changed."""


def lacks_permission(error: DeniedError) -> bool:
    """Return whether a permission would help. It wouldn't with a wrong token, or if a cluster has no users."""
    return error.reason in (Reason.NO_PERMISSION, Reason.SIGN_IN_FIRST)


class UnsupportedError(BadRequestError):
    """The server runs a release that doesn't have this request. Nothing was changed."""


class DataLossError(BadRequestError):
    """The call would lose something for good, and doesn't have ``allow_loss=True``. Nothing was changed."""

    def __init__(self, loss: str, paths: Sequence[str] = ()) -> None:
        super().__init__(loss, paths)
        self.loss = loss
        """Says what would be lost."""
        self.paths = [*paths]
        """The files that would be affected."""

    def __str__(self) -> str:
        return f"nothing was changed: {self.loss}; pass allow_loss=True to accept the loss"


class SplitDatabaseError(BadRequestError):
    """The call would separate a SQLite database from its journal. Nothing was changed."""


class NotAppliedError(ClientError):
    """No server executed the request in time. Nothing was changed."""


class UnreachableError(NotAppliedError):
    """No server accepted a connection. Nothing was changed."""

    def __init__(self, servers: Sequence[Address], why: str) -> None:
        super().__init__(servers, why)
        self.servers = servers
        self.why = why
        """The operating system's reason."""

    def __str__(self) -> str:
        return f"no server answers at {_abbreviated(self.servers)} ({self.why})"


class OutcomeUnknownError(ClientError):
    """A change was sent, and the time ran out before any server replied. It isn't known whether it was made."""


class ProtocolError(ClientError):
    """The reply doesn't follow the line protocol. It isn't known whether a change was made."""


class GoneError(ClientError):
    """The cluster no longer remembers a change of the past."""

    def __init__(self, version: int) -> None:
        super().__init__(version)
        self.version = version
        """The oldest version that it remembers."""
        self.why = ""
        """What a request for one version of a file didn't find."""

    def __str__(self) -> str:
        beginning = f"the history begins with version {self.version}"
        return f"{self.why}; {beginning}" if self.why else beginning


class UnknownPastError(GoneError):
    """The files aren't completely known at that instant. They are from `version` on."""

    def __init__(self, message: str, version: int, known_since: Instant | None) -> None:
        super().__init__(version)
        self.args = message, version, known_since
        self.known_since = known_since
        """None if no rule keeps the versions of these files."""
        self.unknown = Unknown()
        """For a folder, the ``names`` and ``prefixes`` of the files that aren't known."""

    def __str__(self) -> str:
        return str(self.args[0])


class IncompleteError(ClientError):
    """Some files of a `put` or `get` have failed. The others are done."""

    def __init__(self, summary: Summary) -> None:
        super().__init__(summary)
        self.summary = summary

    def __str__(self) -> str:
        (path, why), *others = self.summary.failed.items()
        return f"{path}: {why}" + (f" (and {len(others):,} more: see summary.failed)" if others else "")


class LockHeldError(ClientError):
    """Another client has held the lock for as long as the caller wanted to wait, or a file to change is locked."""


class LockAsDataError(LockHeldError, BadRequestError):
    """The call would store data in the file of a held lock, so waiting for the lock wouldn't help."""


class LockLostError(ClientError):
    """The lock could not be renewed in time, or was deleted. Another client may hold it now."""


def _abbreviated(servers: Sequence[Address]) -> str:
    """List addresses, leaving out a host that is the same as in the previous one."""
    others = (str(each.port if each.host == previous.host else each) for previous, each in pairwise(servers))
    return ", ".join((str(servers[0]), *others))


def describe_missing_version(name: str, version: int) -> str:
    """Say that a file lacks a version. Versions count the changes of all files, so the number may be another's."""
    why = "that number is a deletion, a change of another file, or a version that isn't kept"
    return f"{name} has no version {version}: {why}"

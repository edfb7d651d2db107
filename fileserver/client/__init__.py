"""Clients for Python programs: `Client` blocks, and `AsyncClient` is for Trio and asyncio.

Both get their methods from :mod:`~fileserver.client.operations`, which sends the model's requests through a
:mod:`~fileserver.client.session`. Below that, ``core`` has the logic and one of the ``drivers`` does the I/O; no code
outside this package imports either.
"""

from typing import TYPE_CHECKING

from fileserver.client.arguments import name_of
from fileserver.client.client import Client
from fileserver.client.errors import (
    BadRequestError,
    ChangedAgainError,
    ClientError,
    DataLossError,
    DeniedError,
    GoneError,
    IncompleteError,
    LockHeldError,
    LockLostError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    ProtocolError,
    SplitDatabaseError,
    UnknownPastError,
    UnreachableError,
    UnsupportedError,
    VersionError,
)
from fileserver.client.options import DEFAULT_TIMEOUT_SECONDS
from fileserver.client.results import (
    Change,
    File,
    FileInfo,
    FileVersion,
    Instant,
    Leader,
    ListedFile,
    LoggedChange,
    NamedFile,
    Rule,
    Summary,
)
from fileserver.client.transactions import AsyncTransaction, Transaction
from fileserver.config import Address
from fileserver.lazy import lazy_names
from raftnode.network.tls.files import TlsFiles

if TYPE_CHECKING:
    from fileserver.client.async_client import AsyncClient
    from fileserver.client.dump import AsyncDump, Dump
    from fileserver.client.locks.announcement import Announcement, AsyncAnnouncement
    from fileserver.client.locks.async_lock import AsyncHeldLock, AsyncLeaderWatch, AsyncLock
    from fileserver.client.locks.lock import HeldLock, LeaderWatch, Lock
    from fileserver.client.watches.mirror import AsyncMirror, Mirror
    from fileserver.client.watches.snapshot import Snapshot
    from fileserver.client.watches.watch import AsyncWatch, Watch
else:  # Loading these takes time, and a short program needs none of them.
    __getattr__, __dir__ = lazy_names(
        __name__,
        "dump",
        "watches.snapshot",
        "watches.watch",
        "watches.mirror",
        "locks.lock",
        "locks.announcement",
        "locks.async_lock",
        "async_client",
    )

__all__ = [
    "DEFAULT_TIMEOUT_SECONDS",
    "Address",
    "Announcement",
    "AsyncAnnouncement",
    "AsyncClient",
    "AsyncDump",
    "AsyncHeldLock",
    "AsyncLeaderWatch",
    "AsyncLock",
    "AsyncMirror",
    "AsyncTransaction",
    "AsyncWatch",
    "BadRequestError",
    "Change",
    "ChangedAgainError",
    "Client",
    "ClientError",
    "DataLossError",
    "DeniedError",
    "Dump",
    "File",
    "FileInfo",
    "FileVersion",
    "GoneError",
    "HeldLock",
    "IncompleteError",
    "Instant",
    "Leader",
    "LeaderWatch",
    "ListedFile",
    "Lock",
    "LockHeldError",
    "LockLostError",
    "LoggedChange",
    "Mirror",
    "NamedFile",
    "NoSuchFileError",
    "NotAppliedError",
    "OutcomeUnknownError",
    "ProtocolError",
    "Rule",
    "Snapshot",
    "SplitDatabaseError",
    "Summary",
    "TlsFiles",
    "Transaction",
    "UnknownPastError",
    "UnreachableError",
    "UnsupportedError",
    "VersionError",
    "Watch",
    "name_of",
]

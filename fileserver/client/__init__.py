"""A blocking client for Python programs: ``from fileserver.client import Client``.

:mod:`~fileserver.client.client` has the methods, and :mod:`fileserver.client.transport` sends their requests.
``watch`` has a connection of its own, on which changes arrive, and ``lock`` waits with it. ``bulk`` is a client for
whole clusters.
"""

from fileserver.client.changes import Change, LoggedChange
from fileserver.client.client import DEFAULT_TIMEOUT_SECONDS, Client, File, ListedFile
from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    DeniedError,
    GoneError,
    LockHeldError,
    LockLostError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    ProtocolError,
    UnreachableError,
    VersionError,
)
from fileserver.client.lock import HeldLock, Lock
from fileserver.client.transactions import Transaction
from fileserver.client.watch import Watch
from fileserver.config import Address
from raftnode.network.tls.files import TlsFiles

__all__ = [
    "DEFAULT_TIMEOUT_SECONDS",
    "Address",
    "BadRequestError",
    "Change",
    "Client",
    "ClientError",
    "DeniedError",
    "File",
    "GoneError",
    "HeldLock",
    "ListedFile",
    "Lock",
    "LockHeldError",
    "LockLostError",
    "LoggedChange",
    "NoSuchFileError",
    "NotAppliedError",
    "OutcomeUnknownError",
    "ProtocolError",
    "TlsFiles",
    "Transaction",
    "UnreachableError",
    "VersionError",
    "Watch",
]

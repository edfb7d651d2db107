"""Bugs that need two features on the same files. All of them patch the product."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from unittest.mock import patch

from fileserver.model.commands import CheckPrefix
from fileserver.mount import contents
from fileserver.store.commands import reverts
from fileserver.store.commands.released import reverts as released_reverts
from fileserver.store.queries import due
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_SHARED = "servers=1 faults=none clients=1 watchers=0 users=0 past=0 history-bytes=1000000 keepers=4 shared=0.03"
_LOCKERS = f"{_SHARED} lockers=2 released-only=yes"
"""From cluster version 11, the store would refuse what these bugs attempt."""


class RevertDeletesHeldLock(BuggyServer):
    """After the revert of a folder, two clients hold a lock in it."""

    conditions = _LOCKERS

    @contextmanager
    def patched(self) -> Iterator[None]:
        """Take every lock for data."""
        with (
            patch.object(reverts, "is_lock", lambda *_: False),
            patch.object(released_reverts, "has_mark_and_deadline", lambda _file: False),
        ):
            yield


class LifecycleDeletesHeldLock(BuggyServer):
    """A leader that has led for longer than a bucket keeps its objects gets a rival."""

    conditions = _LOCKERS

    def patched(self) -> AbstractContextManager[object]:
        """Take a lock for data."""
        return patch.object(due, "_is_spared_as_lock", lambda *_: False)


class RevertIgnoresLocksOfMounts(BuggyServer):
    """The revert of a folder damages a database that is open in a mount."""

    conditions = f"{_SHARED} mounts=2 mount-weights=0,0,0,0,1,0"

    @contextmanager
    def patched(self) -> Iterator[None]:
        """Don't look for claims."""
        with (
            patch.object(reverts, "refuse_if_mount_locks", lambda *_: None),
            patch.object(released_reverts, "refuse_if_mount_locks", lambda *_: None),
        ):
            yield


class WriteGoesIntoRevertedFile(BuggyServer):
    """A program that had a file open before it was reverted damages what the revert has brought back."""

    conditions = f"{_SHARED} mounts=1 mount-weights=0,0,0,0,1,0"

    def patched(self) -> AbstractContextManager[object]:
        """Check only that some file has the name. With one mount, only other clients can show this."""
        return patch.object(contents, "CheckIdentity", lambda name, _identity: CheckPrefix(name, True))

"""Bugs in the mount. All of them patch the product, and only the model of a file system can notice them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

from fileserver.model.commands import CheckPrefix
from fileserver.mount import contents, lease
from fileserver.mount.answers import Answers
from fileserver.mount.coherence import Coherence
from fileserver.mount.edits import Edits
from fileserver.mount.lease import LeaseHolder
from fileserver.mount.tree import Tree
from lab.simulation.checks.names import APART
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_MOUNTS = "servers=1 faults=none clients=1 watchers=0 users=0 past=0 mounts=3"
_LOCKS = f"{_MOUNTS} mount-weights=0,0,0,0,1,0"


class DirectoryIsNotChecked(BuggyServer):
    """A file is created in a directory that another machine has just removed or renamed."""

    conditions = f"{_MOUNTS} mount-weights=0,1,0,0,0,0"

    def patched(self) -> AbstractContextManager[object]:
        """Leave the directories out of each transaction."""
        return patch.object(Tree, "_checks", lambda _tree, _directory: [])


class AppendFollowsTheName(BuggyServer):
    """After another machine has rotated a log, a line goes into the wrong file."""

    conditions = f"{_MOUNTS} mount-weights=0,0,0,1,0,0"

    def patched(self) -> AbstractContextManager[object]:
        """Check only that some file has the name."""
        return patch.object(contents, "CheckIdentity", lambda name, _identity: CheckPrefix(name, True))


class SaveFillsTheGaps(BuggyServer):
    """Writes of two machines to different bytes undo each other."""

    conditions = _LOCKS

    def patched(self) -> AbstractContextManager[object]:
        """Save one range from the first written byte to the last."""
        ranges = Edits.ranges

        def merged(edits: Edits) -> Iterator[tuple[int, int]]:
            if written := [*ranges(edits)]:
                yield written[0][0], written[-1][1]

        return patch.object(Edits, "ranges", merged)


class LockKeepsTheCaches(BuggyServer):
    """The next holder of a lock misses what the last one wrote."""

    conditions = _LOCKS

    def patched(self) -> AbstractContextManager[object]:
        """Don't wait for the watch and the kernel."""

        async def at_once(*_: Any) -> None:
            pass

        return patch.object(Coherence, "catch_up", at_once)


class MissingNameStaysMissing(BuggyServer):
    """A mount with ``--cached`` doesn't see a new file if it has looked for that file before."""

    known_from = "mountpoint-s3#831"
    conditions = f"{_MOUNTS} cached-mounts=3 mount-weights=1,0,1,0,0,0"

    def patched(self) -> AbstractContextManager[object]:
        """Forget answers only when files are removed, or changed by this mount."""
        forget = Answers.forget

        def only_removals(answers: Answers, name: bytes, *, exists: bool = False) -> None:
            if not exists:
                forget(answers, name)

        return patch.object(Answers, "forget", only_removals)


class ChangesAreNotFenced(BuggyServer):
    """A machine that was paused writes under a lock that another one has got meanwhile."""

    conditions = _LOCKS
    seconds = 40

    def patched(self) -> AbstractContextManager[object]:
        """Rely on the mount to notice that its lease has ended."""
        return patch.object(lease, "CheckLease", lambda _lease: CheckPrefix(APART.mounted, True))


class RegainsLockThatWasTaken(BuggyServer):
    """After a pause, a mount carries on although another one has had its lock meanwhile."""

    conditions = _LOCKS
    seconds = 40

    def patched(self) -> AbstractContextManager[object]:
        """Believe that a resumed lease has all its claims."""

        async def unchanged(resumed: LeaseHolder, _word: bytes) -> object:
            return {**resumed.claims}

        return patch.object(LeaseHolder, "_fetch_claims", unchanged)

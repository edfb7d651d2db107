"""A file as a sequential object: how each request changes it, and which replies it allows.

This is the "sequential specification" of Herlihy & Wing 1990. A :class:`FileState` is the file between two operations.
:meth:`Model.answer` returns the state after an operation with a known outcome, if that outcome is possible.
:meth:`Model.change` returns the state after an operation with an unknown outcome, if it takes effect.

Versions count the changes of the whole cluster, so within one file they only have to increase. A deletion or an expiry
has a version that no reply shows. The model assumes the lowest possible one, which allows everything that any other
allows.

An operation takes effect within its *window*: after it and all operations before it in the order were called, and
before it and all operations after it returned. The cluster's clock may differ from the observer's. If an expiry ``e``
is set in the window ``[a, b]``, the file still exists before ``a + e - early_slack_us``, and is gone after
``b + e + late_slack_us``. Between the two, either is possible. An expiry is a change of its own. It happens when an
operation first finds the file gone (:meth:`Model.views`), and only a write can undo it. So no expired file comes back.

Invariants:

* Along an order, versions never decrease.
* An existing file has the last version.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import attrs

from lab.linearizability.history import (
    ABSENT,
    Action,
    Append,
    Cas,
    ConditionFailed,
    Delete,
    Deleted,
    DeleteObject,
    Done,
    Found,
    GetObject,
    Got,
    NotFound,
    Outcome,
    PutObject,
    Read,
    S3Action,
    Stat,
    Touch,
    VersionMismatch,
    Write,
    Written,
    digest_of,
    digest_with,
)

NEVER_US: Final = 1 << 62
"""A time after all others."""
_SECOND_US: Final = 1_000_000


class FileState(NamedTuple):
    """A file between two operations."""

    version: int
    """0 if there is no such file."""
    last_version: int
    """The lowest possible value of the cluster's counter. The next change has a higher version."""
    size_bytes: int
    digest: str
    gone_from_us: int
    """The earliest time at which the file may expire; `NEVER_US` if it doesn't."""
    alive_until_us: int
    """The latest time at which the file may expire."""


NO_FILE: Final = FileState(0, 0, 0, ABSENT, NEVER_US, NEVER_US)
"""The state before the first change."""
_EMPTY: Final = NO_FILE._replace(digest=digest_of(b""))


@attrs.frozen(slots=True)
class Model:
    """The rules for a file, and the limits for the difference between the clocks."""

    early_slack_us: int
    """How much earlier than by the observer's clock a file may expire."""
    late_slack_us: int
    """How much later it may expire."""

    def views(self, state: FileState, earliest_us: int, latest_us: int) -> Sequence[FileState]:
        """Return the states that an operation with this window may find: the file as it is, expired, or both."""
        if state.gone_from_us == NEVER_US:
            return (state,)
        expired = NO_FILE._replace(last_version=state.last_version + 1)
        if earliest_us > state.alive_until_us:
            return (expired,)
        return (state, expired) if latest_us >= state.gone_from_us else (state,)

    def answer(
        self, state: FileState, action: Action, outcome: Outcome, earliest_us: int, latest_us: int
    ) -> FileState | None:
        """Return the state after an operation with this outcome; None if the outcome isn't possible in this state.

        A put through S3 that succeeds is left to :meth:`change`, because its reply doesn't show its version.
        """
        match outcome:
            case Done():
                if isinstance(action, DeleteObject) and state.version:
                    return self.change(state, action, 0, earliest_us, latest_us)
                fits = action == DeleteObject(None)
            case Got(digest):
                fits = isinstance(action, GetObject) and _holds(action, state) and digest == state.digest
            case ConditionFailed():
                fits = isinstance(action, S3Action) and state.version > 0 and not _holds(action, state)
            case Written(version):
                fits = isinstance(action, Write | Cas | Append) or (
                    isinstance(action, Touch) and state.version == version
                )
                return self.change(state, action, version, earliest_us, latest_us) if fits else None
            case Deleted():
                fits = isinstance(action, Delete)
                return self.change(state, action, 0, earliest_us, latest_us) if fits else None
            case Found(version, size_bytes, digest, seconds_left):
                fits = (
                    isinstance(action, Read | Stat)
                    and 0 < version == state.version
                    and size_bytes == state.size_bytes
                    and digest in (None, state.digest)
                    and _may_be_left(state, seconds_left, earliest_us, latest_us)
                )
            case VersionMismatch(version):
                fits = (
                    isinstance(action, Cas | Delete)
                    and action.expected not in (None, version)
                    and 0 < version == state.version
                )
            case _:
                assert isinstance(outcome, NotFound), "refusals are left out before the search"
                fits = state.version == 0 and _needs_a_file(action)
        return state if fits else None

    def change(
        self, state: FileState, action: Action, version: int, earliest_us: int, latest_us: int
    ) -> FileState | None:
        """Return the state after an action takes effect, with this version if its reply would show one.

        Return None if the action has no effect in this state, or can't get this version.
        """
        if isinstance(action, S3Action):
            if not _holds(action, state):
                return None
            action = Write(action.contents) if isinstance(action, PutObject) else Delete()
        match action:
            case Delete(expected):
                if not state.version or expected not in (None, state.version):
                    return None
                return NO_FILE._replace(last_version=state.last_version + 1)
            case Touch(expires_us):
                return self._expiring(state, expires_us, earliest_us, latest_us) if state.version else None
        assert isinstance(action, Write | Cas | Append), "reads and stats change nothing"
        if version <= state.last_version or (isinstance(action, Cas) and action.expected != state.version):
            return None
        old = state if isinstance(action, Append) and state.version else _EMPTY
        changed = FileState(
            version,
            version,
            old.size_bytes + len(action.contents),
            digest_with(old.digest, action.contents),
            old.gone_from_us,
            old.alive_until_us,
        )
        if isinstance(action, Append) and action.keep_expiry:
            return changed
        return self._expiring(changed, action.expires_us, earliest_us, latest_us)

    def _expiring(self, state: FileState, expires_us: int | None, earliest_us: int, latest_us: int) -> FileState:
        """Return the state after an expiry is set in this window."""
        if expires_us is None:
            return state._replace(gone_from_us=NEVER_US, alive_until_us=NEVER_US)
        return state._replace(
            gone_from_us=earliest_us + expires_us - self.early_slack_us,
            alive_until_us=latest_us + expires_us + self.late_slack_us,
        )


def _holds(action: S3Action, state: FileState) -> bool:
    """Return whether the action's condition holds, if it has one."""
    return action.expected in (None, state.digest)


def _needs_a_file(action: Action) -> bool:
    """Return whether the action fails if there is no such file."""
    if isinstance(action, PutObject | DeleteObject):
        return action.expected not in (None, ABSENT)
    return not isinstance(action, Write | Append) and not (isinstance(action, Cas) and action.expected == 0)


def _may_be_left(state: FileState, seconds_left: int, earliest_us: int, latest_us: int) -> bool:
    """Return whether this many seconds, rounded up, can be left for a file that is seen in this window."""
    if state.gone_from_us == NEVER_US:
        return seconds_left == 0
    least = -((latest_us - state.gone_from_us) // _SECOND_US)
    most = -((earliest_us - state.alive_until_us) // _SECOND_US)
    return max(least, 1) <= seconds_left <= max(most, 1)

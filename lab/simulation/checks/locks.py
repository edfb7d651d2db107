"""Checks that a lock has one holder at a time, that its fencing tokens rise, and that no waiter is overtaken.

Locks promise nothing across the loss of a majority, so each cluster has a checker of its own. Holders may overlap while
a server's clock is wrong.

A client that names the lock's file, or deletes or renames its folder, does what it was told and *displaces* the holder,
who may not notice before its lease ends. A revert of the folder and a lifecycle rule have to spare the holder.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fileserver.model.commands import RemoveDue, RevertAll
from fileserver.model.events import EventKind
from lab.simulation.checks.consistency import ConsistencyChecker
from lab.simulation.checks.model_state import Step
from lab.simulation.checks.requests import Violation


class LockChecker:
    """Follows the holders and the queue of a lock. Methods raise :class:`Violation`."""

    def __init__(self, consistency: ConsistencyChecker, name: bytes) -> None:
        """Check the lock of the present cluster."""
        self._consistency: Final = consistency
        self._model: Final = consistency.model
        self._name: Final = name
        self._holders: Final[dict[int, Callable[[], float]]] = {}
        """How many seconds each holder believes that it has left, by its fencing token."""
        self._arrivals: Final[dict[bytes, int]] = {}
        """The cluster's last version when each contender began, by its value."""
        self._queue: Final[dict[bytes, tuple[int, int]]] = {}
        """The first and the last version of each waiter's file. A waiter that gets no reply writes it again."""
        self._abandoned: Final[set[bytes]] = set()
        self._displaced: Final[set[int]] = set()
        """The versions of the lock's file that other clients have changed."""
        self._transactions = self._steps = 0
        """How many of the model's transactions, and of the lock's steps, have been checked."""

    @property
    def _is_promised(self) -> bool:
        return self._consistency.clocks_are_true and self._model is self._consistency.model

    def arrives(self, value: bytes) -> None:
        """Note that a contender begins that has to respect the queue. Its value is unique."""
        self._arrivals[value] = self._model.version

    def gives_up(self, entry: bytes) -> None:
        """Note that a waiter tries to delete its file. Others may pass it from now on, even if that fails."""
        self._abandoned.add(entry)

    def is_refused_a_place(self, value: bytes) -> None:
        """Note that a quota keeps a contender out of the queue. It may pass others from now on."""
        self._arrivals.pop(value, None)

    def finds_no_lock(self, since_index: int) -> None:
        """Check a client that was told that the file never expires, in a call that began at an index."""
        later = [state for state in self._model.past[self._name] if state.index > since_index]
        states = self._model.state_at(self._name, since_index), *later
        if self._model is self._consistency.model and all(it.deadline_us or not it.version for it in states):
            raise Violation(f"the lock is taken for a file that never expires, after entry {since_index}")

    def holds(self, value: bytes, version: int, seconds_left: Callable[[], float]) -> None:
        """Check a client that has just acquired or renewed the lock."""
        if self._model is not self._consistency.model:
            return
        self._check_queue()
        self._check_steps()
        change = self._model.changes.get(version)
        if change is None or (change.name, change.written) != (self._name, value):
            raise Violation(f"{value!r} holds the lock with version {version}, which is {change}")
        if version in self._displaced or not (self._is_promised and seconds_left()):
            return
        for other, others_seconds_left in self._holders.items():
            if other not in (version, *self._displaced) and others_seconds_left():
                raise Violation(f"two clients hold the lock, with versions {other} and {version}")
            if other > version:
                raise Violation(f"the lock is held with version {version} after version {other}")
        self._holders[version] = seconds_left

    def loses(self, version: int, seconds_left: float) -> None:
        """Check a holder that has lost the lock when this much was left of its lease."""
        self._check_steps()
        if self._is_promised and seconds_left > 0 and version not in self._displaced:
            raise Violation(f"the lock with version {version} is lost {seconds_left:.3f} s before its lease ends")

    def _check_steps(self) -> None:
        """Note who was displaced. No locker may make a lease shorter than its holder has asked for."""
        steps = self._model.steps[self._name]
        for step in steps[self._steps :]:
            index, _, before, after, proposal, *_ = step
            if (before.version, before.deadline_us) == (after.version, after.deadline_us):
                continue
            if not self._consistency.is_of_locker(proposal):
                self._check_displacement(step)
                self._displaced.update((before.version, after.version))
            is_held = after.version and after.version not in self._displaced
            if is_held and after.seconds_left < self._model.changes[after.version].left.seconds_left:
                raise Violation(f"the lease with version {after.version} is shortened by entry {index}")
        self._steps = len(steps)

    def _check_displacement(self, step: Step) -> None:
        """Check a change by another client. Locks made of plain commands have no mark, so nothing can spare them."""
        is_untold = isinstance(step.proposal.commands[0], RevertAll | RemoveDue)
        if step.before.is_lock and is_untold:
            raise Violation(f"{step.proposal.commands[0]} displaces the holder with version {step.before.version}")

    def _check_queue(self) -> None:
        """Check that the lock's holder came before all clients whose files were still in the queue."""
        for versions in self._model.transactions[self._transactions :]:
            joined_at = None
            for version in versions:
                what, name, value, _, _ = self._model.changes[version]
                cause = self._model.causes.get(version)
                if cause and not self._consistency.is_of_locker(cause.proposal):
                    self._abandoned.add(name)  # A waiter whose file was changed has lost its place.
                elif name == self._name and value in self._arrivals:
                    came_at = self._arrivals[value] if joined_at is None else joined_at
                    earlier = [entry for entry, (_, last) in self._queue.items() if last <= came_at]
                    if ahead := [entry for entry in earlier if entry not in self._abandoned]:
                        raise Violation(f"{value!r} gets the lock with version {version}, and overtakes {ahead}")
                elif name != self._name and name.startswith(self._name):
                    # The queue lacks an expired file that another client has brought back. Its waiter's arrival counts.
                    joined_at, _ = self._queue.pop(name, (None, None))
                    if what is EventKind.WRITE:
                        self._queue[name] = joined_at or version, version
        self._transactions = len(self._model.transactions)

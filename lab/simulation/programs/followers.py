"""Programs that follow the cluster with a watch, a mirror, or the observer of an election.

They never end. A run waits until they have caught up.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from fileserver.client.errors import BadRequestError, NotAppliedError
from fileserver.client.locks.election import Observer
from fileserver.client.results import Change, Leader
from fileserver.client.watches.mirror import Mirroring
from fileserver.client.watches.snapshot import Snapshot
from fileserver.client.watches.watch import Watcher
from fileserver.model.names import name_of
from lab.simulation.checks.requests import Violation
from lab.simulation.checks.timeline import Timeline
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.options import MANY_FILES
from lab.simulation.programs.locks import NO_LOCK
from lab.simulation.programs.program import Program

AGE_CHECKED_SECONDS: Final = 0.3


class _Follower(Program):
    is_endless = True

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], name: str) -> None:
        super().__init__(environment, servers, name)
        prefixes = (b"", b"file-", b"file-1") if environment.load.files < MANY_FILES else (b"file-10",)
        self._prefix: Final = self._rng.choice(prefixes)
        self._timeline: Final = Timeline(environment.consistency, self._prefix)

    @property
    def is_idle(self) -> bool:
        """Whether it knows of every change."""
        return self._timeline.is_current


class WatchingProgram(_Follower):
    """Checks that a watch has each change once and in order, and that it marks where transactions end."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        super().__init__(environment, servers, f"watch-{number}")
        self._watcher = Watcher(self._session, self._prefix, 0)
        self._loaded: dict[bytes, bytes] | None = None
        """The files after a reset, until a change follows. The cluster may have had them at several versions."""
        self._is_loading = False

    @property
    def is_idle(self) -> bool:
        """Whether it knows of every change."""
        if self._loaded is None or self._is_loading:
            return super().is_idle
        present = self._environment.consistency.model.present()
        return self._loaded == {name: file.content for name, file in present.items() if name.startswith(self._prefix)}

    async def _round(self) -> None:
        task = self._driver.spawn(self._receive, "watch")
        await self._driver.sleep(self._rng.uniform(0, 20))
        task.cancel()
        await task.join()

    async def _receive(self) -> None:
        try:
            while True:
                if change := await self._watcher.wait(self._rng.choice((0.5, 60.0))):
                    self._check(change)
        except BadRequestError as error:
            if self._environment.consistency.past.has_history:
                raise Violation(f"{self.name} is refused: {error}") from error

    def _check(self, change: Change) -> None:
        self._environment.note(self.name, change.version, change.name)
        self._environment.events["watched"] += 1
        if change.what == "reset":
            self._loaded = {}
        elif self._loaded is not None and self._is_loading:
            self._loaded[change.name] = change.content
        else:
            return self._check_next(change)
        self._is_loading = not change.ends_transaction
        if change.ends_transaction and not self._timeline.find(self._loaded):
            raise Violation(f"{self.name} starts over with files that the cluster hasn't had since: {[*self._loaded]}")
        return None

    def _check_next(self, change: Change) -> None:
        timeline = self._timeline
        if self._loaded is not None:
            timeline.advance(change.version - 1)
            if timeline.files != self._loaded:
                raise Violation(f"{self.name} misses changes between a reset and version {change.version}")
            self._loaded = None
        if change.version != timeline.next_version():
            raise Violation(f"{self.name} sees version {change.version}, and {timeline.next_version()} is next")
        what, name, written, client, left = timeline.step()
        if change != Change(change.version, what.name.lower(), name, written, left.seconds_left, client.decode()):
            raise Violation(f"{self.name} sees {change}, which was {what.name} of {name!r} by {client!r}")
        if change.ends_transaction != timeline.is_between_transactions:
            raise Violation(f"{self.name} is wrongly told whether version {change.version} ends a transaction")


class MirroringProgram(_Follower):
    """Checks that a mirror shows states between transactions, never goes back, and is as recent as it claims."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        super().__init__(environment, servers, f"mirror-{number}")
        self._version = 0

    async def _round(self) -> None:
        mirror = Mirroring(self._session, self._prefix, self._updated)
        now = self._driver.lease_time
        try:
            await mirror.start()
        except NotAppliedError:
            return await mirror.close()
        versions: deque[tuple[float, int]] = deque()  # When the cluster had which version.
        while True:
            versions.append((now(), self._environment.consistency.model.version))
            while versions and now() - versions[0][0] > mirror.age_seconds + 1e-6:
                if (version := versions.popleft()[1]) > self._version:
                    raise Violation(f"{self.name} lacks version {version}, which is older than {mirror.age_seconds} s")
            if mirror.error is not None:
                raise Violation(f"{self.name} fails: {mirror.error!r}") from mirror.error
            await self._driver.sleep(AGE_CHECKED_SECONDS)

    def _updated(self, snapshot: Snapshot) -> None:
        # The mirror would catch a violation, so the loop makes the check.
        self._driver.loop.after(0, partial(self._check, snapshot, self._version))
        self._version = snapshot.version

    def _check(self, snapshot: Snapshot, earlier_version: int) -> None:
        if snapshot.version < earlier_version:
            raise Violation(f"{self.name} goes back from version {earlier_version} to {snapshot.version}")
        self._environment.note(self.name, snapshot.version, b"")
        self._environment.events["mirrored"] += 1
        self._timeline.advance(snapshot.version)
        if not self._timeline.is_between_transactions:
            raise Violation(f"{self.name} shows half of a transaction at version {snapshot.version}")
        if {name_of(path.encode()): content for path, content in snapshot.items()} != self._timeline.files:
            raise Violation(f"{self.name} shows other files than the cluster had at version {snapshot.version}")


class ObservingProgram(Program):
    """Checks that the observer of an election names real leaders, in order, and in the end the present one."""

    is_endless = True

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        super().__init__(environment, servers, f"observer-{number}")
        self._lock: Final = environment.load.names.lock
        self._leader: Leader | None = None
        self._version = 0

    @property
    def is_idle(self) -> bool:
        """Whether it knows who leads, or another client has put a file there that is no lock."""
        file = self._environment.consistency.model.past[self._lock][-1]
        is_no_lock = bool(file.version and not file.deadline_us)
        return is_no_lock or file.version == (self._leader.version if self._leader else 0)

    async def _round(self) -> None:
        observer = Observer(self._session, self._lock)
        checker = self._environment.locks
        known_index = self._environment.consistency.known_index
        try:
            await self._observe(observer)
        except BadRequestError as error:
            if NO_LOCK not in str(error):
                raise
            checker.finds_no_lock(known_index)
        observer.close()

    async def _observe(self, observer: Observer) -> None:
        consistency = self._environment.consistency
        with suppress(NotAppliedError):
            while await observer.advance():
                leader = self._leader = observer.leader
                if leader is None:
                    continue
                changes = [model.changes.get(leader.version) for model in consistency.models]
                if not any(each and (each.name, each.left.content) == (self._lock, leader.value) for each in changes):
                    raise Violation(f"{self.name} names {leader}, who has never led")
                if leader.version < self._version and self._version in consistency.model.changes:  # Unless it was lost.
                    raise Violation(f"{self.name} names {leader} after the leader with version {self._version}")
                self._version = leader.version

"""A program that runs the product's standby, and checks all of the target whenever the standby reports a version."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Final, NamedTuple, cast

from fileserver.backup.copying import Pass
from fileserver.backup.standby.comparing import Pair, WrongSource
from fileserver.backup.standby.following import Report, Standby
from fileserver.client import BadRequestError, ClientError, NotAppliedError
from fileserver.client.session import Session
from fileserver.config import Address
from fileserver.model.commands import Command, Proposal, SetTags, Touch
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import MTIME_ATTRIBUTE, SOURCE_ATTRIBUTE, Attributes, File, with_flags
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.versions import PREVIOUS_VERSION, SUPPORTED_VERSION
from lab.simulation.backup import NoProgress
from lab.simulation.checks.file_state import FileState
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.cluster.spare_server import DiskImage, SpareServer
from lab.simulation.environment import Environment
from lab.simulation.programs.program import Program
from lab.simulation.programs.standby_changes import (
    FileChange,
    changed_names,
    harmless_sequences,
    possible_changes,
)

_ADDRESS: Final = Address("127.0.0.1", 7000)
_LIFE_SECONDS_MAX: Final = 30
_INCIDENT_CHANCE: Final = 0.08
"""The chance after each step that the target is changed or rolled back."""
_OUTAGE_SECONDS: Final = 3


class _Work(NamedTuple):
    """What an application has left of one file in the target."""

    file: File | None
    state_count: int
    """How many states the original had had by then."""


class StandbyProgram(Program):
    """Starts ``copy --follow --delete`` again and again, and gives it a new target whenever the cluster is replaced."""

    is_endless = True

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        super().__init__(environment, servers, f"standby-{number}")
        self._prefix: Final = self._rng.choice((b"", b"", b"file-"))
        self._samples: Final = deque[tuple[float, dict[bytes, int]]]()
        """How many states each file had had at some times."""
        self._is_equal = False
        self._compared_at: tuple[object, ...] = ()
        """`is_idle` runs after every event, so it compares the files only if either side has changed."""
        self._replace_target()

    @property
    def is_idle(self) -> bool:
        """Whether the target is equal to the cluster, or no standby can follow it."""
        consistency = self._environment.consistency
        if not consistency.past.has_history:
            return True
        if self._model is not consistency.model:  # After a recovery, the next round starts with a new target.
            return False
        past = consistency.model.past
        store = self._target.store
        state_count = sum(map(len, past.values()))
        progress = (consistency.model, state_count, store, store.version, store.amendments.count)
        if progress != self._compared_at:
            self._compared_at = progress
            self._is_equal = self._difference({name: len(states) for name, states in past.items()}) is None
        return self._is_equal

    def _replace_target(self) -> None:
        environment = self._environment
        history_bytes = self._rng.choice((1000, 1 << 20))
        self._model = environment.consistency.model
        options = environment.options
        version = PREVIOUS_VERSION if options.released_only else SUPPORTED_VERSION
        self._use_target(SpareServer(environment.loop, history_bytes, options.max_file_bytes, version))
        self._samples.clear()
        self._work: dict[bytes, _Work] = {}
        self._image: DiskImage | None = None
        self._disturbed_at = 0.0
        """Reports about earlier times can't know of the latest failover or rollback."""

    def _use_target(self, target: SpareServer) -> None:
        self._target = target
        self._driver.add_route(_ADDRESS, cast("SimulatedServer", target))

    async def _round(self) -> None:
        driver = self._driver
        consistency = self._environment.consistency
        if self._model is not consistency.model:
            self._replace_target()
        source, target = (
            Session(driver, each, self._session.timeout_seconds) for each in (driver.addresses, [_ADDRESS])
        )
        until = driver.now() + self._rng.uniform(0, _LIFE_SECONDS_MAX)
        try:
            pair = Pair(source, target, self._prefix, deletes=True)
            # As with --yes, because a short history may have forgotten that the clients deleted every file.
            with closing(Standby(pair, lambda _text: None, lambda _names, _concern: None)) as standby:
                while self._model is consistency.model and (driver.now() < until or self.stopped):
                    self._samples.append((driver.lease_time(), {n: len(it) for n, it in self._model.past.items()}))
                    await standby.step()
                    self._check_work()
                    report = standby.report()
                    if report is not None and self._model is consistency.model and self._is_binding(report):
                        self._check(*report)
                        self._work = {}  # The check proves that the source has made the same changes.
                        if self._is_incident_due():
                            await self._cause_incident(target)
                            if self._rng.random() < 0.5:  # Otherwise the copy was only paused.
                                break
        except NotAppliedError:
            pass
        except BadRequestError as error:
            if consistency.past.has_history:
                raise Violation(f"{self.name} is refused: {error}") from error
        except WrongSource as error:
            self._check_work()
            # Copies can name their source only if it has an id.
            is_same_source = self._model is consistency.model and not source.servers.replacements
            if is_same_source and source.servers.cluster_id and not self._work:
                raise Violation(f"{self.name} stops: {error}") from error
            if not (is_same_source and self._work and await self._discard_work(source, target)):
                self._replace_target()
        source.close_idle()
        target.close_idle()

    def _copies(self) -> dict[bytes, File]:
        store = self._target.store
        return {name: file for name in store.table.files if (file := store.lookup(name))}

    def _lasting_copies(self) -> list[bytes]:
        return [name for name, file in self._copies().items() if not file.deadline_us]

    def _is_incident_due(self) -> bool:
        if not self._environment.load.failovers or self.stopped:
            return False
        return self._rng.random() < _INCIDENT_CHANCE and len(self._lasting_copies()) > 1

    async def _cause_incident(self, target: Session) -> None:
        """Disturb the target between two steps of the copy."""
        rng = self._rng
        events = self._environment.events
        if rng.random() < 0.3:
            self._target.reset_connections()
        if self._image and rng.random() < 0.5:
            self._use_target(self._target.rolled_back(self._image))
            self._disturbed_at = self._driver.lease_time()
            events["standby rollbacks"] += 1
        elif not self._target.store.is_halfway:
            self._image = self._target.take_image()
        name = rng.choice(self._lasting_copies())
        if rng.random() < 0.4:
            await self._change(target, rng.choice(harmless_sequences(name, self._prefix + b"temporary")))
            events["harmless standby changes"] += 1
        elif rng.random() < 0.6:
            await self._fail_over(target, name)
            events["failovers"] += 1

    def _possible_changes(self, name: bytes) -> list[FileChange]:
        size_max = self._environment.options.max_file_bytes
        return possible_changes(name, self._copies()[name].version, self._prefix + b"order", size_max)

    async def _fail_over(self, target: Session, name: bytes) -> None:
        """Make one change in the target, and note its effects."""
        changes = self._possible_changes(name)
        # Changes that take no version are the easiest to miss.
        weights = [4 if isinstance(each, SetTags | Touch) else 1 for each in changes]
        (command,) = self._rng.choices(changes, weights)
        await self._driver.sleep(self._rng.choice((0, _OUTAGE_SECONDS)))
        await self._change(target, [command])
        self._disturbed_at = self._driver.lease_time()
        # Comparing all files would include expiries, and delayed transactions of the copy.
        for each in changed_names(command):
            self._work[each] = _Work(self._target.store.lookup(each), len(self._model.past.get(each, ())))

    async def _change(self, target: Session, commands: Sequence[Command]) -> None:
        try:
            for command in commands:
                await target.call(Proposal((command,)))
        except ClientError as error:  # The change may still arrive, so nothing can be said about this target.
            self._replace_target()
            raise NotAppliedError("the change was abandoned") from error

    def _check_work(self) -> None:
        store = self._target.store
        for name, work in self._work.items():
            if _identity(store.lookup(name)) != _identity(work.file) and not self._is_dispensable(name, work):
                raise Violation(f"{self.name} has destroyed {name!r}, which was changed after a failover")

    def _is_dispensable(self, name: bytes, work: _Work) -> bool:
        """Return whether a changed file has expired, or has equalled its original at some time since."""
        if work.file and 0 < work.file.deadline_us <= self._target.store.clock_us:
            return True
        return name in self._model.past and self._is_recent(name, work.file, max(work.state_count, 1))

    def _is_binding(self, report: Report) -> bool:
        """Return whether a report has to be true despite the latest incident."""
        return self._driver.lease_time() - report.behind_seconds > self._disturbed_at

    async def _discard_work(self, source: Session, target: Session) -> bool:
        """Make one pass with ``--delete``, and return whether it ran to its end."""
        self._work = {}
        once = Pass(Pair(source, target, self._prefix, deletes=True), NoProgress())
        try:
            await once.compare()
            await once.send()
        except (ClientError, WrongSource):
            return False
        return True

    def _check(self, version: int, behind_seconds: float) -> None:
        self._environment.events["standby reports"] += 1
        counts: dict[bytes, int] = {}
        while self._samples and self._samples[0][0] < self._driver.lease_time() - behind_seconds - 1e-6:
            counts = self._samples.popleft()[1]
        change = self._model.changes.get(version)
        index = change.left.index if change else 0
        for name, states in self._model.past.items():
            older = sum(each.index < index for each in states)
            written = next((at for at, each in enumerate(states, 1) if each.version == version), 0)
            counts[name] = max(counts.get(name, 1), older, written)
        if (wrong := self._difference(counts)) is not None:
            latest = self._model.past.get(wrong, [])[-1:]
            raise Violation(
                f"{self.name} reports version {version} and {behind_seconds:.1f} s of delay, but has {wrong!r} as "
                f"{str(self._target.store.lookup(wrong))[:300]} instead of {str(latest)[:300]}"
            )

    def _difference(self, counts: Mapping[bytes, int]) -> bytes | None:
        """Return a file whose copy is neither like the state with the given number, nor like a later one."""
        store = self._target.store
        for name in self._model.past:
            if name.startswith(self._prefix) and not self._is_recent(name, store.lookup(name), counts.get(name, 1)):
                return name
        return next((name for name in store.table.files if name not in self._model.past), None)

    def _is_recent(self, name: bytes, copy: File | None, state_count: int) -> bool:
        allowed = self._model.past[name][state_count - 1 :]
        if self._is_among(copy, allowed):
            return True
        # The model's past has only the last state of each entry, but a standby may stop between transactions.
        changes = self._model.changes.values()
        between = [it.left for it in changes if it.name == name and it.left.index > allowed[0].index]
        between += [it.after for it in self._model.steps.get(name, ()) if it.index > allowed[0].index]
        return self._is_among(copy, [*between, *allowed])

    def _is_among(self, copy: File | None, states: list[FileState]) -> bool:
        if copy is None:
            # The target's clock goes on while the cluster's stands, so a copy may expire first.
            return any(not each.version or each.deadline_us for each in states)
        alike = [each for each in states if each.version and each.content == bytes_of(copy.content)]
        attributes = [with_flags(each.flags, each.attributes) for each in alike]
        # A kept version can get other tags after it was replaced.
        replaced = (self._model.changes.get(each.version) for each in alike if each.version != states[-1].version)
        attributes += [with_flags(each.left.flags, each.left.attributes) for each in replaced if each]
        expires_alike = any(bool(each.deadline_us) == bool(copy.deadline_us) for each in alike)
        return expires_alike and _own(copy.attributes) in map(_own, attributes)


def _identity(file: File | None) -> tuple[int, int, Attributes] | None:
    return None if file is None else (file.version, file.deadline_us, file.attributes)


def _own(attributes: Attributes) -> Attributes:
    """Return the attributes that a copy must have. The target doesn't store a lock's mark."""
    copied = (pair for pair in attributes if pair != LOCK_MARK)
    return tuple(pair for pair in copied if pair[0] not in (MTIME_ATTRIBUTE, SOURCE_ATTRIBUTE))

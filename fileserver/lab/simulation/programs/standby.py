"""A program that runs the product's standby, and checks all of the target whenever the standby reports a version."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from contextlib import closing
from typing import Final, cast

from fileserver.backup.copying import Pass
from fileserver.backup.progress import Silent
from fileserver.backup.standby.comparing import Pair, WrongSource
from fileserver.backup.standby.divergence import Diverged
from fileserver.backup.standby.following import Standby
from fileserver.client import BadRequestError, ClientError, NotAppliedError
from fileserver.client.session import Session
from fileserver.config import Address
from fileserver.lab.simulation.checks.file_state import FileState
from fileserver.lab.simulation.checks.requests import Violation
from fileserver.lab.simulation.cluster.server import SimulatedServer
from fileserver.lab.simulation.cluster.spare_server import SpareServer
from fileserver.lab.simulation.environment import Environment
from fileserver.lab.simulation.programs.program import Program
from fileserver.model.commands import ANY_VERSION, Append, Proposal, SetTags, Write
from fileserver.model.contents import bytes_of
from fileserver.model.files import MTIME_ATTRIBUTE, SOURCE_ATTRIBUTE, TAGS_ATTRIBUTE, Attributes, File, with_flags
from fileserver.model.lock_marks import LOCK_MARK

_ADDRESS: Final = Address("127.0.0.1", 7000)
_LIFE_SECONDS_MAX: Final = 30
_FAILOVER_CHANCE: Final = 0.03
"""The chance of a failover after each step."""
_OUTAGE_SECONDS: Final = 3
_WORK: Final = b"written after the failover"
_WORK_TAGS: Final = "after=failover"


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
        self._target = SpareServer(environment.loop, history_bytes, environment.options.max_file_bytes)
        self._driver.add_route(_ADDRESS, cast("SimulatedServer", self._target))
        self._samples.clear()
        self._work: bytes | None = None
        """The file that an application changed in the target after a failover."""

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
            with closing(Standby(Pair(source, target, self._prefix, deletes=True), lambda _text: None)) as standby:
                while self._model is consistency.model and (driver.now() < until or self.stopped):
                    self._samples.append((driver.lease_time(), {n: len(it) for n, it in self._model.past.items()}))
                    await standby.step()
                    self._check_work()
                    report = standby.report()
                    if report is not None and self._model is consistency.model and self._work is None:
                        self._check(*report)
                        if self._is_failover_due():
                            await self._fail_over(target)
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
            if is_same_source and source.servers.cluster_id and self._work is None and not self._is_in_doubt(error):
                raise Violation(f"{self.name} stops: {error}") from error
            if not (is_same_source and self._work and await self._discard_work(source, target)):
                self._replace_target()
        source.close_idle()
        target.close_idle()

    def _is_in_doubt(self, error: WrongSource) -> bool:
        """Return whether a missing copy may have expired too long ago for the target's history to prove that."""
        if not isinstance(error, Diverged) or self._target.store.history.first_version <= 1:
            return False
        has_expired_before = any(state.deadline_us for state in self._model.past.get(error.name, ()))
        return has_expired_before and self._target.store.lookup(error.name) is None

    def _lasting_copies(self) -> list[bytes]:
        store = self._target.store
        return [name for name in store.table.files if (file := store.lookup(name)) and not file.deadline_us]

    def _is_failover_due(self) -> bool:
        if not self._environment.load.failovers or self.stopped:
            return False
        return self._rng.random() < _FAILOVER_CHANCE and len(self._lasting_copies()) > 1

    async def _fail_over(self, target: Session) -> None:
        """Create, overwrite, tag or append to a file in the target, between two steps of the copy."""
        name = self._rng.choice([*self._lasting_copies(), self._prefix + b"order"])
        changes: list[Write | Append | SetTags] = [
            Write(name, _WORK),
            Append(name, _WORK, self._environment.options.max_file_bytes),
        ]
        if self._target.store.lookup(name) is not None:
            changes.append(SetTags(name, ANY_VERSION, _WORK_TAGS.encode()))
        command = self._rng.choice(changes)
        await self._driver.sleep(self._rng.choice((0, _OUTAGE_SECONDS)))
        try:
            await target.call(Proposal((command,)))
        except ClientError as error:  # The change may still arrive, so nothing can be said about this target.
            self._replace_target()
            raise NotAppliedError("the failover was abandoned") from error
        self._work = name
        self._environment.events["failovers"] += 1

    def _check_work(self) -> None:
        if self._work is None:
            return
        file = self._target.store.lookup(self._work)
        if file is None or not _shows_work(file):
            raise Violation(f"{self.name} has destroyed {self._work!r}, which was written after a failover")

    async def _discard_work(self, source: Session, target: Session) -> bool:
        """Make one pass with ``--delete``, and return whether it ran to its end."""
        self._work = None
        once = Pass(Pair(source, target, self._prefix, deletes=True), Silent())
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
            raise Violation(
                f"{self.name} reports version {version} and {behind_seconds:.1f} s of delay, but has {wrong!r} as "
                f"{str(self._target.store.lookup(wrong))[:300]} instead of {str(self._model.past[wrong][-1])[:300]}"
            )

    def _difference(self, counts: Mapping[bytes, int]) -> bytes | None:
        """Return a file whose copy is neither like the state with the given number, nor like a later one."""
        for name, states in self._model.past.items():
            allowed = states[counts.get(name, 1) - 1 :]
            if name.startswith(self._prefix) and not self._is_among(name, allowed):
                # The model's past has only the last state of each entry, but a standby may stop between transactions.
                changes = self._model.changes.values()
                between = [it.left for it in changes if it.name == name and it.left.index > allowed[0].index]
                between += [it.after for it in self._model.steps.get(name, ()) if it.index > allowed[0].index]
                if not self._is_among(name, [*between, *allowed]):
                    return name
        return next((name for name in self._target.store.table.files if name not in self._model.past), None)

    def _is_among(self, name: bytes, states: list[FileState]) -> bool:
        if (copy := self._target.store.lookup(name)) is None:
            # The target's clock goes on while the cluster's stands, so a copy may expire first.
            return any(not each.version or each.deadline_us for each in states)
        alike = [each for each in states if each.version and each.content == bytes_of(copy.content)]
        attributes = [with_flags(each.flags, each.attributes) for each in alike]
        # A kept version can get other tags after it was replaced.
        replaced = (self._model.changes.get(each.version) for each in alike if each.version != states[-1].version)
        attributes += [with_flags(each.left.flags, each.left.attributes) for each in replaced if each]
        expires_alike = any(bool(each.deadline_us) == bool(copy.deadline_us) for each in alike)
        return expires_alike and _own(copy.attributes) in map(_own, attributes)


def _shows_work(file: File) -> bool:
    return bytes_of(file.content).endswith(_WORK) or (TAGS_ATTRIBUTE, _WORK_TAGS) in file.attributes


def _own(attributes: Attributes) -> Attributes:
    """Return the attributes that a copy must have. A target at cluster version 9 stores no lock's mark."""
    copied = (pair for pair in attributes if pair != LOCK_MARK)
    return tuple(pair for pair in copied if pair[0] not in (MTIME_ATTRIBUTE, SOURCE_ATTRIBUTE))

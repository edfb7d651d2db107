"""A program that runs the product's standby, and checks all of the target whenever the standby reports a version."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from contextlib import closing
from typing import Final, cast

from fileserver.backup.standby.comparing import Pair, WrongSource
from fileserver.backup.standby.following import Standby
from fileserver.client import BadRequestError, NotAppliedError
from fileserver.client.session import Session
from fileserver.config import Address
from fileserver.lab.simulation.checks.file_state import FileState
from fileserver.lab.simulation.checks.requests import Violation
from fileserver.lab.simulation.cluster.server import SimulatedServer
from fileserver.lab.simulation.cluster.spare_server import SpareServer
from fileserver.lab.simulation.environment import Environment
from fileserver.lab.simulation.programs.program import Program
from fileserver.model.contents import bytes_of
from fileserver.model.files import MTIME_ATTRIBUTE, SOURCE_ATTRIBUTE, Attributes, with_flags

_ADDRESS: Final = Address("127.0.0.1", 7000)
_LIFE_SECONDS_MAX: Final = 30


class StandbyProgram(Program):
    """Starts ``copy --follow --delete`` again and again, and gives it a new target whenever the cluster is replaced."""

    is_endless = True

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        super().__init__(environment, servers, f"standby-{number}")
        self._prefix: Final = self._rng.choice((b"", b"", b"file-"))
        self._samples: Final = deque[tuple[float, dict[bytes, int]]]()
        """How many states each file had had at some times."""
        self._replace_target()

    @property
    def is_idle(self) -> bool:
        """Whether the target is equal to the cluster, or no standby can follow it."""
        consistency = self._environment.consistency
        counts = {name: len(states) for name, states in consistency.model.past.items()}
        return not consistency.past.has_history or self._difference(counts) is None

    def _replace_target(self) -> None:
        environment = self._environment
        history_bytes = self._rng.choice((1000, 1 << 20))
        self._model = environment.consistency.model
        self._target = SpareServer(environment.loop, history_bytes, environment.options.max_file_bytes)
        self._driver.add_route(_ADDRESS, cast("SimulatedServer", self._target))
        self._samples.clear()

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
                    report = standby.report()
                    if report is not None and self._model is consistency.model:
                        self._check(*report)
        except NotAppliedError:
            pass
        except BadRequestError as error:
            if consistency.past.has_history:
                raise Violation(f"{self.name} is refused: {error}") from error
        except WrongSource as error:
            # Copies can name their source only if it has an id.
            if self._model is consistency.model and source.servers.cluster_id and not source.servers.replacements:
                raise Violation(f"{self.name} stops: {error}") from error
            self._replace_target()
        source.close_idle()
        target.close_idle()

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


def _own(attributes: Attributes) -> Attributes:
    return tuple(pair for pair in attributes if pair[0] not in (MTIME_ATTRIBUTE, SOURCE_ATTRIBUTE))

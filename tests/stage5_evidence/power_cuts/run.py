"""Runs the control and the scenarios, as the first process of private namespaces."""

from __future__ import annotations

import itertools
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from lab.system_tools import run_tool
from lab.torture.network import namespaces
from tests.stage5_evidence.power_cuts.control import run_control
from tests.stage5_evidence.power_cuts.disk.file_system import Sabotage
from tests.stage5_evidence.power_cuts.disk.volatile_disk import VolatileDisk
from tests.stage5_evidence.power_cuts.failures import Violation
from tests.stage5_evidence.power_cuts.machines import Machines
from tests.stage5_evidence.power_cuts.scenarios import copying, serving, setting_up
from tests.support import forks

Scenario = Callable[[Machines], Iterator[None]]
"""Yields after each round, which is a power cut and its checks, and never ends."""

_ALL: Final[tuple[Scenario, ...]] = (
    serving.one_server,
    serving.three_servers,
    serving.packed_files,
    serving.blob_folders,
    serving.upgrade,
    setting_up.first_start,
    setting_up.standalone,
    setting_up.init,
    setting_up.join,
    copying.backup_series,
    copying.backup_file,
    copying.get,
    copying.restore,
)
SCENARIOS: Final = {scenario.__name__.replace("_", "-"): scenario for scenario in _ALL}
_WORKSPACE: Final = Path("/dev/shm")
"""A private tmpfs covers this directory, so not even a run that is killed leaves a file."""


class Result(NamedTuple):
    """What a scenario has found."""

    cuts: list[str]
    violation: Violation | None
    output: str
    """What the programs have printed."""


class Run:
    """The disk that all scenarios use in turn."""

    def __init__(self, seed: int) -> None:
        assert os.getpid() == 1, "a run needs namespaces of its own"
        namespaces.set_up_inside()
        run_tool("mount", "-t", "tmpfs", "power-cuts", str(_WORKSPACE))
        self._seed: Final = seed
        self._disk: Final = VolatileDisk(_WORKSPACE / "disk")
        forks.install()  # Otherwise, importing would take most of the time between two cuts.

    def control(self, file_system: str) -> None:
        """Prove that a file system loses what wasn't flushed. Raises ControlFailed."""
        with self._machines("control", file_system, None) as machines:
            run_control(machines)

    def scenario(self, name: str, file_system: str, rounds: int, sabotage: Sabotage | None) -> Result:
        """Run some rounds of a scenario, up to its first violation."""
        with self._machines(name, file_system, sabotage) as machines:
            try:
                for _ in itertools.islice(SCENARIOS[name](machines), rounds):
                    machines.programs.check_for_alarms()
            except Violation as violation:
                return Result(machines.cuts, violation, machines.programs.output())
            return Result(machines.cuts, None, machines.programs.output())

    @contextmanager
    def _machines(self, name: str, file_system: str, sabotage: Sabotage | None) -> Iterator[Machines]:
        random = Random(f"{self._seed} {name} {file_system}")
        home = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=_WORKSPACE))
        machines = Machines(self._disk, home, file_system, random, sabotage)
        try:
            yield machines
        finally:
            machines.shut_down()

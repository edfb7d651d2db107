"""Machines that share one power supply: their disks and their processes."""

from __future__ import annotations

import time
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Final

from lab.system_tools import run_tool
from tests.stage5_evidence.power_cuts import file_systems
from tests.stage5_evidence.power_cuts.disk.daemon import Daemon, Trigger
from tests.stage5_evidence.power_cuts.disk.file_system import Sabotage
from tests.stage5_evidence.power_cuts.disk.inodes import EVERYTHING, NOTHING, Survival
from tests.stage5_evidence.power_cuts.disk.volatile_disk import VolatileDisk
from tests.stage5_evidence.power_cuts.failures import Violation, wait_until
from tests.stage5_evidence.power_cuts.programs import Command, Programs, describe

CLIENT: Final = 0
"""The machine that runs ``fs``. A server's machine has the server's id."""
_SURVIVALS: Final = (NOTHING, NOTHING, Survival(1, 0), Survival(0, 1), Survival(0.5, 0.5), Survival(0.5, 0.5))
_LATE_REPLY_SECONDS: Final = 0.15
"""How long programs outlive the disk. A reply that doesn't wait for its flush arrives during this time."""


class Machines:
    """The machines of one scenario."""

    def __init__(
        self, disk: VolatileDisk, home: Path, file_system: str, random: Random, sabotage: Sabotage | None = None
    ) -> None:
        self.home: Final = home
        """A directory that power cuts don't affect."""
        self.random: Final = random
        self.programs: Final = Programs(home)
        self.is_strict: Final = file_system == file_systems.STRICT
        self.cuts: Final[list[str]] = []
        """A description of each power cut so far."""
        self._disk: Final = disk
        self._file_system: Final = file_system
        self._sabotage: Final = sabotage
        self._numbers: list[int] = []
        self._mounted: Final[list[Path]] = []

    def path(self, number: int) -> Path:
        """Return the root of a machine's disk."""
        return (self._disk.path if self.is_strict else self.home) / f"machine-{number}"

    def install(self, numbers: Iterable[int]) -> None:
        """Replace all machines with new ones, whose disks are empty."""
        self.shut_down()
        self._numbers = list(numbers)
        self._disk.call(Daemon.erase)
        self._boot(formats=True)
        self._disk.call(Daemon.flush_everything)

    def save_disks(self) -> None:
        """Kill all programs, and remember the disks with everything that was written to them."""
        self.programs.kill()
        while len(self._mounted) > 1:  # Unmounting writes the kernel's cache to the images.
            _unmount(self._mounted.pop())
        self.shut_down()
        self._disk.call(Daemon.save)
        self._boot()

    def load_disks(self) -> None:
        """Kill all programs, and return to the saved disks."""
        self.shut_down()
        self._disk.call(Daemon.load)
        self._boot()

    def arm(self, trigger: Trigger | None) -> None:
        """Set when the power fails, and count the disk's changes from now on."""
        self._disk.call(Daemon.arm, trigger)

    def has_power(self) -> bool:
        """Return whether the disks still answer."""
        return self._disk.call(Daemon.status).has_power

    def attempt(self, command: Command) -> bool:
        """Run a command, and return whether it has succeeded. Raises Violation if it fails while there is power."""
        if not self.has_power():
            return False
        process = self.programs.start(command)
        wait_until(f"{describe(command)} ends", lambda: process.poll() is not None or not self.has_power())
        if process.poll() not in (None, 0) and self.has_power():
            raise Violation(f"{describe(command)} exits with status {process.returncode}")
        return process.poll() == 0

    def power_cycle(self) -> int:
        """Cut the power unless it has already failed, and boot. Return the number of changes since `arm`.

        The first cut loses everything that wasn't flushed, so that even the shortest run notices a missing flush.
        """
        self._disk.call(Daemon.cut_power)
        time.sleep(_LATE_REPLY_SECONDS)
        changes = self._disk.call(Daemon.status).changes
        survival = self.random.choice(_SURVIVALS) if self.cuts else NOTHING
        self.cuts.append(f"cut {len(self.cuts) + 1} came at change {changes}, and kept {survival}")
        self.shut_down(survival)
        self._boot()
        return changes

    def shut_down(self, survival: Survival = EVERYTHING) -> None:
        """Kill all programs, and unmount the disks."""
        self.programs.send_kill()
        self._disk.call(Daemon.decide_what_survives, survival, self.random.getrandbits(64))
        self.programs.kill()
        while self._mounted:
            _unmount(self._mounted.pop())

    def _boot(self, *, formats: bool = False) -> None:
        self._disk.mount(self._sabotage)
        self._mounted.append(self._disk.path)
        for number in self._numbers:
            self.path(number).mkdir(exist_ok=True)
            if not self.is_strict:
                image = self._disk.path / f"{number}.img"
                if formats:
                    file_systems.create_image(self._file_system, image)
                file_systems.mount_image(self._file_system, image, self.path(number))
                self._mounted.append(self.path(number))


def _unmount(path: Path) -> None:
    def succeeds() -> bool:
        try:
            run_tool("umount", "-i", str(path))
        except OSError:  # A gateway or a loop device may take a moment to let go.
            return False
        return True

    wait_until(f"{path} is unmounted", succeeds, TimeoutError)

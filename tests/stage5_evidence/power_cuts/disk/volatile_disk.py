"""A disk in memory that loses what wasn't flushed: starts its daemon, mounts it, and passes calls on."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from multiprocessing import Pipe
from multiprocessing.reduction import send_handle
from pathlib import Path
from typing import Concatenate, Final, ParamSpec, TypeVar

from fileserver.mount.fuse.mounting import DEVICE
from tests.stage5_evidence.power_cuts.disk import daemon
from tests.stage5_evidence.power_cuts.disk.daemon import Daemon
from tests.stage5_evidence.power_cuts.disk.file_system import Sabotage

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")


class VolatileDisk:
    """The disk's mount point and its daemon, which ends with this process."""

    def __init__(self, path: Path) -> None:
        self.path: Final = path
        path.mkdir()
        self._connection, theirs = Pipe()
        # The last process of a mount namespace unmounts its file systems while it exits. If that were the daemon, it
        # would wait forever for itself to write ext4's journal. So it gets a mount namespace of its own.
        code = f"from {daemon.__name__} import serve; serve({theirs.fileno()})"
        with theirs:
            command = ["unshare", "--mount", sys.executable, "-P", "-c", code]
            self._process: Final = subprocess.Popen(command, pass_fds=[theirs.fileno()], start_new_session=True)

    def call(
        self,
        method: Callable[Concatenate[Daemon, Arguments], Result],
        *arguments: Arguments.args,
        **keywords: Arguments.kwargs,
    ) -> Result:
        """Call a method of the daemon."""
        self._connection.send((method, arguments, keywords))
        result: Result = self._connection.recv()
        return result

    def mount(self, sabotage: Sabotage | None) -> None:
        """Mount the disk."""
        device = os.open(DEVICE, os.O_RDWR | os.O_NONBLOCK)
        try:
            options = f"fd={device},rootmode=40000,user_id=0,group_id=0,allow_other"
            command = ["mount", "-i", "-t", "fuse", "-o", options, "power-cuts", str(self.path)]
            subprocess.run(command, pass_fds=[device], check=True)
            self._connection.send((Daemon.attach, (sabotage,), {}))
            send_handle(self._connection, device, self._process.pid)
            self._connection.recv()
        finally:
            os.close(device)

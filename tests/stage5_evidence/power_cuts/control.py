"""Proves that a power cut loses what wasn't flushed. Without that, a run that passes would show nothing."""

from __future__ import annotations

import os
from pathlib import Path

from tests.stage5_evidence.power_cuts.machines import CLIENT, Machines


class ControlFailed(Exception):
    """The disk doesn't behave like one that has lost power."""


def run_control(machines: Machines) -> None:
    """Cut the power after flushed and unflushed changes. Raises ControlFailed unless exactly the former survive."""
    machines.install([CLIENT])
    directory = machines.path(CLIENT)
    flushed = {"to-rename": "old", "to-overwrite": "old"}
    for name, content in flushed.items():
        (directory / name).write_text(content)
        _flush(directory / name)
    _flush(directory)

    with (directory / "to-overwrite").open("r+") as file:
        file.write("new")
    (directory / "to-rename").rename(directory / "renamed")
    (directory / "new-file").write_text("new")
    (directory / "new-directory").mkdir()
    machines.power_cycle()

    paths = [path for path in directory.iterdir() if path.name != "lost+found"]
    found = {path.name: path.read_text() if path.is_file() else "a directory" for path in paths}
    if found != flushed:
        raise ControlFailed(f"the control's power cut has left {found} instead of {flushed}")


def _flush(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)

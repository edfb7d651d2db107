"""Load and run a program: ``python -m fileserver.cli <name> ...``, as the scripts in ``bin/`` do.

The commands that pip installs, ``quintet-start-cluster`` and so on, begin here as well (see ``pyproject.toml``).

Loading a program takes some tenths of a second. ^C during that time ends the process without a traceback: with exit
status 0 if the program runs servers, as a later ^C does, and otherwise by the signal.
"""

from __future__ import annotations

import atexit
import gc
import os
import signal
import sys
import threading
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Final, NoReturn

from fileserver.host.process.exit_status import Exit
from fileserver.host.process.programs import as_typed
from fileserver.lazy import lasting_objects
from fileserver.platforms import support

PROGRAMS: Final = {
    "start_cluster": "Start a cluster on this machine.",
    "fileserver": "Set up, run or repair one server.",
    "fs": "Read and write files, and operate a cluster.",
    "bench": "Measure the speed of a cluster.",
    "simulate": "Test a simulated cluster with random faults.",
    "torture": "Test a cluster of real processes with random faults.",
}
LAB: Final = frozenset({"bench", "simulate", "torture"})
"""Programs that test and measure the file server. Only a checkout has them."""
_LINUX_ONLY: Final = frozenset({"bench", "torture"})
"""These depend on /proc, on other processes' CPU clocks and on namespaces."""
_TASKS: Final = frozenset({"init", "join", "check", "recover"})
"""The commands of ``bin/fileserver`` that run no server. Their exit status 0 means that they have finished."""


def main() -> None:
    """Run the program that the first argument names."""
    name = sys.argv.pop(1) if len(sys.argv) > 1 else ""
    if name in _available_programs():
        run(name, as_typed(f"bin/{name}"))
    elif name in LAB:
        print(f"{name} isn't installed with the package; run bin/{name} in a checkout of Quintet", file=sys.stderr)
        sys.exit(Exit.UNUSABLE)
    elif name in {"-h", "--help"}:
        print(_usage())
    else:
        problem = f"there is no program {name!r}" if name else "name a program"
        print(f"{_usage()}\n\nError: {problem}", file=sys.stderr)
        sys.exit(Exit.UNUSABLE)


def _available_programs() -> list[str]:
    has_lab = (Path(__file__).parents[1] / "lab/__init__.py").exists()
    return [name for name in PROGRAMS if has_lab or name not in LAB]


def _usage() -> str:
    programs = "".join(f"  {name:15}{PROGRAMS[name]}\n" for name in _available_programs())
    return (
        f"Usage: python -m fileserver PROGRAM [ARGUMENT]...\n\nPrograms:\n{programs}\nEach program has its own --help."
    )


def run(name: str, typed_name: str) -> None:
    """Load and run a program. Its help shows ``typed_name``, the command that the user has typed."""
    refusal = support.needs_unix(typed_name)
    if name in _LINUX_ONLY and {"-h", "--help", "--version"}.isdisjoint(sys.argv[1:]):
        refusal = support.needs_linux(typed_name)
    if refusal and name != "fs":
        print(refusal, file=sys.stderr)
        sys.exit(Exit.UNUSABLE)
    if name == "start_cluster" or (name == "fileserver" and _TASKS.isdisjoint(sys.argv[1:2])):
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: os._exit(0))
    at_interrupt = signal.getsignal(signal.SIGINT)
    # Background jobs of scripts are started with SIGINT ignored, and it must stay ignored.
    if at_interrupt is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    package = "fileserver.lab.cli" if name in LAB else "fileserver.cli"
    with lasting_objects():
        program = import_module(f"{package}.{name}")
    atexit.register(gc.freeze)  # The exiting interpreter would search all that was created since for garbage.
    signal.signal(signal.SIGINT, at_interrupt)
    try:
        program.main(prog_name=typed_name)
    except SystemExit as end:
        if name != "fs" or end.code or threading.active_count() > 1:
            raise
    else:
        return
    _exit_quickly()  # Only now have the exception's frames released their files.


def _exit_quickly() -> NoReturn:
    """Exit with status 0 as Python does, but without freeing each object, which takes 4% of a short command."""
    atexit._run_exitfuncs()  # noqa: SLF001 - there is no public way
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(Exit.OK)


start_cluster = partial(run, "start_cluster", "quintet-start-cluster")
fileserver = partial(run, "fileserver", "quintet-fileserver")
fs = partial(run, "fs", "quintet-fs")

if __name__ == "__main__":
    main()

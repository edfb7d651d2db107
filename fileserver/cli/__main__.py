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
from typing import Final, NoReturn

from fileserver.host.process.exit_status import Exit
from fileserver.host.process.programs import as_typed, installed_name
from fileserver.lazy import lasting_objects
from fileserver.platforms import support

PROGRAMS: Final = {
    "start_cluster": "Start a cluster on this machine.",
    "fileserver": "Set up, run or repair one server.",
    "fs": "Read and write files, and operate a cluster.",
}
_TASKS: Final = frozenset({"init", "join", "check", "recover"})
"""The commands of ``bin/fileserver`` that run no server. Their exit status 0 means that they have finished."""


def main() -> None:
    """Run the program that the first argument names."""
    name = sys.argv.pop(1) if len(sys.argv) > 1 else ""
    if name in PROGRAMS:
        run(name, as_typed(installed_name(name)))
    elif name in {"-h", "--help"}:
        print(_usage())
    else:
        problem = f"there is no program {name!r}" if name else "name a program"
        refuse(f"{_usage()}\n\nError: {problem}")


def _usage() -> str:
    programs = "".join(f"  {name:15}{purpose}\n" for name, purpose in PROGRAMS.items())
    return (
        f"Usage: python -m fileserver PROGRAM [ARGUMENT]...\n\nPrograms:\n{programs}\nEach program has its own --help."
    )


def refuse(why: str) -> NoReturn:
    """Exit without running a program."""
    print(why, file=sys.stderr)
    sys.exit(Exit.UNUSABLE)


def run(name: str, typed_name: str) -> None:
    """Load and run a program. Its help shows ``typed_name``, the command that the user has typed."""
    if name != "fs" and (refusal := support.needs_unix(typed_name)):
        refuse(refusal)
    if name == "start_cluster" or (name == "fileserver" and _TASKS.isdisjoint(sys.argv[1:2])):
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: os._exit(0))
    try:
        launch(f"fileserver.cli.{name}", typed_name)
    except SystemExit as end:
        if name != "fs" or end.code or threading.active_count() > 1:
            raise
    else:
        return
    _exit_quickly()  # Only now have the exception's frames released their files.


def launch(module: str, typed_name: str) -> None:
    """Import a program's module, and call its ``main``."""
    at_interrupt = signal.getsignal(signal.SIGINT)
    # Background jobs of scripts are started with SIGINT ignored, and it must stay ignored.
    if at_interrupt is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    with lasting_objects():
        program = import_module(module)
    atexit.register(gc.freeze)  # The exiting interpreter would search all that was created since for garbage.
    signal.signal(signal.SIGINT, at_interrupt)
    program.main(prog_name=typed_name)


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

"""Run a program of the lab: ``python -m lab.cli <name> ...``, as the scripts in ``bin/`` do."""

from __future__ import annotations

import sys
from typing import Final

from fileserver.cli.__main__ import launch, refuse
from fileserver.platforms import support

PROGRAMS: Final = ("bench", "simulate", "torture")
_LINUX_ONLY: Final = frozenset({"bench", "torture"})
"""These depend on /proc, on other processes' CPU clocks and on namespaces."""


def main() -> None:
    """Run the program that the first argument names."""
    name = sys.argv.pop(1) if len(sys.argv) > 1 else ""
    if name not in PROGRAMS:
        refuse(f"Usage: python -m lab.cli {{{','.join(PROGRAMS)}}} [ARGUMENT]...")
    run(name, f"bin/{name}")


def run(name: str, typed_name: str) -> None:
    """Load and run a program. Its help shows ``typed_name``, the command that the user has typed."""
    only_explains = not {"-h", "--help", "--version"}.isdisjoint(sys.argv[1:])
    check_platform = support.needs_linux if name in _LINUX_ONLY and not only_explains else support.needs_unix
    if refusal := check_platform(typed_name):
        refuse(refusal)
    launch(f"lab.cli.{name}", typed_name)


if __name__ == "__main__":
    main()

"""Runs the lines that a failure has printed: ``python -m tests.product.replay < LINES``.

It starts the two clusters in a temporary directory, and gives the lines to bash, with the functions of
``functions.sh``. On a terminal, you can type them one by one. Those functions call this module with a command.
"""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.product.clusters import PATIENCE_SECONDS, Login, Machine, settings_of
from tests.product.limits import shift_clocks
from tests.product.steps.backups import flip_last_byte
from tests.product.ways import METHODS_WITH_CONTENT, REFUSALS, WAYS, Gateway, Http
from tests.product.world import World
from tests.support.clusters import program_environment

FUNCTIONS = Path(__file__).with_name("functions.sh")


def replay(world: World, lines: str | None, **options: object) -> None:
    """Run lines in a world's next example. Without lines, let the user type them."""
    world.begin()
    world.main.is_spoilt = world.other.is_spoilt = True
    variables = program_environment() | {"PYTHON": sys.executable, "PORT": str(world.ports.first)}
    variables["PATIENCE"] = str(PATIENCE_SECONDS)
    if lines is None:
        subprocess.run(["bash", "--rcfile", FUNCTIONS], cwd=world.directory, env=variables, check=False)
        return
    script = world.directory / "lines.sh"
    script.write_text(f". '{FUNCTIONS}'\nset -v\n{lines}")
    with subprocess.Popen(
        ["bash", script], cwd=world.directory, env=variables, process_group=0, stdin=subprocess.DEVNULL, **options
    ) as shell:
        try:
            os.waitid(os.P_PID, shell.pid, os.WEXITED | os.WNOWAIT)  # An unreaped shell keeps its group id.
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)


def _via(servers: str, way: str, cluster: str, user: str, method: str, *words: str) -> None:
    content = [sys.stdin.buffer.read()] if method in METHODS_WITH_CONTENT else []
    if issubclass(WAYS[way], Gateway):
        with Http(Login.read(Path(cluster), "admin", servers.split(","))) as admin:
            admin.await_gateway()
    with WAYS[way](Login.read(Path(cluster), user, servers.split(","))) as opened:
        try:
            sys.stdout.buffer.write(getattr(opened, method)(*words, *content) or b"")
        except REFUSALS as error:
            sys.exit(repr(error))


def main() -> None:
    match sys.argv[1:]:
        case []:
            with TemporaryDirectory() as directory, World(Path(directory)) as world:
                replay(world, None if sys.stdin.isatty() else sys.stdin.read())
        case ["via", *words]:
            _via(*words)
        case ["rot", file]:
            flip_last_byte(Path(file))
        case ["shift-clocks", file, wall_seconds, monotonic_seconds]:
            shift_clocks(Path(file), int(wall_seconds), int(monotonic_seconds))
        case ["configure", cluster]:
            Machine(Path(cluster, "1"), 0).configure(**settings_of(cluster))
        case ["list-all-servers", directory]:
            machines = [Machine(each, 0) for each in sorted(Path(directory).parent.glob("[0-9]"))]
            machines[0].configure(servers=[each.settings()["servers"][0] for each in machines])
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()

"""Fill the memory of a small machine, and ask it what is wrong, as its owner would."""

from __future__ import annotations

import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import count, islice
from pathlib import Path
from random import Random
from typing import Final

from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.small_machines import MIB, SmallMachine

_PIPELINED_WRITES: Final = 100
_SETTLE_SECONDS: Final = 3
"""Long enough for a server to give back what a burst of writes took."""
_HOLD: Final = "import sys; held = b'x' * int(sys.argv[1]); print(flush=True); sys.stdin.read()"
_INTERPRETER_BYTES: Final = 3 * MIB
_AS_DIGITS: Final = bytes(ord("0") + byte % 10 for byte in range(256))
"""A small file of digits is never sealed, so it fills the memory ten times as fast as other content."""


def hold_memory(machine: SmallMachine, size_bytes: int) -> subprocess.Popen[bytes]:
    """Start a program that takes this much of the machine's memory, as an operating system would."""
    held_bytes = str(size_bytes - _INTERPRETER_BYTES)
    process = machine.spawn(sys.executable, "-c", _HOLD, held_bytes, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    process.stdout.readline()
    return process


def try_fs_on(site: Site, machine: SmallMachine, *arguments: str | Path) -> subprocess.CompletedProcess[bytes]:
    """Run ``bin/fs`` as the admin, in the memory of the server's machine."""
    token = machine.home / "admin-token"
    token.write_text(site.admin_token)
    options = "--servers", machine.address, "--ca", site.tls.ca, "--user", "admin", "--token-file", token
    return machine.run(sys.executable, "-m", "fileserver.cli", "fs", *options, *arguments, stdin=subprocess.DEVNULL)


def fs_on(site: Site, machine: SmallMachine, *arguments: str | Path) -> None:
    """Run ``bin/fs`` as `try_fs_on` does, and expect success."""
    done = try_fs_on(site, machine, *arguments)
    assert done.returncode == 0, (done.stderr[-2000:], memory_problem(machine))


def memory_problem(machine: SmallMachine) -> dict | None:
    """Return what ``health`` says about the machine's memory, if anything."""
    return next((each for each in machine.status()["problems"] if each["kind"].startswith("memory")), None)


@contextmanager
def _writing(site: Site, machine: SmallMachine) -> Iterator[Callable[[list[tuple[str, bytes]]], int]]:
    """Yield a function that pipelines writes without retrying them, and returns how many were accepted."""
    context = ssl.create_default_context(cafile=site.tls.ca)
    plain = socket.create_connection(("127.0.0.1", machine.port), PATIENCE_SECONDS)
    with context.wrap_socket(plain, server_hostname="127.0.0.1") as connection, connection.makefile("rb") as replies:
        connection.sendall(f"auth admin {site.admin_token}\r\n".encode())
        assert replies.readline().startswith(b"OK")

        def write(files: list[tuple[str, bytes]]) -> int:
            requests = (b"write %s %d\r\n%s\r\n" % (name.encode(), len(content), content) for name, content in files)
            connection.sendall(b"".join(requests))
            answers = [replies.readline() for _ in files]
            refusals = [each for each in answers if not each.startswith(b"OK")]
            assert not refusals or b"memory" in refusals[0], refusals[0]
            return len(files) - len(refusals)

        yield write


def write_until_refused(
    site: Site, machine: SmallMachine, names: Iterable[str], size_bytes: int, *, is_sealable: bool = True
) -> int:
    """Write random content until the names run out or memory does. Return the number of accepted writes."""
    noise = Random(0)
    files = ((name, noise.randbytes(size_bytes).translate(None if is_sealable else _AS_DIGITS)) for name in names)
    total = 0
    with _writing(site, machine) as write:
        while batch := list(islice(files, _PIPELINED_WRITES)):
            accepted = write(batch)
            total += accepted
            if accepted < len(batch):
                break
    return total


def fill(site: Site, machine: SmallMachine, names: Iterator[str], size_bytes: int = 4096) -> int:
    """Write files that stay in memory until the refusal outlasts a pause. Return the number of accepted writes."""
    total = 0
    while accepted := write_until_refused(site, machine, names, size_bytes, is_sealable=False):
        total += accepted
        time.sleep(_SETTLE_SECONDS)
    return total


def numbered(folder: str) -> Iterator[str]:
    """Yield names without end, in subfolders of 1,000."""
    return (f"{folder}/{number // 1000}/{number:08}.json" for number in count())


def accepts_writes(site: Site, machine: SmallMachine) -> bool:
    """Try one small write."""
    return write_until_refused(site, machine, ["note"], 5) == 1


def report(moment: str, machine: SmallMachine) -> None:
    """Print the peak since the last report, which ``pytest -s`` shows. Expect that nothing was killed."""
    assert machine.group.oom_kills() == 0, moment
    problem = memory_problem(machine)
    now_mib = machine.group.anonymous_bytes() // MIB
    verdict = f"{problem['message']}. {problem['advice']}" if problem else "no warning"
    figures = f"peak {machine.peak_bytes // MIB} MiB, now {now_mib} MiB"
    print(f"{moment}: {figures}; {verdict}")  # noqa: T201 - the manual quotes these figures
    machine.peak_bytes = 0

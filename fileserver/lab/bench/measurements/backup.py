"""Measures ``backup --into`` against ``get`` and rsync, its memory, and what it costs other clients."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.backup.manifest import MANIFEST
from fileserver.backup.series import LATEST
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.config import Address
from fileserver.lab.bench.local import await_settled, local_servers, process_figure
from fileserver.lab.bench.results import TextTable
from fileserver.model.commands import Write
from fileserver.model.content.contents import as_content

_IN_FLIGHT: Final = 20
_BATCH_BYTES: Final = 4 << 20
_BATCH_FILES: Final = 2000
_SETTLING_SECONDS: Final = 120
_POLL_SECONDS: Final = 0.005


class _Cost(NamedTuple):
    seconds: float
    processor_seconds: float
    peak_bytes: int

    def __str__(self) -> str:
        return f"{self.seconds:.2f} s ({self.processor_seconds:.2f} s of processor time)"


def measure_backups(
    directory: Path, servers: int, files: int, size: int, *, compares: bool, tell: Callable[[str], None]
) -> TextTable:
    """Run the benchmark in an empty directory. Raises ClientError, NotReady and OSError."""
    with local_servers(servers, directory / "data") as cluster:
        address = cluster.config.server(cluster.leader()).client
        fs = sys.executable, "-m", "fileserver.cli.fs", "--servers", str(address)
        backups = directory / "backups"
        copy = directory / "copy"
        backup = *fs, "backup", "--into", str(backups)
        tell(f"writing {files:,} files")
        _write(address, range(files), size)
        await_settled(cluster, _SETTLING_SECONDS)
        tell("making backups")
        first = _cost_of(*backup)
        unchanged = _cost_of(*backup)
        rows = [
            ("first backup", str(first)),
            ("backup without changes", str(unchanged)),
            ("peak memory", f"{max(first.peak_bytes, unchanged.peak_bytes) / 1e6:,.0f} MB"),
        ]
        if compares:
            tell("comparing")
            get = _cost_of(*fs, "get", "files/", str(copy))
            rsync = _cost_of("rsync", "-a", f"--link-dest={copy.absolute()}", f"{copy}/", str(directory / "linked"))
            _write(address, range(0, files, 100), size)
            transferred = _transferred_by(backup)
            added = _added_bytes(backups / LATEST)
            shutil.rmtree(backups)
            rows += [
                ("get", f"{get}; the first backup takes {first.seconds / get.seconds:.2f} times as long"),
                (
                    "rsync --link-dest",
                    f"{rsync}; the backup takes {unchanged.seconds / rsync.seconds:.2f} times as long",
                ),
                ("transferred after 1% has changed", f"{transferred / (files * size):.2%}"),
                ("added, besides the manifest", f"{added / (files * size):.2%}"),
                ("small writes during a first backup", _writes_during(address, backup)),
            ]
    title = f"backups of {files:,} files of {size:,} bytes, {servers} server{'s' * (servers > 1)}"
    return TextTable(title, ("what", "value"), tuple(rows), left=2)


def _write(address: Address, numbers: Iterable[int], size: int) -> None:
    writes = (Write(b"files/%d/%d" % divmod(number, 200), as_content(os.urandom(size))) for number in numbers)
    with Client([address], timeout_seconds=_SETTLING_SECONDS) as client:
        while batch := [*islice(writes, min(_BATCH_BYTES // size + 1, _BATCH_FILES))]:
            run(client.session.call_idempotent(batch))


def _cost_of(*command: str) -> _Cost:
    """Run a program. Its memory is sampled, because the kernel's final figure includes that of its parent."""
    started = time.monotonic()
    before = os.times()
    peak_bytes = 0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            peak_bytes = process_figure(process.pid, "status", "VmHWM") * 1024 or peak_bytes
            time.sleep(_POLL_SECONDS)
    if process.returncode:
        raise OSError(f"{' '.join(command)} has ended with exit status {process.returncode}")
    after = os.times()
    used = after.children_user + after.children_system - before.children_user - before.children_system
    return _Cost(time.monotonic() - started, used, peak_bytes)


def _transferred_by(command: tuple[str, ...]) -> int:
    """Return the bytes that pass the loopback interface while a program runs, including those of other programs."""
    counter = Path("/sys/class/net/lo/statistics/tx_bytes")
    before = int(counter.read_text())
    _cost_of(*command)
    return int(counter.read_text()) - before


def _added_bytes(backup: Path) -> int:
    found = ((path.is_dir(), path.stat()) for path in backup.rglob("*") if path.name != MANIFEST)
    return sum(each.st_blocks * 512 for is_folder, each in found if is_folder or each.st_nlink == 1)


def _writes_during(address: Address, command: tuple[str, ...]) -> str:
    until = time.monotonic() + 2
    alone = _write_rate(address, lambda: time.monotonic() > until)
    with ThreadPoolExecutor() as pool:
        job = pool.submit(_cost_of, *command)
        during = _write_rate(address, job.done)
        job.result()
    return f"{during:,.0f} per second, {during / alone:.0%} of {alone:,.0f}"


def _write_rate(address: Address, is_over: Callable[[], bool]) -> float:
    requests = b"".join(b"write small/%d 5\r\nhello\r\n" % number for number in range(_IN_FLIGHT))
    started = time.monotonic()
    done = 0
    with socket.create_connection((address.host, address.port)) as connection, connection.makefile("rb") as replies:
        while not is_over():
            connection.sendall(requests)
            done += sum(replies.readline().startswith(b"OK") for _ in range(_IN_FLIGHT))
    return done / (time.monotonic() - started)

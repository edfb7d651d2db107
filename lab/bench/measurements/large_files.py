"""Fills a cluster with more content than fits in its memory, and checks that all of it survives three faults.

The crash is SIGKILL for all servers in the middle of writing. On a `VolatileDisk` it is a power cut, which also loses
unflushed data.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path
from threading import Event
from typing import Final

from fileserver.client import Client, ClientError
from fileserver.local_cluster.launcher import READY_SECONDS, LocalCluster
from fileserver.server.blobs.directory import DIRECTORY_NAME
from lab.bench.cpu import CpuMeter
from lab.bench.load.noise import Noise, WrongContent
from lab.bench.local import (
    await_settled,
    children_of,
    local_servers,
    process_figure,
    wait_until,
    written_bytes,
)
from lab.bench.measurements.disk import measure_copies
from lab.bench.results import TextTable
from lab.bench.volatile_disk import VolatileDisk

MIB: Final = 1 << 20
FILE_BYTES: Final = 16 * MIB
_SLOWEST_BYTES_PER_SECOND: Final = 4 * MIB
"""A server that catches up or scrubs more slowly than this is considered stuck."""


def measure_large_files(
    place: Path | VolatileDisk, servers: int, total_bytes: int, memory_bytes: int, tell: Callable[[str], None]
) -> TextTable:
    """Run the benchmark in an empty directory, or on an empty disk. ``tell`` is called with a line about each step.

    Raises:
        WrongContent, ClientError: content was lost or changed, or a request has failed.
        NotReady: a server has ended, or hasn't recovered in time.
        OSError: the directory can't be written to.
    """
    directory, disk = (place, None) if isinstance(place, Path) else (place.path, place)
    meter = CpuMeter()
    tell("measuring the disk")
    limit = measure_copies(directory, servers, seconds=min(10.0, total_bytes / (256 * MIB)))
    large_bytes = total_bytes // 4
    starts = range(large_bytes, total_bytes, FILE_BYTES)
    files = {f"files/{number}": min(FILE_BYTES, total_bytes - start) for number, start in enumerate(starts)}
    settings = {"content_memory_bytes": memory_bytes, "max_file_bytes": max(large_bytes, FILE_BYTES)}
    rows = [("the disk's limit, with one flushed copy for each server", f"{limit / MIB:,.0f} MiB/s")]
    with local_servers(servers, directory / "data", **settings) as cluster:
        run = _Run(cluster, total_bytes)
        run.kill(*cluster.ids)
        empty_seconds = run.start(*cluster.ids)

        for what, part in (
            (f"writing one file of {large_bytes / MIB:,.0f} MiB", {"large": large_bytes}),
            (f"writing the rest in files of {FILE_BYTES // MIB} MiB", files),
        ):
            tell(what)
            speed = sum(part.values()) / run.write(part)
            rows.append((what, f"{speed / MIB:,.0f} MiB/s, {speed / limit:.2f} of the limit"))
        written = max(map(written_bytes, cluster.pids))
        rows.append(("how often a server writes each byte", f"{written / total_bytes:.2f} times"))
        tell("reading")
        rows.append(("reading and comparing everything", f"{run.check(cluster.leader()) / MIB:,.0f} MiB/s"))

        crash = "killing all servers" if disk is None else "cutting the power"
        tell(f"{crash} during a write")
        seconds = run.crash(min(FILE_BYTES, large_bytes), disk)
        rows.append((f"restart after {crash}", f"{seconds:.1f} s, against {empty_seconds:.1f} s when empty"))

        victim, other, *_ = cluster.ids
        tell(f"erasing the disk of server {victim}")
        run.kill(victim)
        shutil.rmtree(cluster.directory_of(victim))
        cluster.directory_of(victim).mkdir(mode=0o700)
        rows.append(("catching up after an erased disk", f"{run.start(victim):.1f} s"))

        tell(f"damaging a file of server {victim}, and reading through it without server {other}")
        speed = run.check_with_damage(victim, without=other)
        rows.append(("reading through that server, with a damaged file and another down", f"{speed / MIB:,.0f} MiB/s"))
        run.kill(*cluster.running)
    rows.append(("peak memory of each server", ", ".join(f"{peak / MIB:,.0f}" for peak in run.peaks.values()) + " MiB"))
    rows.append(("after the faults", f"all {len(run.files):,} files are intact, and the damage is repaired"))
    rows.append(("stolen CPU time", f"{meter.stolen_share():.0%}"))
    title = f"{servers} servers with {memory_bytes // MIB:,} MiB for content hold {total_bytes / MIB:,.0f} MiB"
    return TextTable(title, ("what", "value"), tuple(rows), left=2)


def measure_transfers(cluster: LocalCluster, files: int, size_bytes: int) -> tuple[float, float]:
    """Write files and read them back, without faults; return both speeds in bytes per second."""
    total_bytes = files * size_bytes
    run = _Run(cluster, total_bytes)
    write_seconds = run.write({f"large/{number}": size_bytes for number in range(files)})
    return total_bytes / write_seconds, run.check(cluster.leader())


def _peak_bytes(pid: int) -> int:
    """Return the sum of the peak resident memory of a server and of its gateway."""
    return sum(process_figure(each, "status", "VmHWM") for each in (pid, *children_of(pid))) * 1024


class _Run:
    """A cluster, and what it must hold."""

    def __init__(self, cluster: LocalCluster, total_bytes: int) -> None:
        self.files: Final[dict[str, int]] = {}
        """The size of each file whose write was acknowledged."""
        self.peaks: Final = dict.fromkeys(cluster.ids, 0)
        """The most memory that each server had used when it was killed."""
        self._cluster: Final = cluster
        self._timeout_seconds: Final = READY_SECONDS + total_bytes / _SLOWEST_BYTES_PER_SECOND

    def kill(self, *server_ids: int) -> None:
        """Note the peak memory of servers, and kill them."""
        self._note_peaks(*server_ids)
        self._cluster.kill(*server_ids)

    def _note_peaks(self, *server_ids: int) -> None:
        for each in server_ids:
            with suppress(FileNotFoundError, ProcessLookupError):  # A server ends by itself if its disk fails.
                self.peaks[each] = max(self.peaks[each], _peak_bytes(self._cluster.pid(each)))

    def start(self, *server_ids: int) -> float:
        """Start servers; return the seconds until all have applied the whole log and saved its content."""
        started_at = time.monotonic()
        self._cluster.launch(*server_ids)
        await_settled(self._cluster, self._timeout_seconds)
        return time.monotonic() - started_at

    def write(self, files: Mapping[str, int]) -> float:
        """Write files of these sizes, one at a time; return the seconds until every server has saved them."""
        with Client([self._cluster.leader_address()]) as client:
            started_at = time.monotonic()
            for name, size_bytes in files.items():
                self._write(client, name, size_bytes)
        await_settled(self._cluster, self._timeout_seconds)
        return time.monotonic() - started_at

    def _write(self, client: Client, name: str, size_bytes: int) -> None:
        client.write(name, Noise(name, size_bytes))
        self.files[name] = size_bytes

    def check(self, server_id: int) -> float:
        """Read and compare all files through one server; return the bytes per second."""
        with Client([self._cluster.config.server(server_id).client]) as client:
            started_at = time.monotonic()
            for name, size_bytes in self.files.items():
                expected = Noise(name, size_bytes)
                client.read_into(name, expected)
                expected.check_end()
        return sum(self.files.values()) / (time.monotonic() - started_at)

    def crash(self, size_bytes: int, disk: VolatileDisk | None) -> float:
        """Kill all servers while a client writes files of this size; return how many seconds their restart takes."""
        cluster = self._cluster
        is_over = Event()

        def keep_writing() -> None:
            with Client(cluster.addresses) as client:
                for number in count():
                    self._write(client, f"crash/{number}", size_bytes)
                    if is_over.is_set():
                        return

        with ThreadPoolExecutor(1) as thread:
            writing = thread.submit(keep_writing)
            try:
                wait_until("three more files are written", lambda: "crash/2" in self.files or writing.done(), 60)
                if writing.done():
                    writing.result()
                self._note_peaks(*cluster.ids)
                if disk is not None:
                    disk.cut_power()
                self.kill(*cluster.ids)
            finally:
                is_over.set()
            if disk is not None:
                disk.unmount()
                disk.mount()
            seconds = self.start(*cluster.ids)  # The client is still retrying, and would take long to give up.
            with suppress(ClientError):
                writing.result()
        with Client(cluster.addresses) as client:  # The interrupted write may have been made, but only as a whole.
            self.files.update({entry.name.decode(): size_bytes for entry in client.list("crash/")})
        return seconds

    def check_with_damage(self, victim: int, without: int) -> float:
        """Change a byte on a server's disk, `check` it while another server is down, and wait for the repair."""
        cluster = self._cluster
        self.kill(victim)  # Otherwise it could have the content in memory.
        blobs = sorted((cluster.directory_of(victim) / DIRECTORY_NAME).rglob("*.blob"))
        blob = blobs[len(blobs) // 3]
        intact = blob.read_bytes()
        blob.write_bytes(bytes([intact[0] ^ 1]) + intact[1:])
        self.start(victim)
        self.kill(without)
        speed = self.check(victim)
        wait_until(f"{blob} is repaired", lambda: blob.read_bytes() == intact, self._timeout_seconds)
        for each in cluster.ids:  # A repair would hide that one of the earlier faults has lost content.
            for line in cluster.log_file(each).read_text().splitlines():
                if "content is damaged" in line and not (each == victim and blob.name in line):
                    raise WrongContent(f"server {each} has found other damage: {line}")
        return speed

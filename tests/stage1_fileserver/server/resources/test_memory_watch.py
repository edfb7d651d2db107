"""The free memory, and refusing changes when there is little."""

from __future__ import annotations

import re
import resource
from functools import partial
from pathlib import Path
from random import Random

import pytest
import trio
from trio.testing import MockClock

from fileserver.host.process import heap
from fileserver.host.process.free_memory import FreeMemory, Memory
from fileserver.model.commands import Append, BeginUpload, Proposal, PutPart, Write
from fileserver.model.content.contents import cut
from fileserver.model.errors import NotApplied, Reason
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.server.alone import serve_alone
from fileserver.server.resources import memory_use, memory_watch
from fileserver.server.resources.memory_use import resident_bytes
from fileserver.server.resources.memory_watch import MemoryWatch, cache_bytes_max
from fileserver.store.commands.executor import execute
from fileserver.store.meter import finish
from fileserver.store.store import Store
from fileserver.store.tables.clients import CLIENT_BYTES
from fileserver.store.tables.files.packing_limits import PackingLimits
from tests.support.protocol_client import close_clients, connect
from tests.support.store import commands as do

MIB = 1 << 20
GIB = 1 << 30


def write_tree(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.fixture
def system(tmp_path: Path) -> Path:
    """A machine with 16 GiB, of which half is free, and a process in no group that matters."""
    write_tree(
        tmp_path,
        {
            "proc/meminfo": f"MemTotal: {16 * MIB} kB\nMemAvailable: {8 * MIB} kB\nHugePages_Total: 0\n",
            "proc/self/cgroup": "9:name=systemd:/x\n3:cpu:/y\n0::/\n",
        },
    )
    return tmp_path


def test_the_limit_of_the_machine(system: Path) -> None:
    assert FreeMemory(system).read() == Memory(8 * GIB, 16 * GIB)


@pytest.mark.parametrize("mount", ["sys/fs/cgroup", "sys/fs/cgroup/unified"])
@pytest.mark.parametrize("limited", ["outer/inner", "outer", "."])
def test_the_limit_of_a_control_group(system: Path, mount: str, limited: str) -> None:
    """It may be the group of the process, one around it, or in a container the root."""
    group = f"{mount}/{limited}"
    write_tree(
        system,
        {
            "proc/self/cgroup": "0::/outer/inner\n",
            f"{mount}/outer/inner/memory.max": "max\n",
            f"{group}/memory.max": f"{2 * GIB}\n",
            f"{group}/memory.current": f"{GIB + 300}\n",
            f"{group}/memory.stat": "anon 5\nactive_file 100\ninactive_file 200\n",
        },
    )
    assert FreeMemory(system).read() == Memory(GIB, 2 * GIB)


def test_a_move_to_another_control_group_is_noticed(system: Path) -> None:
    free = FreeMemory(system)
    write_tree(system, {"sys/fs/cgroup/small/memory.max": f"{GIB}\n"})
    assert free.read().total_bytes == 16 * GIB
    write_tree(system, {"proc/self/cgroup": "0::/small\n"})
    assert free.read().total_bytes == GIB


def test_the_limit_of_a_control_group_of_version_1(system: Path) -> None:
    group = "sys/fs/cgroup/memory/some/one"
    write_tree(
        system,
        {
            "proc/self/cgroup": "4:memory:/some/one\n0::/\n",
            f"{group}/memory.limit_in_bytes": str(2 * GIB),
            f"{group}/memory.usage_in_bytes": str(3 * GIB),
            f"{group}/memory.stat": f"inactive_file 1\ntotal_inactive_file {GIB // 2}\ntotal_active_file 0\n",
        },
    )
    assert FreeMemory(system).read() == Memory(0, 2 * GIB)


V1 = "sys/fs/cgroup/memory"
NO_LIMIT = str(2**63 - 4096)
LAYOUTS = {
    "a limit around a container, version 1": {
        "proc/self/cgroup": "4:memory:/ecs/task/container\n",
        f"{V1}/memory.limit_in_bytes": NO_LIMIT,
        f"{V1}/memory.usage_in_bytes": str(GIB),
        f"{V1}/memory.stat": f"hierarchical_memory_limit {2 * GIB}\n",
    },
    "caches of inodes and names, version 1": {
        "proc/self/cgroup": "4:memory:/\n",
        f"{V1}/memory.limit_in_bytes": str(2 * GIB),
        f"{V1}/memory.usage_in_bytes": str(GIB + 800 * MIB),
        f"{V1}/memory.kmem.usage_in_bytes": str(800 * MIB),
        f"{V1}/memory.stat": f"total_rss {GIB}\n",
    },
    "caches of inodes and names, version 2": {
        "sys/fs/cgroup/memory.max": str(2 * GIB),
        "sys/fs/cgroup/memory.current": str(GIB + 800 * MIB),
        "sys/fs/cgroup/memory.stat": f"shmem {MIB}\nslab_reclaimable {800 * MIB}\nslab_unreclaimable {MIB}\n",
    },
    "a service in a container that shares the host's names of groups": {
        "proc/self/cgroup": "4:memory:/docker/1f/quintet.service\n",
        "proc/self/mountinfo": f"36 32 0:33 /docker/1f /{V1} ro master:7 - cgroup cgroup rw,memory\n",
        f"{V1}/quintet.service/memory.limit_in_bytes": str(2 * GIB),
        f"{V1}/quintet.service/memory.usage_in_bytes": str(GIB),
        f"{V1}/quintet.service/memory.stat": "",
    },
    "an unusual mount point": {
        "proc/self/cgroup": "0::/a:b\n",
        "proc/self/mountinfo": "1 0 8:1 / / rw - ext4  rw\n42 1 0:39 / /my\\040groups rw - cgroup2 none rw\n",
        "my groups/a:b/memory.max": str(2 * GIB),
        "my groups/a:b/memory.current": str(GIB),
        "my groups/a:b/memory.stat": "",
    },
    "carriage returns in the names of other mounts": {
        "proc/self/mountinfo": "1 0 8:1 /data\r /data rw - ext4 /dev/sda1 rw\n2 1 0:9 / /tmp rw - tmpfs none\r rw\n",
        "sys/fs/cgroup/memory.max": str(2 * GIB),
        "sys/fs/cgroup/memory.current": str(GIB),
    },
    "a sandbox without statistics": {
        "proc/self/cgroup": "4:cpu,memory:/\n",
        f"{V1}/memory.limit_in_bytes": str(2 * GIB),
        f"{V1}/memory.usage_in_bytes": str(GIB),
    },
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_one_of_two_gibibytes_is_free(system: Path, layout: str) -> None:
    write_tree(system, LAYOUTS[layout])
    assert FreeMemory(system).read() == Memory(GIB, 2 * GIB)


def test_a_kernel_without_control_groups(system: Path) -> None:
    (system / "proc/self/cgroup").unlink()
    assert FreeMemory(system).read() == Memory(8 * GIB, 16 * GIB)


def test_limits_are_followed_when_they_change(system: Path) -> None:
    """There may be none at first, and the process may be moved to another group."""
    free = FreeMemory(system)
    group = "sys/fs/cgroup/some"
    files = {"memory.max": "max", "memory.high": "max", "memory.current": str(GIB), "memory.stat": "anon 5"}
    write_tree(system, {f"{group}/{name}": text for name, text in files.items()})
    assert free.read() == Memory(8 * GIB, 16 * GIB)
    write_tree(system, {"proc/self/cgroup": "0::/some\n"})
    for name, limit in {"memory.max": 3 * GIB, "memory.high": 2 * GIB}.items():
        write_tree(system, {f"{group}/{name}": str(limit)})
        assert free.read() == Memory(limit - GIB, limit)
    write_tree(system, {f"{group}/memory.high": "max", f"{group}/memory.max": str(6 * GIB)})
    assert free.read() == Memory(5 * GIB, 6 * GIB)


@pytest.mark.parametrize(("kind", "used_pages"), [(resource.RLIMIT_AS, 100), (resource.RLIMIT_DATA, 70)])
def test_the_limits_of_the_process(system: Path, monkeypatch: pytest.MonkeyPatch, kind: int, used_pages: int) -> None:
    limits = {kind: (GIB, resource.RLIM_INFINITY)}
    unlimited = (resource.RLIM_INFINITY, resource.RLIM_INFINITY)
    monkeypatch.setattr(resource, "getrlimit", lambda wanted: limits.get(wanted, unlimited))
    write_tree(system, {"proc/self/statm": "100 50 20 10 0 70 0\n"})
    monkeypatch.setattr(heap, "reusable_bytes", lambda: 1000)
    free = FreeMemory(system)
    assert free.read() == Memory(GIB - used_pages * resource.getpagesize() + 1000, GIB)
    limits.clear()
    assert free.read() == Memory(8 * GIB, 16 * GIB)


def test_a_machine_that_never_promises_too_much(system: Path) -> None:
    memory = {"MemTotal": 16 * MIB, "MemAvailable": 8 * MIB, "CommitLimit": 7 * MIB, "Committed_AS": 4 * MIB}
    write_tree(system, {"proc/meminfo": "".join(f"{name}: {kibibytes} kB\n" for name, kibibytes in memory.items())})
    for mode, free_bytes in {"0": 8 * GIB, "1": 8 * GIB, "2": 3 * GIB}.items():
        write_tree(system, {"proc/sys/vm/overcommit_memory": f"{mode}\n"})
        assert FreeMemory(system).read() == Memory(free_bytes, 16 * GIB)


@pytest.mark.parametrize(
    ("size", "machine_bytes", "free_bytes"),
    [(7 * GIB, 16 * GIB, 14 * GIB), (MIB, 16 * GIB, 8 * GIB), (7 * GIB, 64 * GIB, 8 * GIB)],
    ids=["large", "below its minimum", "of a container's host"],
)
def test_the_cache_of_zfs_counts_as_free(system: Path, size: int, machine_bytes: int, free_bytes: int) -> None:
    numbers = {"c_min": GIB, "size": size, "data_size": 1, "memory_all_bytes": machine_bytes}
    lines = ["9 1 0x01 4 1088 1000 2000", f"{'name':31} type data", *(f"{k:31} 4    {v}" for k, v in numbers.items())]
    write_tree(system, {"proc/spl/kstat/zfs/arcstats": "\n".join(lines) + "\n"})
    assert FreeMemory(system).read() == Memory(free_bytes, 16 * GIB)


def test_a_limit_above_the_memory_of_the_machine_is_ignored(system: Path) -> None:
    write_tree(system, {"sys/fs/cgroup/memory.max": str(2**63 - 4096)})
    assert FreeMemory(system).read() == Memory(8 * GIB, 16 * GIB)


@pytest.mark.parametrize(
    ("memory", "is_short"),
    [
        (Memory(GIB + 1, 64 * GIB), False),
        (Memory(GIB - 1, 64 * GIB), True),
        (Memory(600 * MIB, 2 * GIB), False),
        (Memory(500 * MIB, 2 * GIB), True),
        (Memory(257 * MIB, GIB), False),
        (Memory(255 * MIB, GIB), True),
        (Memory(129 * MIB, 512 * MIB), False),
        (Memory(127 * MIB, 512 * MIB), True),
    ],
)
def test_changes_are_refused_when_the_reserve_is_used(memory: Memory, is_short: bool) -> None:
    watch = MemoryWatch()
    watch.update(memory, 100 * MIB)
    assert watch.refusal == (NotApplied(Reason.MEMORY_FULL) if is_short else None)


def test_a_refusal_outlasts_small_fluctuations() -> None:
    now = 0
    watch = MemoryWatch(lambda: now)

    def is_refused(free_mib: int) -> bool:
        watch.update(Memory(free_mib * MIB, 512 * MIB), 100 * MIB)
        return watch.refusal is not None

    for now in range(60):
        assert is_refused(130 if now % 5 else 127)
    now += memory_watch.RESUME_SECONDS
    assert not is_refused(130)
    assert is_refused(127)
    assert not is_refused(150)


@pytest.mark.parametrize(("free_mib", "has_room"), [(200, True), (100, True), (33, True), (31, False)])
def test_recovery_may_use_three_quarters_of_the_reserve(free_mib: int, *, has_room: bool) -> None:
    watch = MemoryWatch()
    watch.update(Memory(free_mib * MIB, 512 * MIB), 100 * MIB)
    assert watch.has_room_for_recovery is has_room


def test_memory_of_deleted_files_can_be_used_again() -> None:
    watch = MemoryWatch()
    little = Memory(GIB // 2, 64 * GIB)
    watch.update(little, 10 * GIB)
    assert watch.refusal is not None
    watch.update(little, 9 * GIB)
    assert watch.refusal is None
    watch.update(little, 10 * GIB)
    assert watch.refusal is not None
    watch.update(Memory(2 * GIB, 64 * GIB), 10 * GIB)
    assert watch.refusal is None


def test_the_measurement_overrules_the_estimate() -> None:
    """The files seem to take less than they did, and yet the free memory keeps falling."""
    watch = MemoryWatch()
    watch.update(Memory(2 * GIB, 64 * GIB), 10 * GIB)
    watch.update(Memory(GIB - MIB, 64 * GIB), GIB)
    assert watch.refusal is None
    watch.update(Memory(800 * MIB, 64 * GIB), GIB)
    assert watch.refusal is not None
    watch.update(Memory(800 * MIB, 64 * GIB), GIB // 2)
    assert watch.refusal is None


def test_clients_count_until_they_are_forgotten() -> None:
    store = Store()
    for number in range(3000):
        store.clients.record(b"%d" % number, 1, 0, 0)
    assert resident_bytes(store, has_disk=True) == 3000 * CLIENT_BYTES
    store.advance(3600 * 1_000_000)
    assert resident_bytes(store, has_disk=True) == 0, "only new clients remove them, and those would be refused"


def test_what_was_last_appended_to_large_files_counts() -> None:
    store = Store()
    store.upgrade(2)
    for command in (Write(b"log", cut(bytes(MIB))), Append(b"log", bytes(100_000), GIB)):
        finish(execute(store, 1, Proposal((command,))))
    assert 100_000 < resident_bytes(store, has_disk=True) - memory_use.BLOB_BYTES < 101_000
    finish(execute(store, 1, Proposal((Write(b"log", b""),))))
    assert resident_bytes(store, has_disk=True) == memory_use.FILE_BYTES + memory_use.BLOB_BYTES


def test_parts_count_unless_they_are_sealed() -> None:
    store = Store()
    store.upgrade(4)
    parts = [PutPart(b"f", b"id", number, bytes([number]) * 100_000, GIB, ()) for number in range(1, 201)]
    for index, command in enumerate([BeginUpload(b"f", b"id", ()), *parts], 1):
        finish(execute(store, index, Proposal((command,))))
    assert store.multipart.content_bytes == 20_000_000
    assert resident_bytes(store, has_disk=True) // MIB == 8


def test_the_cache_is_given_up_before_changes_are_refused() -> None:
    watch = MemoryWatch()
    watch.update(Memory(GIB // 2, 64 * GIB), 100 * MIB, cached_bytes=GIB)
    assert watch.refusal is None
    assert cache_bytes_max(Memory(GIB // 2, 64 * GIB), GIB) == 768 * MIB
    assert cache_bytes_max(Memory(2 * GIB - MIB, 64 * GIB), GIB) == GIB - MIB
    assert cache_bytes_max(Memory(GIB, 64 * GIB), MIB) == 0


@pytest.mark.parametrize(("total_bytes", "wanted_bytes"), [(GIB, 256 * MIB), (2 * GIB, GIB)])
def test_a_server_with_little_memory_has_a_cache(total_bytes: int, wanted_bytes: int) -> None:
    cached_bytes = 0
    for _ in range(30):
        memory = Memory(total_bytes - 100 * MIB - cached_bytes, total_bytes)
        cached_bytes = cache_bytes_max(memory, cached_bytes)
    assert cached_bytes >= wanted_bytes
    without_cache = MemoryWatch()
    without_cache.update(memory, MIB)
    assert without_cache.refusal is None


def test_the_cache_is_reported_as_free_memory() -> None:
    watch = MemoryWatch()
    watch.update(Memory(640 * MIB, GIB), MIB, cached_bytes=256 * MIB)
    assert watch.free_bytes == 896 * MIB


def test_the_caches_of_five_servers_share_a_machine() -> None:
    cached_bytes = 0
    for _ in range(20):
        cached_bytes = cache_bytes_max(Memory(16 * GIB - 5 * cached_bytes, 16 * GIB), cached_bytes)
        assert 5 * cached_bytes <= 14 * GIB
    assert 5 * cached_bytes > 13 * GIB


def test_large_files_count_only_without_a_disk() -> None:
    store = Store()
    store.upgrade(3)
    for command in (Write(b"small", bytes(1000)), Write(b"large", cut(bytes(MIB)))):
        finish(execute(store, 1, Proposal((command,))))
    assert 0 <= resident_bytes(store, has_disk=True) - (1000 + 2 * memory_use.FILE_BYTES + memory_use.BLOB_BYTES) < 100
    assert resident_bytes(store, has_disk=False) == 1000 + MIB + 2 * memory_use.FILE_BYTES


async def test_checks_are_more_frequent_when_there_is_less(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A check that fails is repeated."""
    answers = [*(free and Memory(free * GIB, 64 * GIB) for free in (8, 1, None, 8, 50, 1))]
    times: list[float] = []

    class Scripted:
        def read(self) -> Memory:
            now = round(trio.current_time() - started_at, 3)
            if now not in times:  # A check that finds little trims the heap, and measures again.
                times.append(now)
            answer = answers[len(times) - 1]
            if answer is None:
                raise OSError("too many open files")
            return answer

    monkeypatch.setattr(memory_watch, "FreeMemory", Scripted)
    started_at = trio.current_time()
    with trio.move_on_after(2.05):
        await MemoryWatch().watch(Store())
    assert times == [0, 0.4, 0.5, 0.6, 1, 2]


async def test_a_system_without_the_numbers_is_not_watched(system: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (system / "proc/meminfo").write_text("MemTotal: 5 kB\nMemFree: 1 kB\n")
    monkeypatch.setattr(memory_watch, "FreeMemory", partial(FreeMemory, system))
    await MemoryWatch().watch(Store())


async def test_clients_can_still_read_touch_and_delete(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    free_bytes = GIB

    class AlmostFull:
        def read(self) -> Memory:
            return Memory(free_bytes, 16 * GIB)

    monkeypatch.setattr(memory_watch, "FreeMemory", AlmostFull)
    monkeypatch.setattr(memory_watch, "CHECK_SECONDS_MIN", 0.001)
    port: int = await nursery.start(lambda task_status: serve_alone(port=0, task_status=task_status))
    client = await connect(port)
    assert await client.ask(b"write x 1 100\r\n1\r\n") == b"OK 1\r\n"
    free_bytes = MIB
    while b'"memory_full": true' not in await client.ask(b"status\r\n"):
        pass
    for refused in (b"write x 1\r\n2\r\n", b"append x 1\r\n2\r\n", b"cas x 1 1\r\n2\r\n"):
        assert (await client.ask(refused)).startswith(b"ERR_INTERNAL not applied: this server's memory is nearly full")
    assert re.fullmatch(rb"CONTENTS 1 1 (100|[1-9]\d)\r\n1\r\n", await client.ask(b"read x\r\n"))  # Real time passes.
    assert await client.ask(b"touch x 50\r\n") == b"OK 1\r\n"
    for change, outcome in (b"touch x 50", b"OK 1\r\n"), (b"write x 1\r\n2", b"ERR_INTERNAL not applied"):
        for request in b"begin", b"check x 1", change:  # Locks are renewed in a transaction.
            await client.ask(request + b"\r\n")
        assert (await client.ask(b"commit\r\n")).startswith(outcome)
    assert await client.ask(b"delete x\r\n") == b"OK\r\n"
    close_clients()


async def test_changes_are_accepted_again_after_scattered_deletes_of_packed_files(
    autojump_clock: MockClock, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = Store(packing=PackingLimits(unpacked_min=0, unpacked_max=0))
    store.upgrade(SUPPORTED_VERSION)
    rng = Random(1)
    names = sorted(b"%064x" % rng.getrandbits(256) for _ in range(640))
    do.run(store, *(do.write(name, rng.randbytes(16)) for name in names))
    monkeypatch.setattr(FreeMemory, "read", lambda _self: Memory(500 * MIB, 2 * GIB))
    watch = MemoryWatch()
    nursery.start_soon(watch.watch, store)
    await trio.sleep(1)
    assert watch.refusal == NotApplied(Reason.MEMORY_FULL)
    do.run(store, *map(do.delete, names[::4]))
    await trio.sleep(1)
    assert watch.refusal is None

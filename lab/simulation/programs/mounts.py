"""Machines that mount one folder with the product's file system, and run processes in it.

A mount is paused, sometimes for longer than its lease. It is killed or unmounted, and then mounted again. The processes
change a small tree, append to a log that gets rotated, and write to a shared file with and without locks.
"""

from __future__ import annotations

import errno
import os
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from random import Random
from stat import S_IFDIR, S_IFLNK, S_IFREG
from typing import Final, TypeVar

import attrs

from fileserver.client.errors import BadRequestError, ClientError, LockHeldError, NoSuchFileError, VersionError
from fileserver.client.session import EagerSession, Flag, Reply
from fileserver.mount.file_system import FileSystem
from fileserver.mount.interface import FileLock, Process
from fileserver.mount.lease import LEASE_SECONDS
from fileserver.mount.options import MountOptions
from fileserver.protocol.requests import Request
from lab.simulation.checks.mounts import CELL_BYTES, UNCERTAIN, Action, Call, Holder, Verb
from lab.simulation.checks.names import DATA, FLOCKED, LOG, OLD_LOG
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.driver import SimulatedDriver
from lab.simulation.programs.kernel import Kernel, OpenFile
from lab.simulation.programs.program import THINK_US_MAX, TIMEOUT_SECONDS, Program

T = TypeVar("T")
LEAVES: Final = (b"a", b"b", b"f", b"f.txt")
"""The first two are mostly directories, and the others mostly files."""
PATHS_ENOUGH: Final = 8
SHARED: Final = b"tmp"
CELLS: Final = 6
"""Writes go to this many positions, and locks cover as many bytes."""
PROMPT_SECONDS: Final = 0.3
"""How soon an open file follows a change, if nothing is faulty."""
TRUST_SECONDS: Final = 5
"""How long a mount with ``--cached`` may lag behind, whatever is faulty."""
PAUSE_US_MAX: Final = 14_000_000
WATCH_LAGS_US: Final = (0, 50_000, 700_000)
LIFE_SECONDS_MAX: Final = 40


class _Session(EagerSession):
    """Tells a kernel when the cluster answers. Renewals of the lease don't count, since no call waits for them."""

    kernel: Kernel
    clock: SimulatedDriver

    async def call(self, request: Request, timeout_seconds: float | None = None) -> Reply:
        try:
            reply = await super().call(request, timeout_seconds)
        except (NoSuchFileError, VersionError, BadRequestError, LockHeldError):
            self.kernel.answered_us = self.clock.awake_us
            raise
        self.kernel.answered_us = self.clock.awake_us
        return reply


class Mount:
    """One run of ``bin/fs mount``, and its kernel."""

    def __init__(
        self,
        environment: Environment,
        servers: Mapping[int, SimulatedServer],
        name: str,
        *,
        has_faults: bool,
        is_cached: bool = False,
    ) -> None:
        """Prepare a mount with a unique name."""
        self.environment: Final = environment
        self.name: Final = name
        self.is_cached: Final = is_cached
        self.oldest_state = 0
        """No cache may show an earlier state of the checker."""
        self._states: Final[deque[tuple[int, int]]] = deque()
        """The times of recent calls, each with the state then."""
        self.driver: Final = SimulatedDriver(environment, servers, f"{name} {environment.seed}")
        self.driver.stalls /= 10  # It wakes up far more often than other programs.
        self.driver.mishaps /= 3
        self.driver.watch_lag_us = self.driver.rng.choice(WATCH_LAGS_US)
        self.has_faults = True
        if not has_faults:
            self.heal()
        options = environment.options
        links = environment.options.link_quality
        is_slow = options.pass_us or options.turn_us or options.apply_us or links.delay_us_max > 2_000 or links.sites
        is_hindered = is_slow or environment.load.limits_mounts
        self.is_calm = not (has_faults or options.faults or links.loss or links.long_delays or is_hindered)
        """Whether nothing excuses an error or a delay."""
        timeout_seconds = self.driver.rng.choice(TIMEOUT_SECONDS)
        self.kernel: Final = Kernel(self.driver, timeout_seconds)
        self._session: Final = _Session(self.driver, self.driver.addresses, timeout_seconds, name.encode())
        self._session.kernel = self.kernel
        self._session.clock = self.driver
        environment.consistency.mounts.add(name.encode())
        folder = environment.load.names.mounted
        mounted = MountOptions(
            folder, date_ns=lambda: environment.loop.now_us * 1000, report=partial(self.tell, "mount")
        )
        self.kernel.file_system = FileSystem(self._session, self.kernel, mounted._replace(is_cached=is_cached))

    def age_caches(self, state: int) -> None:
        """Note the present state, and advance `oldest_state` to what the watch must have brought by now."""
        now_us = self.environment.loop.now_us
        self._states.append((now_us, state))
        while self._states[0][0] < now_us - (PROMPT_SECONDS if self.is_calm else TRUST_SECONDS) * 1e6:
            self.oldest_state = max(self.oldest_state, self._states.popleft()[1])

    def tell(self, kind: str, what: str) -> None:
        """Note an event."""
        self.environment.tell(kind, self.name, what)

    def heal(self) -> None:
        """Cause no more faults on this machine."""
        self.has_faults = False
        self.driver.heal()

    def pause(self, us_min: int = 0) -> None:
        """Stop the machine for a while, unless its faults have ended."""
        if self.has_faults:
            self.tell("fault", f"pauses for {(pause_us := self.driver.rng.randrange(us_min, PAUSE_US_MAX))} us")
            self.driver.stall(pause_us)

    def kill(self) -> None:
        """End the mount and its processes at once."""
        self.driver.kill()
        self.kernel.file_system.discard_edits()

    async def unmount(self) -> None:
        """End the mount after its processes, and check that nothing is left of it."""
        await self.kernel.drop_caches()
        await self.kernel.file_system.close()
        await self._session.close()
        await self.kernel.settle()
        await self.driver.sleep(PROMPT_SECONDS)
        if len(self.driver.tasks) > 1 or self.driver.channels:
            tasks = [task.name for task in self.driver.tasks]
            raise Violation(f"{self.name} ends with the tasks {tasks} and {len(self.driver.channels)} connections")
        if self.is_calm and self.name in self.environment.consistency.lessees():
            raise Violation(f"{self.name} ends without ending its lease")


@attrs.define
class Descriptor:
    """An open file, and what the checker needs to know of it."""

    file: OpenFile
    number: int
    since: int
    """The state that reads have to show at least."""
    unsaved: list[Action]
    opened: int = attrs.field(default=attrs.Factory(lambda self: self.since, takes_self=True))
    """The same for a file that is gone."""


class CheckedProcess:
    """Makes system calls, and tells the checker about them."""

    def __init__(self, mount: Mount, pid: int) -> None:
        """Prepare a process on a mount."""
        self.mount: Final = mount
        self._pid: Final = pid
        self._kernel: Final = mount.kernel
        self._checker: Final = mount.environment.mounts
        self._holder: Holder | None = None

    def _begin(self, verb: Verb, *paths: bytes, flags: int = 0, kind: int = S_IFREG) -> tuple[Call, Process]:
        call = self._checker.begins(self.mount.name, self._holder, verb, paths, flags)
        self._checker.kinds[call.number] = kind
        if self.mount.is_cached:
            self.mount.age_caches(call.since)
            self._checker.lags(call, self.mount.oldest_state)
        self._tell(f"{verb} {b' '.join(paths).decode()}, flags {flags:#o}, number {call.number}")
        return call, Process(self._pid, call.number, 0)

    def _tell(self, what: str) -> None:
        self.mount.tell("syscall", f"process {self._pid}: {what}")

    async def _result(self, result: Awaitable[T], call: Call | None = None, expected: int = errno.ESTALE) -> T:
        try:
            value = await result
        except OSError as error:
            self._tell(str(error))
            is_excused = error.errno in UNCERTAIN and not self.mount.is_calm
            is_excused |= error.errno == errno.EDQUOT and self.mount.environment.load.limits_mounts
            if not is_excused and (error.errno in UNCERTAIN if call else error.errno != expected):
                raise Violation(f"a call on {self.mount.name} fails without a reason: {error!r}") from error
            if call:
                self._checker.fails(call, error.errno)
            raise
        self._tell("done")
        return value

    async def _change(self, result: Awaitable[None], call: Call) -> None:
        await self._result(result, call)
        self._checker.succeeds(call)

    async def make(self, path: bytes, kind: int = S_IFDIR) -> None:
        """Make a directory or a symbolic link."""
        call, process = self._begin("make", path, kind=kind)
        await self._change(self._kernel.make(process, path, kind | 0o777, b"" if kind == S_IFDIR else b"far"), call)

    async def remove(self, path: bytes, *, is_directory: bool = False) -> None:
        """Remove a file or a directory."""
        call, process = self._begin("rmdir" if is_directory else "unlink", path)
        await self._change(self._kernel.remove(process, path, is_directory=is_directory), call)

    async def rename(self, path: bytes, new_path: bytes, *, may_replace: bool = True) -> None:
        """Give something another path."""
        call, process = self._begin("rename", path, new_path, flags=0 if may_replace else os.O_EXCL)
        await self._change(self._kernel.rename(process, path, new_path, may_replace=may_replace), call)

    async def list_directory(self, path: bytes) -> list[bytes]:
        """Return the names in a directory."""
        call, process = self._begin("list", path)
        directory, leaves = await self._result(self._kernel.list_directory(process, path), call)
        self._checker.lists(call, directory.stat.uid, leaves)
        return leaves

    async def size_of(self, path: bytes) -> int:
        """Return the size that ``stat`` shows. The model doesn't check it, since it may lag behind other machines."""
        return (await self._kernel.stat(Process(self._pid, 0, 0), path)).size

    @asynccontextmanager
    async def open(self, path: bytes, flags: int) -> AsyncIterator[Descriptor]:
        """Open a file, and close it after the block."""
        call, process = self._begin("open", path, flags=flags)
        file = await self._result(self._kernel.open(process, path, flags), call)
        number = self._checker.number_of(file.inode.stat)
        descriptor = Descriptor(file, number, call.since, [call] if flags & os.O_TRUNC else [])
        self._checker.succeeds(call, descriptor.number)
        try:
            yield descriptor
        finally:
            if not self.mount.driver.has_ended:
                self._tell(f"close {descriptor.number}")
                await self._save(descriptor, self._kernel.close(file))

    async def read(self, descriptor: Descriptor) -> bytes:
        """Return the whole content."""
        self._tell(f"read {descriptor.number}")
        content = await self._result(self._kernel.read(descriptor.file))
        since = descriptor.opened if self._checker.is_gone(descriptor.number) else descriptor.since
        self._checker.reads(self.mount.name, descriptor.number, since, content)
        return content

    async def write(self, descriptor: Descriptor, position: int | None, length: int = 1) -> bytes:
        """Write a new cell at a position, or append some. Return the bytes."""
        write = self._checker.writes(self.mount.name, self._holder, descriptor.number, position, length)
        data = b"".join(write.cells)
        self._tell(f"write {data.decode()} to {descriptor.number} at {position}")
        await self._edit(descriptor, self._kernel.write(descriptor.file, (position or 0) * CELL_BYTES, data), write)
        return data

    async def truncate(self, descriptor: Descriptor, cells: int) -> None:
        """Change the size of a file."""
        call = self._checker.truncates(self.mount.name, self._holder, descriptor.number)
        self._tell(f"truncate {descriptor.number} to {cells}")
        await self._edit(descriptor, self._kernel.truncate(descriptor.file, cells * CELL_BYTES), call)

    async def _edit(self, descriptor: Descriptor, result: Awaitable[None], action: Action) -> None:
        await self._result(result)
        descriptor.unsaved.append(action)

    async def fsync(self, descriptor: Descriptor) -> None:
        """Save a file."""
        self._tell(f"fsync {descriptor.number}")
        await self._save(descriptor, self._kernel.fsync(descriptor.file))

    async def _save(self, descriptor: Descriptor, result: Awaitable[None]) -> None:
        unsaved, descriptor.unsaved = descriptor.unsaved, []  # An error is reported only once.
        await self._result(result)
        self._checker.saved(descriptor.number, unsaved)

    @asynccontextmanager
    async def lock(
        self, descriptor: Descriptor, lock: FileLock, wait_seconds: float, *, guarded: Descriptor | None = None
    ) -> AsyncIterator[None]:
        """Hold a lock during a block. From then on, reads of ``guarded`` must show what earlier holders wrote."""
        lock = lock._replace(owner=self._pid, pid=self._pid)
        holder = self._checker.wants(self.mount.name, descriptor.number, lock)
        self._tell(f"lock {descriptor.number} {lock}")
        refusal = errno.EINTR if wait_seconds else errno.EAGAIN
        await self._result(self._kernel.lock(descriptor.file, lock, wait_seconds), expected=refusal)
        self._checker.holds(holder)
        if guarded is not None:
            guarded.since = max(guarded.since, self._checker.promised_state(holder, guarded.number))
        self._holder = holder
        self.mount.oldest_state = max(self.mount.oldest_state, self._checker.handed_over(holder))
        try:
            yield
        finally:
            if not self.mount.driver.has_ended:
                self._checker.releases(holder)
                self._holder = None
                self._tell("unlock")
                await self._result(self._kernel.unlock(descriptor.file, lock))


class _RandomProcess(CheckedProcess):
    def __init__(self, mount: Mount, pid: int) -> None:
        super().__init__(mount, pid)
        self._paths: dict[bytes, int] = {}
        """What the tree had a moment ago. Caches may still have these names."""

    @property
    def _rng(self) -> Random:
        return self.mount.driver.rng

    async def act(self) -> None:
        activities = (
            self._change_names,
            self._share_directory,
            self._edit_file,
            self._log,
            self._use_locks,
            self._follow,
        )
        if self._rng.random() < 0.5:
            self._paths = self._checker.paths()
        await self._use_caches()
        with suppress(OSError):
            await self._rng.choices(activities, self.mount.environment.load.mount_weights)[0]()

    async def _use_caches(self, shared: bytes = DATA) -> None:
        """Read and list, as the programs on a mount with ``--cached`` mostly do."""
        if self.mount.is_cached:
            rng = self._rng
            with suppress(OSError):
                await self.list_directory(rng.choice((b"", self._old_path(S_IFDIR))))
            with suppress(OSError):
                path = rng.choice((shared, LOG, self._old_path(S_IFREG), self._new_path(S_IFREG)))
                async with self.open(path, os.O_RDONLY) as file:
                    await self.read(file)

    async def _think(self) -> None:
        await self.mount.driver.sleep(1.5e6 ** self._rng.random() / 1e6)

    def _old_path(self, *kinds: int) -> bytes:
        """Return a path in the tree that has just existed. Races are likely, since there are few."""
        paths = [path for path, number in self._paths.items() if self._checker.kinds[number] in kinds]
        return self._rng.choice([path for path in paths if path.partition(b"/")[0] in LEAVES] or LEAVES)

    def _new_path(self, kind: int) -> bytes:
        rng = self._rng
        usual_leaves = LEAVES[:2] if kind == S_IFDIR else LEAVES[2:]
        leaf = rng.choice(LEAVES if rng.random() < 0.1 else usual_leaves)
        return leaf if rng.random() < 0.4 else self._old_path(S_IFDIR) + b"/" + leaf

    async def _change_names(self) -> None:
        rng = self._rng
        kind = self._rng.choice((S_IFDIR, S_IFREG))
        old = self._old_path(kind, kind if kind == S_IFDIR else S_IFLNK)
        new = self._new_path(kind)
        match rng.choices(range(4), (2, 4, 6 if len(self._checker.paths()) > PATHS_ENOUGH + 4 else 2, 1))[0]:
            case 0:
                await self.make(new, S_IFDIR if kind == S_IFDIR or rng.random() < 0.7 else S_IFLNK)
            case 1 if old != new:
                await self.rename(old, new, may_replace=rng.random() < 0.8)
            case 2:
                await self.remove(old, is_directory=kind == S_IFDIR)
            case _:
                await self.list_directory(old if kind == S_IFDIR else b"")

    async def _share_directory(self) -> None:
        """Use a directory that everybody makes, empties and removes."""
        with suppress(FileExistsError):
            await self.make(SHARED)
        await self._think()
        with suppress(FileExistsError):
            await self.make(SHARED + b"/f", S_IFLNK)
        await self.remove(SHARED + b"/f")
        await self.remove(SHARED, is_directory=True)

    async def _edit_file(self) -> None:
        rng = self._rng
        flags = rng.choice((0, 0, os.O_TRUNC, os.O_CREAT, os.O_CREAT | os.O_EXCL, os.O_CREAT | os.O_TRUNC))
        path = self._new_path(S_IFREG) if flags & os.O_CREAT else self._old_path(S_IFREG)
        async with self.open(path, os.O_RDWR | flags) as file:
            for _ in range(rng.randint(1, 4)):
                if rng.random() < 0.1:
                    await self.truncate(file, rng.randrange(CELLS))
                await self._use(file)

    async def _use(self, file: Descriptor, *, may_write: bool = True) -> None:
        if self._rng.random() < 0.5:
            await self.read(file)
        if may_write and self._rng.random() < 0.7:
            await self.write(file, self._rng.randrange(CELLS))
        await self._think()
        if self._rng.random() < 0.2:
            await self.fsync(file)

    async def _log(self) -> None:
        rng = self._rng
        async with self.open(LOG, os.O_WRONLY | os.O_APPEND | os.O_CREAT) as file:
            for _ in range(rng.randint(1, 3)):
                await self._think()
                await self.write(file, None, rng.randint(1, 3))
            if rng.random() < 0.3:
                await self.rename(LOG, OLD_LOG)

    async def _use_locks(self) -> None:
        """Open the files first, so that only the lock can bring them up to date."""
        rng = self._rng
        flags = os.O_RDWR | os.O_CREAT
        async with self.open(DATA, flags) as data, self.open(FLOCKED, flags) as other:
            await self._use(data)
            for _ in range(rng.randint(1, 3)):
                lock = FileLock(0, is_exclusive=rng.random() < 0.8, is_flock=True)
                if rng.random() < 0.5:
                    start = rng.randrange(CELLS)
                    lock = lock._replace(is_flock=False, start=start, last=rng.randrange(start, 2 * CELLS))
                async with self.lock(other if lock.is_flock else data, lock, rng.choice((0, 2, 15)), guarded=data):
                    await self._use_caches(DATA if lock.is_flock else LOG)  # Closing DATA would end an fcntl lock.
                    await self.read(data)
                    await self._use(data, may_write=lock.is_exclusive)
                    if lock.is_exclusive and rng.random() < 0.06:  # This write is still unsaved when the lease ends.
                        await self.write(data, rng.randrange(CELLS))
                        self.mount.pause((LEASE_SECONDS + 1) * 1_000_000)
                        await self.mount.driver.sleep(0)
                    if rng.random() < 0.3:
                        with suppress(OSError):
                            await rng.choice((self._change_names, self._edit_file))()
                await self._think()

    async def _follow(self) -> None:
        """Read a file again and again, as ``tail -f`` does."""
        async with self.open(self._rng.choice((LOG, DATA)), os.O_RDONLY) as file:
            for _ in range(4):
                await self.read(file)
                since = self._checker.now()
                await self.mount.driver.sleep(PROMPT_SECONDS)
                if self.mount.is_calm and file.number in self._checker.paths().values():
                    file.since = since


class MountingProgram(Program):
    """Mounts the folder, runs a few processes until the mount ends, and begins again."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a machine that uses these servers."""
        super().__init__(environment, servers, f"mount-{number}")
        self._driver.heal()  # It only starts and kills the mounts, which have drivers of their own.
        self._servers: Final = servers
        self._mount: Mount | None = None
        self._mounts = 0
        self._is_cached: Final = number % environment.load.mounts < environment.load.cached_mounts
        self._has_faults = True

    def hurry(self) -> None:
        """See Program."""
        self._has_faults = False
        if self._mount:
            self._mount.heal()

    def drop(self) -> None:
        """See Program."""
        super().drop()
        if self._mount:
            self._mount.kill()

    async def _round(self) -> None:
        rng = self._rng
        driver = self._driver
        self._mounts = self._mounts + 1
        has_faults = self._has_faults and rng.random() < 0.7
        self._mount = mount = Mount(
            self._environment,
            self._servers,
            f"{self.name}.{self._mounts}",
            has_faults=has_faults,
            is_cached=self._is_cached,
        )
        ended = driver.event()
        mount.driver.spawn(partial(self._run, mount, ended), mount.name)
        while not await ended.wait(rng.uniform(0, 10)):
            if mount.has_faults and rng.random() < 0.25:
                mount.tell("fault", "is killed")
                break
            if rng.random() < 0.3:
                mount.pause()
        mount.kill()

    async def _run(self, mount: Mount, ended: Flag) -> None:
        driver = mount.driver
        until = driver.now() + driver.rng.uniform(1, LIFE_SECONDS_MAX)

        async def work(process: _RandomProcess) -> None:
            while not self.stopped and driver.now() < until:
                await driver.sleep(driver.rng.randrange(min(self._environment.load.think_us, THINK_US_MAX)) / 1e6)
                await process.act()

        try:
            await mount.kernel.file_system.start()
        except ClientError as error:
            mount.tell("mount", f"can't start: {error}")
            await driver.sleep(1)
        else:
            mount.tell("mount", "has started")
            for task in [driver.spawn(partial(work, _RandomProcess(mount, pid)), "process") for pid in (1, 2, 3)]:
                await task.join()
            await mount.unmount()
        ended.set()

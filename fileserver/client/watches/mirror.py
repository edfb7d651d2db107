"""A copy of some files in the program's own memory, which a watch keeps up to date in the background.

Each update replaces one immutable snapshot by the next, so readers need no lock and never see half of a transaction.
"""

from __future__ import annotations

import logging
import math
import os
import threading
from collections.abc import Callable, Coroutine, ItemsView, Iterator, KeysView, Mapping, ValuesView
from contextlib import suppress
from copy import copy
from typing import Any, Final, TypeVar, overload
from weakref import WeakValueDictionary

from fileserver.client.arguments import AnyName, Seconds, check_version, check_wait, encode_prefix
from fileserver.client.callers import all_tasks, current_task
from fileserver.client.core.driver import Task, run
from fileserver.client.core.session import Session
from fileserver.client.errors import BadRequestError, ClientError, DeniedError, NotAppliedError
from fileserver.client.forks import OriginalProcess, ProcessMutex
from fileserver.client.watches.bookmarks import Bookmarks
from fileserver.client.watches.feed import NEVER_CONFIRMED
from fileserver.client.watches.grace import OutageGrace
from fileserver.client.watches.snapshot import NO_FILES, Snapshot
from fileserver.client.watches.watch import Watcher
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import File, Name
from fileserver.model.names import path_of

T = TypeVar("T")
CONFIRM_SECONDS = 1.0
"""How often a mirror asks whether it is up to date."""
_POLL_PAUSE_FACTOR: Final = 4
"""Without a history all files are loaded again and again. The pause is at least this multiple of the loading time."""
_RETRY_SECONDS_MAX: Final = 10.0
_CLOSING_SECONDS: Final = 1.0
"""How long to wait for a thread that is still looking for a server. It ends by itself afterwards."""
_NOT_LOADED: Final = "the mirror isn't loaded yet; begin with `async with client.mirror(prefix)`"

_log: Final = logging.getLogger("fileserver.client.mirror")  # Programs may have configured this name.


class Mirroring:
    """Keeps a snapshot of the files with one prefix up to date."""

    def __init__(
        self,
        session: Session,
        prefix: AnyName,
        on_update: Callable[[Snapshot], None] = lambda _: None,
        *,
        has_grace: bool = False,
    ) -> None:
        """``on_update`` gets each new snapshot before it replaces `snapshot`. For ``has_grace``, see `OutageGrace`."""
        self.key_prefix: Final = path_of(encode_prefix(prefix)).decode(errors="ignore")  # Bytes may end halfway.
        self.snapshot = Snapshot(0, {}, {}, 0, prefix=self.key_prefix)
        self.error: Exception | None = None
        """What keeps the mirror from being updated, if that is something other than an unreachable cluster."""
        self._driver: Final = session.driver
        self._prefix: Final = prefix
        self._watcher: Final = Watcher(session, prefix, None, confirm_seconds=CONFIRM_SECONDS, on_load=self._load)
        self._loaded: dict[str, bytes] = {}
        """The files of the feed's latest ``reset``, until that is published."""
        self._grace: Final = OutageGrace(session, self._watcher.feed) if has_grace else None
        self._on_update: Final = on_update
        self._confirmed_at = NEVER_CONFIRMED
        self._retry_seconds = CONFIRM_SECONDS
        """The next pause if the `error` persists."""
        self._origin = OriginalProcess()
        self._task: Task | None = None
        self._home: object = None
        """Where the task runs; None until `start` is called."""
        self._is_closed = False

    @property
    def age_seconds(self) -> float:
        """The snapshot has every change that the cluster acknowledged longer ago than this."""
        return self._driver.lease_time() - self._confirmed_at

    @property
    def is_orphaned(self) -> bool:
        """Whether the mirror is open, but a fork has left its thread or task behind."""
        return self._origin.is_inherited and self._home is not None and not self._is_closed

    async def start(self) -> None:
        """Load the files, and begin to follow them. Raises NotAppliedError and BadRequestError."""
        if self._home is not None or self._is_closed:
            raise RuntimeError("a mirror can be opened only once; call mirror() again for a new one")
        driver = self._driver
        self._home = driver.home()
        self._origin = OriginalProcess()
        self._news = driver.event()
        self._closing = driver.event()
        self._ended = driver.event()
        self._watcher.reload()
        try:
            await self._watcher.start()
        except BaseException as error:
            if not self._is_unwatchable(error):
                self._home = None  # The caller may try again.
                raise
        self._publish()
        try:
            self._task = driver.spawn(self._follow, f"mirror of {self._prefix!r}")
        except BaseException:  # After a signal, the thread may be running although nobody could close the mirror.
            await self.close()
            raise

    async def close(self) -> None:
        """Stop updating the mirror, and end all waits. It can still be read."""
        self._is_closed = True
        if self._origin.is_inherited:
            self._watcher.close()  # This closes only the child's copy of the socket.
            return
        if self._task is not None and self._home != self._driver.home():
            return  # The task notices within a second, and closes the connection.
        self._watcher.close()
        if self._task is not None:
            self._closing.set()
            self._announce()
            self._task.cancel()
            with self._driver.shield():
                if await self._ended.wait(_CLOSING_SECONDS):
                    await self._task.join()

    async def wait_for_version(self, version: int, seconds: Seconds = math.inf) -> bool:
        """Wait until the mirror has all changes up to a version, such as your own write."""
        wanted = check_version(version)
        return await self.wait_until(lambda: self.snapshot.version >= wanted, seconds)

    async def wait_until(self, condition: Callable[[], bool], seconds: Seconds) -> bool:
        """Wait for a condition on the snapshot. Return False if the time is up first, or the mirror is closed."""
        if self._task is None:
            raise RuntimeError(_NOT_LOADED)
        if self._home != self._driver.home() and not self._is_closed:
            raise RuntimeError("this mirror was opened in another event loop, or before a fork: open a new one here")
        until = self._driver.now() + check_wait("seconds", seconds)
        while True:
            # Take the flag before testing the condition. If another thread publishes in between, it sets this flag, and
            # the wait below returns at once. In the opposite order, we would wait on the next flag and miss the update.
            news = self._news
            if condition():
                return True
            if self._is_closed:
                return False
            if (error := self.error) is not None:
                raise copy(error)
            if not await news.wait(until - self._driver.now()):
                return condition()

    async def _follow(self) -> None:
        """Publish changes until the mirror is closed. After an error, pause and load all files again."""
        try:
            while not self._is_closed:
                try:
                    confirmed_at = self._watcher.feed.confirmed_at
                    await self._watcher.receive()
                    if self._grace is None or not await self._grace.holds_back(confirmed_at):
                        self._publish()
                    continue
                except Exception as error:  # noqa: BLE001 - nobody else could handle it; waits raise it
                    self._publish()
                    pause_seconds = self._handle_error(error)
                self._watcher.reload()
                await self._closing.wait(pause_seconds)
        finally:  # An asyncio program that ends cancels all tasks, so this can come without `close`.
            self._is_closed = True
            self._watcher.close()
            self._announce()
            self._ended.set()

    def _handle_error(self, error: Exception) -> float:
        """Report an error unless it only means that the mirror has to poll. Return how long to pause."""
        if self._is_unwatchable(error):
            return max(CONFIRM_SECONDS, _POLL_PAUSE_FACTOR * self._watcher.load_seconds)
        pause_seconds = CONFIRM_SECONDS if self.error is None else self._retry_seconds
        self._retry_seconds = min(2 * pause_seconds, _RETRY_SECONDS_MAX)
        self._fail(error)
        return pause_seconds

    def _is_unwatchable(self, error: BaseException) -> bool:
        """Return whether the files could be loaded, but the cluster keeps no history."""
        return isinstance(error, BadRequestError) and not isinstance(error, DeniedError) and self._watcher.is_loaded

    def _load(self, files: Iterator[tuple[Name, File]]) -> None:
        self._loaded = {path_of(name).decode(): bytes_of(file.content) for name, file in files}
        if self._grace is not None:
            self._grace.note_loaded(self._loaded)

    def _publish(self) -> None:
        """Show all transactions that have arrived completely."""
        feed = self._watcher.feed
        if feed.transactions or feed.boundary != self.snapshot.version:
            changes = [change for _ in range(feed.transactions) for change in feed.take_transaction()]
            snapshot = self.snapshot.updated(changes, feed.boundary, self._loaded)
            self._loaded = {}
            self._on_update(snapshot)
            # The snapshot goes first, so that another thread never sees the new age with the old files.
            self.snapshot = snapshot
            self.error = None
            self._confirmed_at = feed.confirmed_at
            self._announce()
        self._confirmed_at = feed.confirmed_at

    def _fail(self, error: Exception) -> None:
        if self.error is None and not self._is_closed:
            _log.warning("the mirror of %r can't be updated: %s", self._prefix, error)
        self.error = error
        self._announce()

    def _announce(self) -> None:
        """Wake all waiters. A flag can be set only once, so later ones get a new flag."""
        news, self._news = self._news, self._driver.event()
        news.set()


class _MirrorBase(Mapping[str, bytes]):
    """What both kinds of mirror do without waiting.

    Single files are read from a plain dictionary, which is faster than a snapshot. While that is being updated, the new
    snapshot takes its place.
    """

    __slots__ = ("__weakref__", "_bookmarks", "_core", "_files", "_snapshot")
    _bookmarks: Bookmarks

    def __init__(self, session: Session, prefix: AnyName) -> None:
        self._core = Mirroring(session, prefix, self._show, has_grace=True)
        self._snapshot: Snapshot | None = None
        self._files: Any = {}
        _mirrors[id(self)] = self

    def __repr__(self) -> str:
        files = self._core.snapshot
        return f"<{type(self).__name__} of {len(files)} files at version {files.version}>"

    def _show(self, snapshot: Snapshot) -> None:
        # Other threads read `_files` without a lock. They use the immutable snapshot while the dictionary is updated in
        # place, so that they don't see half of a transaction.
        files = self._files
        earlier = NO_FILES
        if files and self._snapshot is not None:
            earlier = self._snapshot
        self._snapshot = self._files = snapshot
        self._files = snapshot.bring_up_to_date(files, earlier)

    def _live_core(self) -> Mirroring:
        """Return the core, after making sure that a fork hasn't frozen it."""
        if self._core.is_orphaned:
            self._reopen()
        return self._core

    def _reopen(self) -> None:
        raise RuntimeError("this mirror was opened before a fork, and its task runs in the parent: open a new one here")

    async def _wait(self, caller: object, seconds: Seconds, since: Snapshot | None) -> bool:
        if self._snapshot is None:
            raise RuntimeError(_NOT_LOADED)
        core = self._live_core()
        if since is not None:
            return await core.wait_until(lambda: core.snapshot.has_changed_since(since), seconds)
        if caller is None:
            caller = current_task()
        seen = self._bookmarks.seen_by(caller)
        has_changed = await core.wait_until(lambda: core.snapshot.revision > seen, seconds)
        if has_changed:
            self._bookmarks.advance(caller, core.snapshot.revision)
        return has_changed

    def __getitem__(self, name: AnyName) -> bytes:
        try:
            if "%" not in name:  # type: ignore[operator]  # Text with an escape may equal the name of another file.
                return self._files[name]  # type: ignore[no-any-return]
        except (KeyError, TypeError):  # The name may not be text.
            pass
        return self.snapshot()[name]

    @overload
    def get(self, name: AnyName, /) -> bytes | None: ...
    @overload
    def get(self, name: AnyName, /, default: T) -> bytes | T: ...
    def get(self, name: Any, /, default: Any = None) -> Any:
        """Return the content of a file, or ``default`` if there is no such file."""
        if type(name) is str and self._files:
            if (content := self._files.get(name)) is not None:
                return content
            if name.startswith(self._core.key_prefix):
                return default
        return self.snapshot().get(name, default)

    def __contains__(self, name: object) -> bool:
        if type(name) is str and name in self._files:
            return True
        return self.get(name) is not None  # type: ignore[call-overload]

    def __len__(self) -> int:
        return len(self.snapshot())

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def keys(self) -> KeysView[str]:
        """Return the names as they are now."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[bytes]:
        """Return the content of each file as it is now."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, bytes]:
        """Return the names and content as they are now."""
        return self.snapshot().items()

    def snapshot(self) -> Snapshot:
        """Return the files as they are now, in constant time. Use this to read several that belong together."""
        self._live_core()
        if self._snapshot is None:
            raise RuntimeError(_NOT_LOADED)
        return self._snapshot

    @property
    def version(self) -> int:
        """The mirror has all changes up to this version."""
        return self.snapshot().version

    @property
    def age_seconds(self) -> float:
        """How old the mirror may be: it has every change that the cluster acknowledged longer ago than this."""
        with suppress(ClientError):  # The inherited age is still true.
            self._live_core()
        return self._core.age_seconds

    @property
    def error(self) -> Exception | None:
        """Why the cluster refuses to update the mirror, such as a DeniedError; None if it doesn't."""
        try:
            return self._live_core().error
        except ClientError as error:
            return error


_mirrors: Final = WeakValueDictionary[int, _MirrorBase]()
"""By id, since mappings aren't hashable."""


def _divert_lookups() -> None:
    """Send a child's lookups through `snapshot`, which checks for a fork. That check costs more than a lookup."""
    for mirror in _mirrors.values():
        mirror._files = {}  # noqa: SLF001 - the class is in this module


if hasattr(os, "register_at_fork"):  # Windows can't fork.
    os.register_at_fork(after_in_child=_divert_lookups)


class Mirror(_MirrorBase):
    """A read-only mapping from names to content that a thread keeps up to date until it is closed."""

    __slots__ = ("_mutex", "_prefix", "_session")

    def __init__(self, session: Session, prefix: AnyName) -> None:
        """Load the files. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        super().__init__(session, prefix)
        self._session: Final = session
        self._prefix: Final = prefix
        self._mutex: Final = ProcessMutex()
        run(self._core.start())
        self._bookmarks = Bookmarks(self._core.snapshot.revision, threading.enumerate)

    def _reopen(self) -> None:
        """Load the files in a forked child. Keep only the immutable snapshot: all else may be half updated."""
        with self._mutex.here():
            inherited = self._core
            if not inherited.is_orphaned:  # Another thread was faster.
                return
            self._files = {}
            core = Mirroring(self._session, self._prefix, self._show, has_grace=True)
            core.snapshot = inherited.snapshot
            try:
                run(core.start())
            except NotAppliedError as error:
                raise NotAppliedError(f"the mirror can't be reloaded after a fork: {error}") from error
            except BaseException:
                self._files = {}
                raise
            self._core = core
            run(inherited.close())

    def __enter__(self) -> Mirror:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop updating the mirror, and end all waits. It can still be read."""
        with self._mutex.here():
            run(self._core.close())

    def wait(self, seconds: Seconds = math.inf, *, since: Snapshot | None = None) -> bool:
        """Wait until any file has changed. Return False if the time is up first, or the mirror is closed.

        A change counts if it came after the snapshot ``since``; by default, after this thread's last wait.

        Raises:
            DeniedError: the client has lost its permission. The mirror keeps trying.
        """
        return run(self._wait(threading.current_thread(), seconds, since))

    def wait_for_version(self, version: int, seconds: Seconds = math.inf) -> bool:
        """Wait until the mirror has all changes up to a version, such as your own write. Otherwise like `wait`."""
        return run(self._live_core().wait_for_version(version, seconds))


class AsyncMirror(_MirrorBase):
    """A read-only mapping from names to content that a task keeps up to date during ``async with``."""

    __slots__ = ()

    async def __aenter__(self) -> AsyncMirror:
        """Load the files. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        await self._core.start()
        self._bookmarks = Bookmarks(self._core.snapshot.revision, all_tasks)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stop updating the mirror, and end all waits. It can still be read."""
        await self._core.close()

    def wait(self, seconds: Seconds = math.inf, *, since: Snapshot | None = None) -> Coroutine[Any, Any, bool]:
        """Wait until any file has changed, as `Mirror.wait` does."""
        # Identify the caller now: `asyncio.wait_for` and `create_task` may run each wait in a new task.
        return self._wait(current_task(), seconds, since)

    async def wait_for_version(self, version: int, seconds: Seconds = math.inf) -> bool:
        """Wait until the mirror has all changes up to a version, as `Mirror.wait_for_version` does."""
        return await self._live_core().wait_for_version(version, seconds)

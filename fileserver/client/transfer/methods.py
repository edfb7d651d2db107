"""`Client.put` and `Client.get`, for both clients.

A transfer has an event loop of its own in another thread. It waits for the local disk, which must not stall the
caller's tasks; and a blocking program may have a running loop in its own thread, as a notebook does.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Final

import anyio
import anyio.to_thread
from anyio.from_thread import start_blocking_portal

from fileserver.client.arguments import AnyName, AnyPath, When, encode_name, encode_path
from fileserver.client.errors import DataLossError, IncompleteError
from fileserver.client.options import ClientOptions
from fileserver.client.results import EscapedBytes, Summary
from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.transfer.ends import transfers_to_get, transfers_to_put
from fileserver.client.transfer.get import Get
from fileserver.client.transfer.origin import run_with_origin
from fileserver.client.transfer.put import Put
from fileserver.client.transfer.remote import Remote
from fileserver.client.transfer.report import Action
from fileserver.client.transfer.transfer import Rules
from fileserver.model.names import path_of


class Job:
    """One call of `put` or `get`. It is its own `Report`."""

    def __init__(
        self,
        options: ClientOptions,
        delete: bool,
        exclude: str | Iterable[str],
        dry_run: bool,
        force: bool,
        all_links: bool = False,
        skip_unknown: bool = False,
        *,
        allow_loss: bool = False,
    ) -> None:
        self._allows_loss: Final = allow_loss
        self._options: Final = options
        self._rules: Final = Rules(delete, dry_run, force, all_links, Exclusions(exclude), skip_unknown)
        self._summary: Final = Summary()
        self._paths_of: Callable[[bytes], tuple[bytes, bytes]] = lambda path: (path, path)

    async def put(self, local: AnyPath, path: AnyName | None) -> Summary:
        """Upload a file or directory."""
        source = _local(local)
        target = None if path is None else _remote(path)
        sources = {source: os.path.realpath(source, strict=True)}
        async with Remote.connected(self._options.async_session(), writes=True) as client:
            (transfer,) = await transfers_to_put(client, sources, target, self, self._rules, are_several=False)
            self._paths_of = partial(transfer.whole_paths, is_put=True)
            with closing(transfer.directory):
                put = Put(transfer)
                await put.prepare()
                await put.run()
        return self._result()

    async def get(self, path: AnyName, local: AnyPath | None, at: When | None = None) -> Summary:
        """Download a file or folder."""
        source = _remote(path)
        target = None if local is None else _local(local)
        async with Remote.connected(self._options.async_session(), writes=False) as client:
            transfers = await transfers_to_get(
                client, [source], target, self, self._rules, follows=False, at=at, takes_names=type(path) is bytes
            )
            for transfer in transfers:
                self._paths_of = partial(transfer.whole_paths, is_put=False)
                with closing(transfer.directory):
                    await run_with_origin(transfer, Get(transfer, follows=False))
        return self._result()

    def _result(self) -> Summary:
        self._summary.transferred.sort()
        self._summary.deleted.sort()
        if self._summary.failed:
            raise IncompleteError(self._summary)
        return self._summary

    def expect(self, files: int, size_bytes: int) -> None:
        """Ignore progress."""

    advance = expect

    def changed(self, action: Action, path: bytes, size_bytes: int) -> None:
        """Record a change."""
        _, target_path = self._paths_of(path)
        target = os.fsdecode(target_path)
        if action == "delete":
            self._summary.deleted.append(target)
        else:
            self._summary.transferred.append(target)
            self._summary.size_bytes += size_bytes

    def unchanged(self) -> None:
        """Count a file that was skipped."""
        self._summary.unchanged += 1

    def failed(self, path: bytes, why: str) -> None:
        """Record a failure."""
        source_path, _ = self._paths_of(path)
        self._summary.failed[os.fsdecode(source_path)] = why

    def warn(self, text: str) -> None:
        """Record a warning."""
        self._summary.warnings.append(text)

    def confirm_loss(self, loss: str, paths: Sequence[str], remedy: str) -> None:
        """Raise DataLossError unless the caller has accepted losses. A dry run records a warning instead."""
        if self._allows_loss:
            return
        if not self._rules.is_dry_run:
            raise DataLossError(loss, paths)
        self.warn(f"this needs allow_loss=True: {loss}")


def _local(path: AnyPath) -> bytes:
    if not (encoded := os.fsencode(path)):  # An unset variable would mean the current directory.
        raise ValueError("the local path is empty: use '.' for the current directory")
    return encoded


def _remote(path: AnyName) -> bytes:
    if isinstance(path, EscapedBytes):
        return path_of(encode_name(path))
    # A concrete Path is local, so the caller has probably swapped the source and the target.
    if isinstance(path, PurePosixPath) and not isinstance(path, Path):
        return encode_path(path)
    if not isinstance(path, bytes | str):
        raise TypeError(f"a path in the cluster must be str or bytes, not {type(path).__name__}")
    return path.encode(errors="surrogateescape") if isinstance(path, str) else path


async def _run_as_task(method: Callable[..., Awaitable[Summary]], *arguments: object) -> Summary:
    """Cancel a job only once, as asyncio's code expects. AnyIO would also cancel each step of its cleanup."""
    task = asyncio.ensure_future(method(*arguments))
    try:
        return await asyncio.shield(task)
    finally:
        task.cancel()
        with anyio.CancelScope(shield=True):
            await asyncio.wait([task])


def run_in_thread(method: Callable[..., Awaitable[Summary]], *arguments: object) -> Summary:
    """Run a method of a `Job`, and wait for it. ^C cancels it, and waits until it has cleaned up."""
    with start_blocking_portal() as portal:
        return portal.call(partial(_run_as_task, method, *arguments))


async def await_in_thread(method: Callable[..., Awaitable[Summary]], *arguments: object) -> Summary:
    """Like `run_in_thread`, for a task, which can be cancelled."""
    with ExitStack() as thread:
        portal = thread.enter_context(start_blocking_portal())
        future = portal.start_task_soon(partial(_run_as_task, method, *arguments))
        try:
            return await anyio.to_thread.run_sync(future.result, abandon_on_cancel=True)
        finally:
            future.cancel()
            with anyio.CancelScope(shield=True):  # Ending the thread blocks until the job has cleaned up.
                await anyio.to_thread.run_sync(thread.close, limiter=anyio.CapacityLimiter(1))

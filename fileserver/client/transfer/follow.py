"""Keeps a local directory up to date.

A watch only says when to look. Each download compares the directory with a listing of one instant, so it never ends in
the middle of a transaction, and it doesn't matter which changes the watch has missed.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from fileserver.client.errors import BadRequestError, ClientError, NoSuchFileError, NotAppliedError
from fileserver.client.transfer.get import Get
from fileserver.client.transfer.losses import ClusterReplacedError
from fileserver.client.transfer.origin import run_with_origin
from fileserver.client.transfer.report import Report, reason_for
from fileserver.client.transfer.transfer import Transfer
from fileserver.client.watches.grace import GracePeriod
from fileserver.client.watches.watch import AsyncWatch, Watcher
from fileserver.model.names import name_of

_QUIET_SECONDS: Final = 0.1
"""Changes belong to one group until there is such a pause,"""
_GROUP_SECONDS_MAX: Final = 2.0
"""or for this long."""
_RETRY_SECONDS: Final = 1.0


async def plan_patiently(plan: Callable[[], Awaitable[list[Transfer]]], report: Report) -> list[Transfer]:
    """Return the transfers to follow, once the cluster and the sources are there. A follower may boot first."""
    missing = None
    while True:
        try:
            return await plan()
        except NoSuchFileError as error:
            if str(error) != missing:
                missing = str(error)
                report.warn(f"{missing}; waiting for it")
        except NotAppliedError as error:
            report.warn(f"{reason_for(error)}; trying again")
        await asyncio.sleep(_RETRY_SECONDS)


async def follow(transfer: Transfer, get: Get, after_run: Callable[[bool], Awaitable[None]]) -> NoReturn:
    """Download after each group of changes. ``after_run`` is told whether the directory is complete.

    Errors are reported and retried. Those of the first download point to a mistake and are raised, except for outages.
    """
    watch: AsyncWatch | None = None
    is_first = True
    must_check_origin = True
    try:
        while True:
            is_complete = False
            is_outage = False
            try:
                if watch is None:  # Begin before the listing, so that no change falls in between.
                    watch = await _begin_watch(transfer)
                is_complete = await (run_with_origin(transfer, get) if must_check_origin else get.run())
                must_check_origin = False
            except ClusterReplacedError:
                raise
            except NoSuchFileError as error:
                kept = "the local files are kept; " if transfer.rules.deletes else ""
                transfer.report.failed(b"", f"{error}; {kept}waiting for it")
            except (ClientError, OSError) as error:
                is_outage = isinstance(error, NotAppliedError)
                if is_first and not is_outage:
                    raise
                transfer.report.failed(b"", f"{reason_for(error)}; trying again")
            if not is_outage:
                is_first = False
            await after_run(is_complete)
            if watch is None:
                await asyncio.sleep(_RETRY_SECONDS)
            elif not await _await_changes(transfer, watch, is_complete=is_complete):
                await watch.close()
                watch = None
    finally:
        if watch is not None:
            await watch.close()


async def _begin_watch(transfer: Transfer) -> AsyncWatch | None:
    """Return a watch without content; None if the cluster keeps no history, and has to be polled."""
    watcher = Watcher(transfer.client.session, name_of(transfer.prefix), None, with_content=False)
    try:
        return await AsyncWatch(watcher).__aenter__()
    except BadRequestError:
        return None


async def _await_changes(transfer: Transfer, watch: AsyncWatch, *, is_complete: bool) -> bool:
    """Wait for a group of changes, or until another reason to download. Return whether the watch can still be used."""
    seconds = math.inf if is_complete and not transfer.rules.deletes else _RETRY_SECONDS
    try:
        while not (changes := await watch.wait_for_transaction(seconds)):
            # A watch silently leaves out what the user may no longer read.
            if not is_complete or await transfer.partly_readable():
                return True
        until = time.monotonic() + _GROUP_SECONDS_MAX
        grace = GracePeriod(transfer.client.session)
        while changes or grace.is_waiting:
            if changes and changes[0].what == "reset":
                return False
            if changes and transfer.rules.deletes:
                await grace.note(changes)
            if time.monotonic() >= until and not grace.is_waiting:
                break
            changes = await watch.wait_for_transaction(_QUIET_SECONDS)
    except ClientError:
        await asyncio.sleep(_RETRY_SECONDS)
        return False
    return True

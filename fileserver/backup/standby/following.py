"""Keeps the target equal to the source, and says how far that is certain.

A comparison makes the target equal to one instant of the source. From there on, the source's watch names the versions
of each transaction, and the target's watch names the files that others have changed there. Nothing outlives a gap in
either watch. A target without a history can't be watched: an *audit* then compares the
listings regularly, and the report is only as recent as the last one.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from functools import cache
from typing import Final

from fileserver.backup.standby.comparing import ABSENT, EXPIRED, Pair
from fileserver.backup.standby.reading import OUTDATED, Side
from fileserver.backup.standby.rules import RuleCopier
from fileserver.backup.standby.sending import Sender
from fileserver.client import BadRequestError, Change, ClientError, DeniedError
from fileserver.client.watches.watch import Watcher
from fileserver.model.files import VERSION_MAX, File, Name, deadline_after

_CONFIRM_SECONDS: Final = 0.2
_GATHER_SECONDS: Final = 0.02
"""How long to collect changes for one transaction."""
_CHECK_SECONDS: Final = 1.0
"""The pause between two looks at the clusters' states and rules, and after a failure."""
_AUDIT_SHARE: Final = 0.1
_HURRY_SECONDS: Final = 0.6
"""Beyond this delay, versions that are already replaced are skipped even if a rule would keep them."""
_JOINED_FILES_MAX: Final = 500
_JOINED_BYTES_MAX: Final = 8 << 20
_EXACT_ATTEMPTS: Final = 10
_IN_PARTS: Final = "some changes don't fit into one transaction of the standby, so they arrive in parts"
_TOO_FAST: Final = "versions leave the history before they are copied, which splits transactions: raise history_bytes"
_GAPS_MAX: Final = 2  # A large first copy overruns the watches, so this many gaps in a row are normal.
_OUTPACED: Final = "too much changes during each comparison: raise history_bytes, or copy each folder separately"


class State(Enum):
    """What the next step does."""

    STARTING = auto()
    """Check that following can begin. Any failure ends the command."""
    COMPARING = auto()
    """Nothing is known about the target: begin new watches, and compare all files."""
    FOLLOWING = auto()
    """The target has all that was taken from the watch: send the next transactions."""
    RETRYING = auto()
    """Sending has failed: aim at the latest instant, whose versions exist, and which may lack a refused file."""


class _Gap(Exception):
    """Some changes can't be known, so only a comparison can tell what the target needs."""


class _Stretch:
    """The watches since the last comparison, and all that has been learned from them."""

    def __init__(self, pair: Pair) -> None:
        self.source, self.target = _watcher(pair.source, _CONFIRM_SECONDS), _watcher(pair.target, _CONFIRM_SECONDS / 2)
        self.begun_at = pair.source.session.driver.lease_time()
        self.suspects: dict[Name, File] = {}
        """The files that others have changed in the target, or that an audit has found."""
        self.observed: dict[Name, File] = {}
        """Their originals, read ahead of the watch. They count once it has reached `observed_at` without them."""
        self.observed_at = self.next_check_at = self.next_audit_at = -math.inf
        self.covered = 0, -math.inf
        """The version and time up to which all that the source's watch can't show has been `observed`."""
        self.clock_offset = pair.source.status.clock - pair.target.status.clock
        """A cluster's clock stands while the cluster is down, which shifts all its expiries."""


class Standby:
    """Follows the source, one `step` at a time."""

    def __init__(self, pair: Pair, warn: Callable[[str], None]) -> None:
        self.state = State.STARTING
        self.problem: str | None = None
        """Why the last step has failed, or why the report doesn't advance."""
        self.sender: Final = Sender(pair)
        self._reached: tuple[int, float] | None = None
        self._pair, self._driver, self._warn = pair, pair.source.session.driver, cache(warn)  # Warn only once.
        self._rules: Final = RuleCopier(pair, self._warn)
        self._stretch = _Stretch(pair)
        self._attempts = self._gaps = self._target_replacements = 0

    def report(self) -> tuple[int, float] | tuple[None, None]:
        """Return the version that the target has, and the age in seconds of the oldest change that it may lack."""
        return (it[0], self._driver.lease_time() - it[1]) if (it := self._reached) else (None, None)

    def close(self) -> None:
        """End the watches."""
        self._stretch.source.close()
        self._stretch.target.close()

    async def step(self) -> None:
        """Wait briefly for changes, and send them. Raises WrongSource, and DeniedError before the first report."""
        try:
            await {State.FOLLOWING: self._follow, State.RETRYING: self._retry}.get(self.state, self._compare)()
        except _Gap:
            self.state, self._gaps = State.COMPARING, self._gaps + 1
        except OUTDATED:
            self._attempts += 1
        except ClientError as error:
            is_denied, has_reported = isinstance(error, DeniedError), self._reached or self._target_replacements
            if self.state is State.STARTING or (is_denied and not has_reported):
                raise
            self.state, self.problem = State.COMPARING if is_denied else self.state, str(error)
            await self._driver.sleep(_CHECK_SECONDS)
        else:
            name, kind = next(iter(self.sender.blocked.items()), (b"", None))
            self.problem = f"{name.decode()}: not copied, since the standby has {kind.noun} there" if kind else None
            self.problem = _OUTPACED if self._gaps > _GAPS_MAX else self.problem

    async def _compare(self) -> None:
        pair, began_at = self._pair, self._driver.lease_time()
        self.close()
        await self._refresh()
        await pair.source.require_all("--follow")
        stretch = self._stretch = _Stretch(pair)
        await stretch.source.start()
        with suppress(BadRequestError):  # Audits take the place of a watch if the target has no history.
            await stretch.target.start()
        self.state = State.COMPARING
        originals, copies = await pair.compare("--follow")
        stretch.source.feed.skip_to(originals.version, began_at)
        stretch.covered, pair.checked_version = (originals.version, began_at), copies.version
        self.sender.begin(pair.differences(originals.files, copies.files))
        await self._send(copies.files)

    async def _refresh(self) -> None:
        await self._pair.refresh()
        if self._target_replacements != (replacements := self._pair.target.session.servers.replacements):
            self._target_replacements, self._reached, self._pair.checked_version = replacements, None, 0
            raise _Gap

    async def _retry(self) -> None:
        watcher, now = self._stretch.source, self._driver.lease_time()
        while watcher.feed.confirmed_at < now:
            if not await watcher.receive(self._driver.now() + _CHECK_SECONDS):
                await self._refresh()  # The watch doesn't say why it gets nothing.
        while watcher.feed.transactions:
            self._note(watcher.feed.take_transaction(), self.sender.wanted)
        await self._refresh()
        await self._send()

    async def _follow(self) -> None:
        stretch, feed = self._stretch, self._stretch.source.feed
        if self._driver.now() >= stretch.next_check_at:
            await self._refresh()
            await self._rules.copy(looks_again=True)
            stretch.next_check_at = self._driver.now() + _CHECK_SECONDS
        await self._take_some()
        await self._send()
        if stretch.observed and not feed.transactions and feed.confirmed_at >= stretch.observed_at:
            extra = await self._pair.target.look_up(name for name, it in stretch.observed.items() if not it.version)
            await self._pair.refuse_swap(extra)
            self.sender.wanted, stretch.observed = stretch.observed, {}
            await self._send()
        if not feed.transactions and feed.confirmed_at >= stretch.observed_at:
            self._pair.require_same_source()
            self._gaps = 0 if feed.confirmed_at > stretch.begun_at else self._gaps
            if not self.sender.blocked:
                self._reached = min(feed.boundary, stretch.covered[0]), min(feed.confirmed_at, stretch.covered[1])
            if not stretch.suspects:
                self._pair.checked_version = max(self._pair.checked_version, stretch.target.feed.boundary)
            await self._observe()

    async def _take_some(self) -> None:
        """Take as many of the next transactions as can be joined into one."""
        watcher, wanted, now, size_bytes = self._stretch.source, self.sender.wanted, self._driver.now, 0
        if not watcher.feed.transactions:
            await watcher.receive(now() + _CONFIRM_SECONDS)
            until = now() + _GATHER_SECONDS
            while 0 < len(watcher.feed.changes) < _JOINED_FILES_MAX and now() < until:
                await watcher.receive(until)
        is_late = (self.report()[1] or math.inf) > _HURRY_SECONDS
        while watcher.feed.transactions:
            changes = watcher.feed.next_transaction()
            size_bytes += sum(change.size_bytes for change in changes if change.name not in wanted)
            fits = len(wanted) + len(changes) <= _JOINED_FILES_MAX and size_bytes <= self._pair.target.max_file_bytes
            skips_kept = any(each.name in wanted and each.name.startswith(self._rules.prefixes) for each in changes)
            if wanted and not (fits and (is_late or (size_bytes <= _JOINED_BYTES_MAX and not skips_kept))):
                break
            self._note(watcher.feed.take_transaction(), wanted)

    def _note(self, changes: Sequence[Change], files: dict[Name, File]) -> None:
        for change in changes:
            if change.what == "reset":
                raise _Gap
            deadline_us = deadline_after(change.expires_in_seconds, self._pair.source.now_us())
            written = File(change.version, deadline_us, 0, b"")
            files[change.name] = {"delete": ABSENT, "expire": EXPIRED}.get(change.what, written)

    async def _send(self, copies: Mapping[Name, File] | None = None) -> None:
        stretch, sender, was_following = self._stretch, self.sender, self.state is State.FOLLOWING
        self.state = State.RETRYING
        for name in sender.wanted.keys() & stretch.observed.keys():
            del stretch.observed[name]
        if sender.wanted:
            await self._rules.copy()  # A rule has to be there before the change whose predecessor it keeps.
            if takes_latest := self._attempts >= _EXACT_ATTEMPTS:
                self._warn(_TOO_FAST)
            if await sender.send(copies, takes_latest=takes_latest) > 1 and was_following:
                self._warn(_IN_PARTS)
        while sender.skipped:
            name, kind = sender.skipped.popitem()
            self._warn(f"{name.decode()}: left alone, because it is {kind.noun}")
        stretch.observed_at = max(stretch.observed_at, sender.read_ahead_at)
        self.state, self._attempts = State.FOLLOWING, 0

    async def _observe(self) -> None:
        """Read the originals of the copies that may differ, although the source's watch hasn't named them."""
        pair, stretch, feed, now = self._pair, self._stretch, self._stretch.target.feed, self._driver.lease_time
        while (is_watched := feed.position is not None) and await stretch.target.receive(self._driver.now()):
            pass
        while feed.transactions:
            changes = feed.take_transaction()
            if changes[-1].what == "amend" or not self.sender.own_versions.pop(changes[-1].version, False):
                self._note(changes, stretch.suspects)
        covered, offset, began_at = stretch.covered, pair.source.status.clock - pair.target.status.clock, now()
        if is_watched and abs(offset - stretch.clock_offset) <= _CHECK_SECONDS:
            covered = VERSION_MAX, max(covered[1], feed.confirmed_at)
        elif began_at >= stretch.next_audit_at:
            originals, copies = await pair.source.listed(pair.prefix), await pair.target.listed(pair.prefix)
            await pair.source.require_all("--follow")
            stretch.suspects |= pair.differences(originals, copies, needs_date=not is_watched)
            stretch.next_audit_at = began_at + max(_CHECK_SECONDS, (now() - began_at) / _AUDIT_SHARE)
            covered, stretch.clock_offset, stretch.observed_at = (stretch.source.feed.boundary, began_at), offset, now()
            self.sender.own_versions.clear()
        if stretch.suspects:
            stretch.observed = dict.fromkeys(stretch.suspects, ABSENT) | await pair.source.look_up(stretch.suspects)
            stretch.observed_at, stretch.suspects = now(), {}
        stretch.covered = covered


def _watcher(side: Side, confirm_seconds: float) -> Watcher:
    watcher = Watcher(side.session, side.prefix, None, confirm_seconds=confirm_seconds, with_content=False)
    watcher.feed.amendments = deque()
    return watcher

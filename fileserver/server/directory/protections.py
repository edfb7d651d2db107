"""Track what each member declares about its disk and its ports (:mod:`fileserver.model.health.protection`).

A server's configuration can change only with a restart, so it makes its declaration in every handshake. The last one
stays in force while the server is down: otherwise a single crash would make all encrypted uploads fail. For the same
reason, the reports are saved in the file ``protections``.

Servers also pass their reports on, since one may have been down while another restarted with different settings, or
may have joined later. A second-hand report counts only if it is newer and its subject isn't connected. So a wrong clock
can't override what a running server says about itself.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import attrs
import trio

from fileserver.model.health.protection import DeclaredProtection
from fileserver.server.directory import state_files
from raftnode.attachments import ApplicationMessage
from raftnode.eventloop.threads import run_in_thread
from raftnode.network.handshake import Hello
from raftnode.network.transport import Transport
from raftnode.node.node import Node

FILE_NAME: Final = "protections"
_REPORTS: Final = 34
"""The kind of message. Blobs and relays have the lower ones."""
_RETRY_SECONDS: Final = 5
_BAD_JSON: Final = (ValueError, TypeError, LookupError, OverflowError, RecursionError)


class _Report(NamedTuple):
    protection: DeclaredProtection
    date_ms: int
    """When some server heard it first-hand."""


_NO_REPORT: Final = _Report(DeclaredProtection(), date_ms=0)


def declaration_of(protection: DeclaredProtection) -> str:
    """Return the text for a server's hellos."""
    return json.dumps(attrs.asdict(protection))


class Protections:
    """The last known declaration of each server. Create it before the transport runs, and run `keep_saved`."""

    def __init__(self, own: DeclaredProtection, directory: Path, node: Node, transport: Transport) -> None:
        self.on_change: Callable[[], None] = lambda: None
        """Called whenever `all_disks_encrypted` may have changed."""
        self._own: Final = own
        self._file: Final = directory / FILE_NAME
        self._node: Final = node
        self._transport: Final = transport
        self._reports: dict[int, _Report] = {}
        self._unsaved = trio.Event()
        with suppress(OSError):
            if own.promises_anything:
                self._reports = _decode(state_files.read(self._file) or b"")
            else:
                self._file.unlink()  # This run won't keep it up to date.
        transport.on_greeted = self._hear_hello
        transport.on_peers_set = self._notify
        node.receivers[_REPORTS] = self._hear_reports
        node.on_connected.append(self._report_to)

    def of(self, server_id: int) -> DeclaredProtection:
        """Return what a server has last declared."""
        if server_id == self._node.raft.server_id:
            return self._own
        return self._reports.get(server_id, _NO_REPORT).protection

    def all_disks_encrypted(self) -> bool:
        """Return whether this server and all members, including learners, declare their disks encrypted."""
        raft = self._node.raft
        return all(self.of(server_id).encrypted_disks for server_id in (raft.server_id, *raft.configuration.members))

    def record(self, server_id: int, protection: DeclaredProtection) -> None:
        """Record what a server has just said about itself."""
        previous = self._reports.get(server_id, _NO_REPORT)
        date_ms = max(time.time_ns() // 1_000_000, previous.date_ms + 1)
        self._update({server_id: _Report(protection, date_ms)})

    async def keep_saved(self) -> None:
        """Save the reports whenever they change, until cancelled."""
        while True:
            await self._unsaved.wait()
            self._unsaved = trio.Event()
            try:
                await run_in_thread(state_files.write, self._file, _encode(self._reports))
            except OSError:  # The disk may be full.
                await trio.sleep(_RETRY_SECONDS)
                self._unsaved.set()

    def _hear_hello(self, hello: Hello) -> None:
        protection = DeclaredProtection()
        with suppress(*_BAD_JSON):  # Older releases declare nothing.
            protection = DeclaredProtection.parse(json.loads(hello.declaration))
        self.record(hello.server_id, protection)

    def _hear_reports(self, _sender: int, message: ApplicationMessage) -> None:
        first_hand = {self._node.raft.server_id, *self._transport.connected}
        news = {}
        for server_id, report in _decode(b"".join(message.strings)).items():
            known = self._reports.get(server_id, _NO_REPORT)
            if server_id not in first_hand and report.date_ms > known.date_ms:
                news[server_id] = report
        if news:
            self._update(news)

    def _update(self, news: dict[int, _Report]) -> None:
        self._reports |= news
        self._notify()
        for server_id in self._transport.connected:
            self._report_to(server_id)
        if self._own.promises_anything:
            self._unsaved.set()

    def _notify(self) -> None:
        self.on_change()

    def _report_to(self, server_id: int) -> None:
        if self.of(server_id).promises_anything:
            self._node.send(server_id, ApplicationMessage(_REPORTS, (_encode(self._reports).encode(),)))


def _encode(reports: dict[int, _Report]) -> str:
    objects = [
        {"id": server_id, "date_ms": report.date_ms, **attrs.asdict(report.protection)}
        for server_id, report in sorted(reports.items())
    ]
    return json.dumps(objects) + "\n"


def _decode(text: bytes) -> dict[int, _Report]:
    """Return no reports if the text is corrupt. The members then have to declare themselves again."""
    try:
        return {
            int(each["id"]): _Report(DeclaredProtection.parse(each), int(each["date_ms"])) for each in json.loads(text)
        }
    except _BAD_JSON:
        return {}

"""The audit log: sign-ins, denials and changes of rights, as one JSON object per line.

Any client can cause the `_FREQUENT` events, so their rate is limited, and they rotate away. All others are permanent.
Every server writes those as it applies the replicated log. Their ``entry`` is the position there, which keeps a
restarted server from writing them again.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

import attrs

from fileserver.host.logs.json_log import JsonLog
from fileserver.host.logs.log_file import LogFile
from fileserver.model.commands import Command, NoteEvent, Proposal
from fileserver.server.backend.members import to_document
from fileserver.server.member import Member
from fileserver.server.service.access import describe_change
from fileserver.store.formats.batches import encode_batch
from raftnode.sessions.submissions import Submission
from statemachine.interface.configuration import Configuration

AUDIT_LOG_NAME: Final = "audit.log"
_FREQUENT: Final = re.compile("signed in|sign-in failed|denied|versions removed|backup |lines lost")
_is_permanent: Final = re.compile(rf'{{"time": "[^"]*", "event": "(?!{_FREQUENT.pattern})').match
_ENTRY: Final = re.compile(rb'"entry": "([0-9a-f]+)/(\d+)/(\d+)"}$')


class _Position(NamedTuple):
    """Where an audited change is in the replicated log."""

    cluster_id: int
    log_index: int
    number: int
    """Counts the audited changes within one entry, from 1."""


@attrs.define
class Auditor:
    """Writes the audit log of a member."""

    _log: JsonLog
    _member: Member
    _written: _Position
    """The last position that was recorded before this server started."""
    _index: int = 0
    _number: int = 0
    """How many changes of the entry at `_index` have been seen."""

    def record(self, event: str, details: Mapping[str, str]) -> None:
        """Record what has happened at this server. A permanent event goes through the log, so that all have it."""
        fields = {"event": event, **details}
        version = self._member.backend.store.cluster_version
        if _FREQUENT.match(event):
            self._log.write(fields, event if event == "sign-in failed" else f"{event} {details['user']}")
        else:
            batch = encode_batch([Proposal((NoteEvent(json.dumps(fields).encode()),))], version)
            self._member.node.submit(Submission(batch, lambda _results: None))

    def rights_changed(self, session: int, proposal: Proposal, command: Command) -> None:
        """Record a command, with its own date: this server may be catching up."""
        store = self._member.backend.store
        server = self._member.node.replica.sessions[session].server_id
        line = json.loads(command.fields) if type(command) is NoteEvent else describe_change(store, proposal, command)
        date = datetime.fromtimestamp(store.date_us // 1000 / 1000, UTC) if store.date_us else datetime.now(UTC)
        self._write_once({"time": date.isoformat(timespec="milliseconds"), "event": "", **line, "server": str(server)})

    def members_changed(self, members: Configuration) -> None:
        """Record new members. The leader also changes them by itself, so the line has no author."""
        if not members.outgoing:
            document = json.dumps(to_document(members))
            self._write_once({"event": "members set", "user": "", "address": "", "members": document})

    def skipped(self, last_index: int) -> None:
        """Record that a snapshot has replaced entries, whose changes this server never sees."""
        entries = f"{self._member.node.replica.applied_index + 1} to {last_index}"
        self._log.write({"event": "entries skipped", "user": "", "address": "", "entries": entries})

    def _write_once(self, fields: Mapping[str, object]) -> None:
        replica = self._member.node.replica
        index = replica.applied_index + 1
        if index != self._index:
            self._index = index
            self._number = 0
        self._number += 1
        is_new = (index, self._number) > (self._written.log_index, self._written.number)
        is_other_cluster = replica.cluster_id not in (0, self._written.cluster_id)
        if is_new or is_other_cluster:
            self._log.write({**fields, "entry": f"{replica.cluster_id:x}/{index}/{self._number}"})


def open_audit_log(stack: AsyncExitStack, member: Member) -> Auditor:
    """Record what a member applies from now on, until the stack closes. Raises OSError."""
    path = member.directory / AUDIT_LOG_NAME
    file = LogFile(path, member.config.log_file_bytes, _is_permanent)
    file.open()
    log = stack.enter_context(JsonLog(file))
    written = _resume(path)
    replica = member.node.replica
    if written.cluster_id in replica.predecessors:  # No log entry says that recover has replaced the members.
        fields = {"event": "cluster recovered", "user": "", "address": "", "predecessor": f"{written.cluster_id:x}"}
        log.write({**fields, "entry": f"{replica.cluster_id:x}/{replica.applied_index}/1"})
    auditor = Auditor(log, member, written)
    member.backend.store.on_rights_changed = auditor.rights_changed
    replica.on_members_changed = auditor.members_changed
    replica.on_skipping = auditor.skipped
    return auditor


def _resume(path: Path) -> _Position:
    """Return the last position in the file, and terminate a line that a crash has truncated."""
    position = _Position(cluster_id=0, log_index=0, number=0)
    line = b"\n"
    if path.is_file():  # A link may lead to a pipe.
        with suppress(OSError), path.open("r+b") as file:
            for line in file:
                if found := _ENTRY.search(line):
                    cluster_id, index, number = found.groups()
                    position = _Position(int(cluster_id, 16), int(index), int(number))
            if not line.endswith(b"\n"):
                file.write(b"\n")
    return position

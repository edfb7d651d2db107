"""A simple model of the store, to compare the real one with. Speed doesn't matter here."""

from __future__ import annotations

import copy

import attrs

from fileserver.model.commands import (
    ANY_VERSION,
    KEEP_EXPTIME,
    Aborted,
    Append,
    BeginImport,
    Cas,
    Check,
    Command,
    Delete,
    DropStaging,
    EndImport,
    ImportFile,
    Proposal,
    Result,
    StagePiece,
    Touch,
    content_in,
)
from fileserver.model.errors import (
    IMPORTING,
    NOT_FOUND,
    STAGING_LOST,
    TOO_LARGE,
    Invalid,
    OutcomeUnknown,
    Reason,
    WrongVersion,
)
from fileserver.model.events import EventKind
from tests.support.store.commands import SECOND_US

HOUR_US = 3600 * SECOND_US


@attrs.define
class ModelFile:
    """A file of the model."""

    version: int
    deadline_us: int | None
    content: bytes


@attrs.define
class StoreModel:
    """A simple store that the real one is compared with."""

    cluster_version: int
    version: int = 0
    clock_us: int = 0
    files: dict[bytes, ModelFile] = attrs.field(factory=dict)
    staged: dict[tuple[int, int], bytes] = attrs.field(factory=dict)
    clients: dict[bytes, tuple[int, Result, int]] = attrs.field(factory=dict)
    """The number of the last change, its result and its time."""
    imported: tuple[bytes, int] | None = None
    """The backup that is being loaded, and since when."""
    made: dict[int, tuple[int, bytes, bytes, bytes | None]] = attrs.field(factory=dict)
    """What each version did, to which file, with which bytes, and the file's content afterwards."""

    def next_version(self, kind: int, name: bytes, written: bytes = b"", content: bytes | None = None) -> int:
        """Note a change, and return its version."""
        self.version += 1
        self.made[self.version] = kind, name, written, content
        return self.version

    def apply(self, clock_us: int, session: int, proposals: list[Proposal]) -> list[Result]:
        """Execute proposals one by one."""
        self.advance(clock_us)
        return [self.run_once(session, proposal) for proposal in proposals]

    def run_once(self, session: int, proposal: Proposal) -> Result:
        """Execute a proposal, unless its request id forbids that."""
        content = b"".join(map(content_in, proposal.commands))
        if proposal.staged is not None:
            content = self.staged.pop((session, proposal.staged.number), None)
        if proposal.once is None:
            return self.run(session, proposal, content)
        client, number = proposal.once.client, proposal.once.number
        last, result, made_at_us = self.clients.get(client, (0, 0, 0))
        if made_at_us <= self.clock_us - HOUR_US:
            last = 0
        if last < number and (last or number == 1):
            result = self.run(session, proposal, content)
            if result not in (STAGING_LOST, IMPORTING):
                self.clients[client] = number, result, self.clock_us
            return result
        if not last:
            return OutcomeUnknown(Reason.CLIENT_UNKNOWN)
        return result if number == last else Invalid(Reason.NUMBER_PASSED, (last,))

    def run(self, session: int, proposal: Proposal, content: bytes | None) -> Result:
        """Execute a proposal with the content of all its commands; None if that is lost."""
        command = None if proposal.is_transaction else proposal.commands[0]
        if isinstance(command, StagePiece):
            self.staged[session, command.staging] = self.staged.get((session, command.staging), b"") + content
            return 0
        if isinstance(command, DropStaging):
            self.staged.pop((session, command.staging), None)
            return 0
        is_import = isinstance(command, BeginImport | ImportFile | EndImport)
        if self.imported is not None and not is_import:
            return IMPORTING
        if content is None:
            return STAGING_LOST
        if command is None:
            return self.run_together(proposal, content)
        return self.run_import(command, content) if is_import else self.change(command, content)

    def run_together(self, proposal: Proposal, rest: bytes) -> Result:
        """Execute commands one by one, and undo everything if one is refused."""
        before = copy.deepcopy((self.version, self.files, self.made))
        sizes = proposal.staged.sizes if proposal.staged else [len(content_in(each)) for each in proposal.commands]
        if len(rest) != sum(sizes):
            return STAGING_LOST
        for place, (command, size) in enumerate(zip(proposal.commands, sizes, strict=True)):
            result = self.change(command, rest[:size])
            rest = rest[size:]
            if not isinstance(result, int):
                self.version, self.files, self.made = before
                return Aborted(result, place)
        return self.version

    def advance(self, clock_us: int) -> None:
        """Expire files that are due, one at a time."""
        self.clock_us = max(self.clock_us, clock_us)
        while due := [
            (file.deadline_us, file.version, name)
            for name, file in self.files.items()
            if file.deadline_us is not None and file.deadline_us <= self.clock_us
        ]:
            name = min(due)[2]
            del self.files[name]
            self.next_version(EventKind.EXPIRE, name)

    def end_session(self, session: int) -> None:
        """Drop the uploads of a session."""
        self.staged = {key: content for key, content in self.staged.items() if key[0] != session}

    def change(self, command: Command, written: bytes) -> Result:
        """Execute a command that isn't about uploads or imports."""
        name = command.name
        file = self.files.get(name)
        version = file.version if file else 0
        if isinstance(command, Check | Cas) and command.if_version != version:
            return WrongVersion(version) if file else NOT_FOUND
        if isinstance(command, Touch | Delete) and file is None:
            return NOT_FOUND
        if isinstance(command, Check):
            return 0
        if isinstance(command, Delete):
            if command.if_version not in (ANY_VERSION, version):
                return WrongVersion(version)
            del self.files[name]
            self.next_version(EventKind.DELETE, name)
            return 0
        deadline_us = self.clock_us + command.exptime * SECOND_US if command.exptime > 0 else None
        if isinstance(command, Touch):
            file.deadline_us = deadline_us
            return version
        kind, whole = EventKind.WRITE, written
        if isinstance(command, Append):
            kind, whole = EventKind.APPEND, (file.content if file else b"") + written
            if len(whole) > command.size_max:
                return TOO_LARGE
            if command.exptime == KEEP_EXPTIME and file:
                deadline_us = file.deadline_us
        self.files[name] = ModelFile(self.next_version(kind, name, written, whole), deadline_us, whole)
        return self.version

    def run_import(self, command: BeginImport | ImportFile | EndImport, content: bytes) -> Result:
        """Execute one of the commands that load a backup."""
        name = command.name
        if isinstance(command, ImportFile):
            gap = 10**12 if self.cluster_version == 1 else 1
            if self.imported is None or not 1 <= command.version <= self.version - gap:
                return WrongVersion(self.version)
            if name in self.files:
                version = self.files[name].version
                return version if version == command.version else WrongVersion(version)
            deadline_us = self.imported[1] + command.exptime * SECOND_US if command.exptime else None
            if deadline_us is None or deadline_us > self.clock_us:
                self.files[name] = ModelFile(command.version, deadline_us, content)
            return command.version
        if self.imported is not None and self.imported[0] != name:
            return IMPORTING
        if isinstance(command, EndImport):
            self.imported = None
            return 0
        if self.imported is None:
            if self.version:
                return WrongVersion(self.version)
            self.version = command.last_version + 10**12
            self.imported = name, self.clock_us
        return self.version

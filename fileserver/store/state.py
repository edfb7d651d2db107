"""What the commands of a store change."""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.store.checkpoint import Checkpoint
from fileserver.store.clients import ClientTable
from fileserver.store.commands import Name
from fileserver.store.contents import Content, content_of, cut, size_of
from fileserver.store.file_table import FileTable
from fileserver.store.history import History
from fileserver.store.imports import Import
from fileserver.store.quotas import OverQuota
from fileserver.store.records import NO_FILE, FlaggedRecord, Record
from fileserver.store.uploads import Uploads
from fileserver.store.users import ALL_RIGHTS, Rights, UserTable

MICROSECONDS: Final = 1_000_000


@attrs.define(eq=False)
class State:
    """The state of a :class:`~fileserver.store.store.Store`, and the steps that several commands have in common."""

    history: History = attrs.field(factory=History, repr=False)
    version: int = attrs.field(default=0, init=False)
    """The last version used; 0 for a new store."""
    cluster_version: int = attrs.field(default=1, init=False)
    """Which commands may be used, and what they do (:mod:`fileserver.store.versions`)."""
    clock_us: int = attrs.field(default=0, init=False)
    """The cluster clock when the last batch was applied, in microseconds."""
    table: FileTable = attrs.field(factory=FileTable, init=False, repr=False)
    uploads: Uploads = attrs.field(factory=Uploads, init=False, repr=False)
    clients: ClientTable = attrs.field(factory=ClientTable, init=False, repr=False)
    unfinished_import: Import | None = attrs.field(default=None, init=False)
    """Set while the store takes over the files of a backup. It makes no other changes then."""
    users: UserTable = attrs.field(factory=UserTable, init=False, repr=False)
    checkpoint: Checkpoint | None = attrs.field(default=None, init=False, repr=False)
    """The last one. It is no part of the state that the servers share."""
    client: Name = attrs.field(default=b"", init=False, repr=False)
    """Who makes the present change."""
    rights: Rights = attrs.field(default=ALL_RIGHTS, init=False, repr=False)
    """What this client may do."""
    checks_quotas: bool = attrs.field(default=True, init=False, repr=False)

    def lookup(self, name: Name) -> Record | None:
        """Return a file, or None if it doesn't exist. Its deadline is later than `clock_us`."""
        record = self.table.records.get(name)
        return None if record is None else Record(*record)

    def lookup_with_flags(self, name: Name) -> FlaggedRecord | None:
        """Return a file with its flags, or None if it doesn't exist."""
        record = self.lookup(name)
        return None if record is None else FlaggedRecord(record, self.table.flags.get(name, 0))

    def whole_content(self, session: int, content: Content | int) -> Content | None:
        """Return the content of a command, from its upload if it names one; None if that upload doesn't exist."""
        if isinstance(content, int):
            return self.uploads.take(session, content)
        return content_of(cut(content)) if isinstance(content, bytes) else content

    def deadline_us(self, exptime: int) -> int:
        """Return the deadline in microseconds of a file that expires in ``exptime`` seconds; 0 if it never does."""
        return self.clock_us + exptime * MICROSECONDS if exptime > 0 else 0

    def put(self, name: Name, deadline_us: int, content: Content) -> int:
        """Create or replace a file and return its version, which is the next one."""
        size = size_of(content)
        self.check_quotas(name, size)
        self.version += 1
        self.table.put(name, self.version, deadline_us, size, content)
        if self.table.flags:
            self.table.set_flags(name, 0)
        self.history.add_write(name, content, size, deadline_us, self.clock_us, self.client)
        return self.version

    def check_quotas(self, name: Name, size: int) -> None:
        """Raise OverQuota if a file may not get this size."""
        quotas = self.table.quotas
        if quotas and self.checks_quotas:
            old_version, _, old_size, _ = self.table.records.get(name, NO_FILE)
            growth = [(name, size - old_size, int(not old_version))]
            if not all(quota.allows(growth) for quota in quotas.values()):
                raise OverQuota

    def put_with_flags(self, name: Name, deadline_us: int, content: Content) -> int:
        """Do the same, but let the file keep its flags."""
        flags = self.table.flags.get(name, 0)
        version = self.put(name, deadline_us, content)
        self.table.set_flags(name, flags)
        return version

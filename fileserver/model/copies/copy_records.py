"""What the target of ``copy`` records about each copied prefix: its source, and the changes by other clients.

Changes are ordered by *ticks*, because tags and TTLs take no version. A tick is the cluster's date in microseconds,
raised if necessary to exceed the previous tick. Unlike a counter, it isn't reused after a rollback of the cluster.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Final, NamedTuple

from fileserver.model.files import Name
from fileserver.model.schema import Since
from fileserver.model.versions import COPY_RECORDS_SINCE

COPY_RECORDS_MAX: Final = 1000
COPY_RECORDS_PER_USER_MAX: Final = 50
"""This doesn't apply to users who may write all files."""


class ForeignChange(NamedTuple):
    """The latest change of one file that didn't come from the copy."""

    name: Annotated[Name, Since(COPY_RECORDS_SINCE)]
    tick: Annotated[int, Since(COPY_RECORDS_SINCE)]
    is_new: Annotated[bool, Since(COPY_RECORDS_SINCE)] = False
    """Whether the first such change created the file."""


class CopyProgress(NamedTuple):
    """What the target has received. All numbers are the source's."""

    version: Annotated[int, Since(COPY_RECORDS_SINCE)] = 0
    """Every file up to this version has arrived."""
    tick: Annotated[int, Since(COPY_RECORDS_SINCE)] = 0
    """If the source has records of its own, as a former standby does: every change up to this tick has arrived."""
    newest_name: Annotated[Name, Since(COPY_RECORDS_SINCE)] = b"-"
    newest_version: Annotated[int, Since(COPY_RECORDS_SINCE)] = 0
    newest_modified_us: Annotated[int, Since(COPY_RECORDS_SINCE)] = 0
    """The newest original that has arrived. A rollback of the source loses that one first."""


NO_PROGRESS: Final = CopyProgress()


class CopyRecord(NamedTuple):
    """The record of one prefix. Backups omit it, and a restore creates one for all files."""

    prefix: Annotated[Name, Since(COPY_RECORDS_SINCE)]
    has_baseline: Annotated[bool, Since(COPY_RECORDS_SINCE)] = False
    """Whether a copy has accepted the files that preceded this record, or a restore has created them."""
    source_id: Annotated[bytes, Since(COPY_RECORDS_SINCE)] = b""
    """Empty until the first copy."""
    progress: Annotated[CopyProgress, Since(COPY_RECORDS_SINCE)] = NO_PROGRESS
    transactions: Annotated[int, Since(COPY_RECORDS_SINCE)] = 0
    """How many the copy has committed. Only a rollback of this cluster lowers that number."""
    tick: Annotated[int, Since(COPY_RECORDS_SINCE)] = 0
    """The latest change by anybody, including the copy."""
    clean_version: Annotated[int, Since(COPY_RECORDS_SINCE)] = 0
    """No file up to this version of the cluster was written by a foreign change that is still on record."""
    changes: Annotated[tuple[ForeignChange, ...], Since(COPY_RECORDS_SINCE)] = ()
    overflow_tick: Annotated[int, Since(COPY_RECORDS_SINCE)] = 0
    """The latest foreign change that didn't fit into `changes`, and so may concern any file; 0 if there is none."""
    user: Annotated[bytes, Since(COPY_RECORDS_SINCE)] = b""
    """The user whose limit of records this one counts towards."""
    are_copies_intact: Annotated[bool, Since(COPY_RECORDS_SINCE)] = False
    """Whether all changes since `clean_version` are still foreign, and concern only files that were created since."""
    backup: Annotated[bytes, Since(COPY_RECORDS_SINCE)] = b""
    """The checksum of the backup whose restore created this record, if any."""

    @property
    def has_foreign_changes(self) -> bool:
        """Whether other clients have changed anything that the copy hasn't accepted."""
        return bool(self.changes or self.overflow_tick)

    def admits(self, source_id: bytes) -> bool:
        """Return whether a cluster is the source of these files, or can become it."""
        return self.source_id in (b"", source_id)

    def limited_to(self, prefix: Name) -> CopyRecord:
        """Return the record without the names of files outside a prefix."""
        changes = tuple(change for change in self.changes if change.name.startswith(prefix))
        progress = self.progress
        if not progress.newest_name.startswith(prefix):
            progress = CopyProgress(progress.version, progress.tick)
        return self._replace(changes=changes, progress=progress)


def innermost(records: Iterable[CopyRecord], name: Name) -> CopyRecord | None:
    """Return the record with the longest prefix of a name."""
    covering = (record for record in records if name.startswith(record.prefix))
    return max(covering, key=lambda record: len(record.prefix), default=None)

"""Chooses how a snapshot encodes its records. Every server of the cluster must be able to read it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Protocol

from fileserver.model.access.admissions import Admissions
from fileserver.model.files import File, Name
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.quotas import Quota
from fileserver.model.versions import NAMED_FIELDS_SINCE
from fileserver.store.formats import record_chunks
from fileserver.store.formats.released import record_chunks as released_chunks
from fileserver.store.formats.snapshot_chunks import FileColumns, KeptTotals
from fileserver.store.tables.kept.row import Row
from fileserver.store.tables.users import UserTable


class RecordEncoding(Protocol):
    """What both `record_chunks` and its released counterpart offer."""

    def format_fields(self, cluster_version: int, /) -> tuple[object, ...]:
        """Return the first fields of the header."""

    def quota_chunks(self, quotas: Sequence[Quota]) -> Iterator[bytes]:
        """Encode the quotas."""

    def user_chunks(self, users: UserTable) -> Iterator[bytes]:
        """Encode the users."""

    def admissions_chunk(self, admissions: Admissions) -> bytes:
        """Encode the admissions."""

    def for_attribute_chunks(self, files: list[tuple[Name, File]]) -> list[tuple[Name, File]]:
        """Return the files with the attributes to store."""

    def file_chunk(self, files: FileColumns) -> bytes:
        """Encode some files without their attributes."""

    def rule_chunks(self, totals: KeptTotals, rule_set: RuleSet) -> Iterator[bytes]:
        """Encode the rules, and the totals of the rows."""

    def row_chunk(self, rows: Sequence[Row], contents: Sequence[Any]) -> bytes:
        """Encode some rows, given their encoded content."""


def encoding_for(cluster_version: int) -> RecordEncoding:
    """Return the encoding for a cluster with this version."""
    if cluster_version >= NAMED_FIELDS_SINCE:
        return record_chunks
    return released_chunks

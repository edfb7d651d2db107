"""What goes into the digest of a checkpoint, which ``bin/fs verify`` compares between servers."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.files import File
from fileserver.model.fingerprints import fingerprint_of
from fileserver.model.formats.record_kinds import record_lines, records_of
from fileserver.model.formats.released.rule_lines import rule_lines
from fileserver.model.schema import to_json
from fileserver.model.versions import NAMED_FIELDS_SINCE
from fileserver.store.formats.dumped_rows import dumped_row
from fileserver.store.state import State
from fileserver.store.tables.checkpoint import CheckpointState
from fileserver.store.tables.kept.dump_view import DumpView


def rule_lines_of(state: State) -> Iterator[bytes]:
    """Yield the rules as they enter the digest, one by one, so that the caller can pause in between."""
    if state.cluster_version < NAMED_FIELDS_SINCE:
        return rule_lines(state.rule_set())
    return record_lines(records_of(state.rule_set()), state.cluster_version)


def checkpoint_of(name: bytes, state: State, rules: bytes) -> CheckpointState:
    """Return a checkpoint of the present state, given its `rule_lines_of`."""
    table = state.table
    settings = f"{table.quotas.digest:x} {fingerprint_of(state.admissions):x}"
    settings += "".join(f" {fingerprint_of(record):x}" for record in state.progress_records)
    settings += "".join(f" {fingerprint_of(record):x}" for record in state.copies.overlapping())
    settings += "".join(f" {fingerprint_of(domain):x}" for domain in state.domains)
    users_digest = state.users.digest + state.users.revoked.digest
    summary = f"{state.version} {state.clock_us} {table.digest:x} {users_digest:x} {settings}"
    summary += f" {state.first_date_us} {state.date_us} {state.multipart.digest:x}{state.net.summary()}"
    files = table.view((b"",), b"")
    dumped = partial(dumped_row, clock_us=state.clock_us, dump_format=state.cluster_version)
    return CheckpointState(name, summary.encode() + rules, files, DumpView(state.kept.index, dumped), _details_of)


def _details_of(file: File, /) -> bytes:
    origin = to_json(Origin(*file.origin)) if file.origin else b""
    # Not `repr`, which depends on the Unicode version of this Python.
    return b"%d %d %a %b " % (file.deadline_us, file.modified_us, file.attributes, origin)

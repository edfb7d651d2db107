"""Tells the safety net about a run of plain writes, which must have the effect of `SafetyNet.record` for each.

This runs after the files have changed, and uses what they have replaced, because a second search among the packed
files would be slow. Runs of new files and runs of busy files take no line of Python per write.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import attrs

from fileserver.model.content.contents import Content
from fileserver.model.files import StoredFile, as_file
from fileserver.store.formats.writes import Writes
from fileserver.store.meter import Work
from fileserver.store.state import State
from fileserver.store.tables.kept.file_change import FileChange
from fileserver.store.tables.net.net import BUSY_US


@attrs.define
class AppliedWrites:
    """A run of writes by column, with the files that they have replaced."""

    writes: Writes
    versions: range
    authors: Sequence[bytes]
    deadlines: Sequence[int]
    ruled: Sequence[int]
    """The places of the names that have any retention rule."""
    old_versions: Sequence[int]
    old_sizes: Sequence[int]
    old_contents: Sequence[Content]
    old_dates: Sequence[int]
    detailed: Mapping[int, StoredFile]
    """By place: the replaced files that had a deadline, attributes or an origin."""


def record_in_net(state: State, run: AppliedWrites) -> Work[None]:
    """Record all writes of a run."""
    net = state.net
    if not any(run.old_versions):
        if not run.ruled and len({*run.authors}) <= 1:
            net.rows.creations.add(run.versions.start, run.versions.stop, 0, run.authors[0] if run.authors else b"")
            return
    elif _are_all_busy(state, run):
        return
    yield from _record_each(state, run)


def _are_all_busy(state: State, run: AppliedWrites) -> bool:
    are_recent = not (run.detailed or run.deadlines) and min(run.old_dates) > state.date_us - BUSY_US
    return are_recent and state.net.skipped_names.issuperset(run.writes.names)


def _record_each(state: State, run: AppliedWrites) -> Work[None]:
    """Record the writes one by one, and describe only those as a `FileChange` that need a closer look."""
    net = state.net
    writes = run.writes
    ruled = {*run.ruled}
    date_us = state.date_us
    now = date_us, state.clock_us
    rested_us = date_us - BUSY_US
    for at, old_version in enumerate(run.old_versions):
        if at and not at % state.meter.slice_files:
            yield
        name = writes.names[at]
        version = run.versions[at]
        author = run.authors[at] if run.authors else b""
        deadline_us = run.deadlines[at] if run.deadlines else 0
        if at in ruled:
            if old_version > net.settled.version and not net.covers(name):
                continue
        elif not old_version:
            net.rows.creations.add(version, version + 1, 0, author)
            continue
        elif name in net.skipped_names and run.old_dates[at] > rested_us and not (deadline_us or at in run.detailed):
            continue
        elif not (deadline_us or at in run.detailed):
            replaced = old_version, run.old_sizes[at], run.old_contents[at], run.old_dates[at]
            if net.rows.add_first_overwrite(name, replaced, version, author, now):
                continue
        old = None
        if old_version:
            plain = old_version, 0, run.old_sizes[at], run.old_contents[at], (), run.old_dates[at], ()
            old = as_file(run.detailed.get(at, plain))
        new = as_file((version, deadline_us, writes.sizes[at], writes.contents[at], (), date_us, ()))
        net.record(FileChange(name, old, new, version, version, date_us, state.clock_us, author))

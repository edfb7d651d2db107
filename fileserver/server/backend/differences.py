"""Finds the servers that have applied a different log, or have a different state at the same log index. Pure.

The checksum of the log is the same in every release, so a server is outvoted if a majority shares another one. The hash
of the state also covers bookkeeping, and may change with the code. It is only compared between equal builds, and never
outvotes anybody.

A server that refuses a leader's entries (:mod:`raftnode.node.commit_guard`) gets no further, so it has no index in
common with the others. It is outvoted once they have committed those entries without it.
"""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Collection, Mapping, Set
from typing import Final, NamedTuple

import attrs

from statemachine.interface.configuration import Configuration

REPORT_KIND: Final = 50
"""The kind of the `ApplicationMessage` whose first string is a `DigestReport`."""
REFUSAL_KIND: Final = 51
"""The kind of the empty message that tells a leader that its log contradicts the sender's committed entries."""
WITNESSES_MIN: Final = 2
"""One server's word never outvotes another, even if it is the only voter."""
_HEAD: Final = struct.Struct("<Q8s")
_POINT: Final = struct.Struct("<QI16s")


class Digests(NamedTuple):
    """What a server had at one log index."""

    log: int
    state: bytes


class DigestReport(NamedTuple):
    """A server's digests at some recent log indexes."""

    cluster_id: int
    build: bytes
    points: Mapping[int, Digests]

    def encode(self) -> bytes:
        """Return the report as it is sent."""
        points = (_POINT.pack(index, *digests) for index, digests in self.points.items())
        return _HEAD.pack(self.cluster_id, self.build) + b"".join(points)

    @classmethod
    def decode(cls, data: bytes) -> DigestReport | None:
        """Parse a report; return None if it is malformed."""
        try:
            cluster_id, build = _HEAD.unpack_from(data)
            points = {index: Digests(log, state) for index, log, state in _POINT.iter_unpack(data[_HEAD.size :])}
        except struct.error:
            return None
        return cls(cluster_id, build, points)


@attrs.define(slots=True)
class Differences:
    """The result of the last comparison with each server."""

    _parts: dict[int, str] = attrs.Factory(dict)
    """By server: whether its log or its state differs."""
    _other_logs: dict[int, list[tuple[int, int]]] = attrs.Factory(dict)
    """By server: the indexes at which its log differs, with its checksums there."""

    def compare(self, own: DigestReport, sender: int, theirs: DigestReport) -> None:
        """Compare two reports at their latest common index. Without one, the previous result stands."""
        common = own.points.keys() & theirs.points.keys()
        if not common or own.cluster_id != theirs.cluster_id:
            return
        self._parts.pop(sender, None)
        self._other_logs.pop(sender, None)
        latest = max(common)
        if own.points[latest].log != theirs.points[latest].log:
            self._parts[sender] = "log"
            checksums = ((index, theirs.points[index].log) for index in common)
            self._other_logs[sender] = [(index, log) for index, log in checksums if log != own.points[index].log]
        elif own.build == theirs.build and own.points[latest].state != theirs.points[latest].state:
            self._parts[sender] = "state"

    def note_conflict(self, server_id: int) -> None:
        """Note that a server has another log, until a comparison says otherwise."""
        self._parts[server_id] = "log"

    def status(self, members: Collection[int]) -> list[Mapping[str, object]]:
        """Return the members that differ from this server, ready for JSON."""
        return [{"id": each, "part": part} for each, part in sorted(self._parts.items()) if each in members]

    def is_outvoted(self, configuration: Configuration) -> bool:
        """Return whether a majority of the voters shares another checksum at one index."""
        witnesses: defaultdict[tuple[int, int], set[int]] = defaultdict(set)
        for server_id in self._other_logs.keys() & configuration.electors:
            for claim in self._other_logs[server_id]:
                witnesses[claim].add(server_id)
        return any(can_outvote(each, configuration) for each in witnesses.values())


def can_outvote(witnesses: Set[int], configuration: Configuration) -> bool:
    """Return whether the word of these voters is enough to stop another server."""
    return len(witnesses) >= WITNESSES_MIN and configuration.is_quorum(witnesses)

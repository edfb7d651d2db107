"""What memcached's commands mean, whichever commands of the store the front end turns them into.

A reply is correct if the file was in a state that leads to it while the request was in flight. If the command changes
the file, a command in the log must have made just that change to just that state.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import attrs

from fileserver.model.commands import Aborted
from fileserver.model.errors import Invalid, Reason
from lab.simulation.checks.file_state import FileState
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.model_state import Outcome
from lab.simulation.checks.requests import Violation

STORAGE_MODES: Final = {"set": "S", "add": "E", "replace": "R", "append": "A", "prepend": "P", "cas": "S"}
VERBS: Final = (*STORAGE_MODES, "gets", "gats", "touch", "delete", "incr", "decr")
APPEND_OR_ADD: Final = "append-or-add"
"""Only a meta command. The server makes two proposals of its value if the file is missing."""
_META_CODES: Final = {
    b"STORED": b"HD",
    b"DELETED": b"HD",
    b"TOUCHED": b"HD",
    b"NOT_STORED": b"NS",
    b"EXISTS": b"EX",
    b"NOT_FOUND": b"NF",
}


class Item(NamedTuple):
    """What a command leaves of a file."""

    is_new_version: bool
    content: bytes
    flags: int
    deadline_us: int


_DELETED: Final = Item(True, b"", 0, 0)


@attrs.frozen(slots=True)
class Command:
    """A classic command, or the meta command that does the same."""

    verb: str
    is_meta: bool
    key: bytes
    value: bytes
    flags: int
    exptime: int
    number: int
    """The cas value, or what to add or subtract."""

    def encode(self) -> bytes:
        """Return what to send."""
        verb = self.verb
        key = self.key.decode()
        exptime = self.exptime
        if verb == APPEND_OR_ADD:
            return b"ms %b %d F%d MA N%d\r\n%b\r\n" % (self.key, len(self.value), self.flags, exptime, self.value)
        if verb in STORAGE_MODES:
            size = len(self.value)
            cas = f" {'C' * self.is_meta}{self.number}" * (verb == "cas")
            classic = f"{verb} {key} {self.flags} {exptime} {size}{cas}"
            meta = f"ms {key} {size} F{self.flags} T{exptime} M{STORAGE_MODES[verb]}{cas}"
            return b"%b\r\n%b\r\n" % ((meta if self.is_meta else classic).encode(), self.value)
        classic, meta = {
            "gets": (f"gets {key}", f"mg {key} v f c"),
            "gats": (f"gats {exptime} {key}", f"mg {key} T{exptime} v f c"),
            "touch": (f"touch {key} {exptime}", f"mg {key} T{exptime}"),
            "delete": (f"delete {key}", f"md {key}"),
            "incr": (f"incr {key} {self.number}", f"ma {key} D{self.number} v"),
            "decr": (f"decr {key} {self.number}", f"ma {key} D{self.number} MD v"),
        }[verb]
        return (meta if self.is_meta else classic).encode() + b"\r\n"

    def expected(self, old: FileState, clock_us: int) -> tuple[list[bytes], Item | None]:
        """Return the lines of the reply, and what becomes of the file; None if it stays as it is."""
        if self.verb == APPEND_OR_ADD:
            return attrs.evolve(self, verb="append" if old.version else "add", is_meta=True).expected(old, clock_us)
        lines, item = self._execute(old, clock_us + self.exptime * 1_000_000 if self.exptime else 0)
        if not self.is_meta or lines[0].startswith(b"CLIENT_ERROR"):
            return lines, item
        if self.verb in ("gets", "gats", "touch") and not old.version:
            return [b"EN"], item
        if self.verb in ("gets", "gats"):
            return [b"VA %d f%d c%d" % (len(old.content), old.flags, old.version), old.content], item
        return [_META_CODES[lines[0]]] if lines[0] in _META_CODES else [b"VA %d" % len(lines[0]), *lines], item

    def _execute(self, old: FileState, deadline_us: int) -> tuple[list[bytes], Item | None]:
        verb = self.verb
        touched = Item(False, old.content, old.flags, deadline_us)
        if verb in ("gets", "gats"):
            head = b"VALUE %b %d %d %d" % (self.key, old.flags, len(old.content), old.version)
            lines = [head, old.content, b"END"] if old.version else [b"END"]
            return lines, touched if old.version and verb == "gats" else None
        if verb in STORAGE_MODES:
            return self._store(old, deadline_us)
        if not old.version:
            return [b"NOT_FOUND"], None
        if verb in ("touch", "delete"):
            return ([b"TOUCHED"], touched) if verb == "touch" else ([b"DELETED"], _DELETED)
        if not old.is_number:
            return [b"CLIENT_ERROR cannot increment or decrement non-numeric value"], None
        number = b"%d" % (max(int(old.content) + (self.number if verb == "incr" else -self.number), 0) % (1 << 64))
        return [number], Item(True, number, old.flags, old.deadline_us)

    def _store(self, old: FileState, deadline_us: int) -> tuple[list[bytes], Item | None]:
        verb = self.verb
        if verb == "cas" and not 0 != old.version == self.number:
            return [b"EXISTS" if old.version else b"NOT_FOUND"], None
        if verb != "set" and (verb == "add") == bool(old.version):
            return [b"NOT_STORED"], None
        if verb in ("append", "prepend"):
            content = old.content + self.value if verb == "append" else self.value + old.content
            return [b"STORED"], Item(True, content, old.flags, old.deadline_us)
        return [b"STORED"], Item(True, self.value, self.flags, deadline_us)


def check_reply(model: FilesModel, command: Command, known_index: int, lines: list[bytes]) -> int:
    """Check the reply to a command that was sent at ``known_index``, and return the first index that explains it."""
    steps = [step for step in model.steps[command.key] if step.index > known_index]
    states = [model.state_at(command.key, known_index)]
    states += [state for state in model.past[command.key] if state.index > known_index]
    indexes = [
        state.index
        for state in (*states, *(step.before for step in steps))  # Some states last for only a part of an entry.
        if command.expected(state, 0) == (lines, None)
    ]
    for index, clock_us, before, after, _, outcome in steps:
        item = Item(after.version != before.version, after.content, after.flags, after.deadline_us)
        if command.expected(before, clock_us) == (lines, item) or _is_refused(outcome, lines):
            indexes.append(index)
    if not indexes:
        raise Violation(f"not true at any index since {known_index}: {lines!r:.200} for {command.encode()!r:.200}")
    return min(indexes)


def _is_refused(outcome: Outcome, lines: list[bytes]) -> bool:
    """Return whether a reply reports the model's refusal because of a quota or a held lock."""
    error = outcome.error if isinstance(outcome, Aborted) else outcome
    if not isinstance(error, Invalid) or error.reason not in (Reason.OVER_QUOTA, Reason.OVER_QUOTA_KEPT, Reason.IN_USE):
        return False
    return lines == [f"CLIENT_ERROR {error.message}".encode()]

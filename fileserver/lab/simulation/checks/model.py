"""A second, simpler store, which computes what the files must be after each entry of the log.

It follows the documentation and ignores speed. It keeps every earlier state of every file, so that a reply can be
compared with everything that was true while its request was under way.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from io import BytesIO
from itertools import islice
from typing import NamedTuple, TypeAlias

import attrs
import cramjam

from fileserver.lab.simulation.checks.requests import CACHED
from fileserver.lab.simulation.checks.users import UsersModel
from fileserver.store.commands import (
    ADD,
    ANY_VERSION,
    APPEND,
    BY,
    CAS,
    CHECK,
    CHECKPOINT,
    DELETE,
    DIGEST,
    DROP,
    EXTEND,
    FETCH,
    FLAGS,
    KEEP_EXPTIME,
    ONCE,
    PART,
    PREPEND,
    REMOVE_USER,
    SET_QUOTA,
    SET_USER,
    STAGED,
    TOGETHER,
    TOUCH,
    WRITE,
    Refusal,
)

EXPIRE = 0
Outcome: TypeAlias = int | tuple[int, int] | tuple[int, int, int]
"""A version, or 0, or a refusal with the file's version, and in a transaction the place of the command."""
Command: TypeAlias = tuple[int, bytes, int, int, bytes | int]
_Before: TypeAlias = "tuple[int, dict[bytes, tuple[int, FileState]], set[bytes]]"
"""The version, how many states each file that may change has had, and the last of them, and which files expire."""


@attrs.frozen(slots=True)
class FileState:
    """A file from one log index until the next state; version 0 if there is no file."""

    index: int
    version: int
    content: bytes
    deadline_us: int
    clock_us: int
    """The cluster time at which it began."""
    flags: int = 0

    @property
    def seconds_left(self) -> int:
        """How many seconds the file had left when this state began, rounded up; 0 if it never expires."""
        return -((self.clock_us - self.deadline_us) // 1_000_000) if self.deadline_us else 0

    @property
    def is_number(self) -> bool:
        """Whether memcached's clients can add to it."""
        return self.content.isdigit() and len(self.content) <= 20 and int(self.content) < 1 << 64

    def may_have_left(self, seconds: int) -> bool:
        """Return whether the file could have that many seconds left at some time of this state."""
        return (1 if self.deadline_us else 0) <= seconds <= self.seconds_left


class PastChange(NamedTuple):
    """What a version did."""

    what: int
    """`WRITE`, `APPEND`, `DELETE` or `EXPIRE`."""
    name: bytes
    written: bytes
    client: bytes
    left: FileState
    """The file as the change left it."""


class Step(NamedTuple):
    """What one command has done to a file."""

    index: int  # type: ignore[assignment]  # hides the method of tuples
    clock_us: int
    before: FileState
    after: FileState


CLIENT_REMEMBERED_US = 3_600_000_000
NEVER_WAS = FileState(0, 0, b"", 0, 0)


@attrs.frozen(slots=True)
class Applied:
    """A command and its outcome."""

    index: int
    operation: int
    name: bytes
    argument: int
    exptime: int
    content: bytes
    outcome: Outcome
    client: bytes
    """The name under which it is recorded."""
    is_repetition: bool
    """Whether a change was sent again, and changed nothing."""
    flags: int = 0
    """Those that the command after it has set."""
    commands: tuple[Command, ...] = ()
    """Those of a transaction."""


class FilesModel:
    """See the module's docstring."""

    def __init__(self) -> None:
        """Begin with no files at version 0."""
        self.version = 0
        self.first_version = 1
        """Earlier ones belong to an earlier cluster."""
        self.clock_us = 0
        self.past: defaultdict[bytes, list[FileState]] = defaultdict(lambda: [NEVER_WAS])
        """All states of each file, oldest first."""
        self.steps: defaultdict[bytes, list[Step]] = defaultdict(list)
        """All commands for each of memcached's keys, also the refused ones."""
        self.users = UsersModel()
        self.changes: dict[int, PastChange] = {}
        """By version."""
        self._quotas: dict[bytes, tuple[int, int]] = {}
        """The most bytes and files for each prefix, 0 for any number."""
        self._client = b""
        """Who makes the present change."""
        self._expiring: set[bytes] = set()
        self._staged: dict[tuple[int, int], bytes] = {}
        self._clients: dict[bytes, tuple[int, Outcome, int]] = {}
        """The number, outcome and time of each client's last change."""

    def advance(self, index: int, clock_us: int) -> None:
        """Advance the time, and let files expire. Time never goes back."""
        self.clock_us = max(self.clock_us, clock_us)
        if not self._expiring:
            return
        due = [name for name in self._expiring if self.past[name][-1].deadline_us <= self.clock_us]
        for name in sorted(due, key=lambda name: (self.past[name][-1].deadline_us, self.past[name][-1].version)):
            deadline_us = self.past[name][-1].deadline_us
            self._become(index, name, 0, b"", 0)
            self._record(EXPIRE, name, b"", attrs.evolve(self.past[name][-1], clock_us=deadline_us))

    def apply(self, index: int, clock_us: int, session: int, payload: bytes) -> list[Applied]:
        """Carry out a batch, and return the outcome of each command."""
        self.advance(index, clock_us)
        applied: list[Applied] = []
        once: tuple[bytes, int] | None = None
        credential = 0
        commands = _commands(payload)
        for operation, name, argument, exptime, field in commands:
            if operation == BY:
                self._client, credential = name, argument
                continue
            if operation == ONCE:
                once = self._client + b" " + name if credential else name, argument
                continue
            if operation == FLAGS:
                if isinstance(applied[-1].outcome, int):
                    applied[-1] = attrs.evolve(applied[-1], flags=argument)
                    self._set_flags(name, self.past[name][-1].flags & exptime | argument)
                continue
            together = [*islice(commands, argument)] if operation == TOGETHER else []
            before = self.past[name][-1] if name.startswith(CACHED) else None
            known = None if once is None else self._known_outcome(*once)
            if self.users.credentials and not credential:
                self._client = b""
            denial = self._denial(credential, operation, name, together)
            if known is None:
                if denial is not None:
                    outcome, content = (
                        denial,
                        self._staged.pop((session, field), b"") if isinstance(field, int) else field,
                    )
                else:
                    command = operation, name, argument, exptime, field
                    outcome, content = self._run_within_quotas(index, session, command, together)
                is_final = outcome != (Refusal.UPLOAD_LOST, 0) and self.users.is_known(self._client, credential)
                if once is not None and is_final:
                    self._clients[once[0]] = once[1], outcome, self.clock_us
            else:
                outcome, content = known, b""
                if isinstance(field, int):
                    self._staged.pop((session, field), None)
            if before is not None:
                self.steps[name].append(Step(index, self.clock_us, before, self.past[name][-1]))
            made = index, operation, name, argument, exptime, content, outcome, self._client
            applied.append(Applied(*made, is_repetition=known is not None, commands=tuple(together)))
            once, self._client, credential = None, b"", 0
        return applied

    def _set_flags(self, name: bytes, flags: int) -> None:
        self.past[name][-1] = after = attrs.evolve(self.past[name][-1], flags=flags)
        if name in self.steps:
            self.steps[name][-1] = self.steps[name][-1]._replace(after=after)

    def _denial(self, credential: int, operation: int, name: bytes, together: list[Command]) -> Outcome | None:
        """Return the outcome of a command that the client isn't allowed, if so. Everybody may read everything."""
        if operation == TOGETHER:
            for place, (each, file, *_) in enumerate(together):
                if each != CHECK and not self.users.may_write(self._client, credential, file):
                    return Refusal.DENIED, 0, place
            return None
        if operation in (
            PART,
            DROP,
            DIGEST,
            SET_USER,
            REMOVE_USER,
            SET_QUOTA,
        ):  # The last three are the operator's.
            return None
        if self.users.may_write(self._client, credential, name):
            return None
        return Refusal.DENIED, 0

    def _run_within_quotas(
        self, index: int, session: int, command: Command, together: list[Command]
    ) -> tuple[Outcome, bytes]:
        """Run a command or a transaction, and undo it if it adds to what exceeds a quota afterwards."""
        before = self._state_of([command, *together])
        used = {prefix: self._used(prefix) for prefix in self._quotas}
        if together:
            outcome, content = self._run_together(index, session, together, command[-1])
        else:
            outcome, content = self._run(index, session, *command)
        for prefix, earlier in used.items():
            limits = self._quotas.get(prefix, (0, 0))
            if any(old < new > most > 0 for old, new, most in zip(earlier, self._used(prefix), limits, strict=True)):
                self._return_to(before)
                return (Refusal.OVER_QUOTA, 0, len(together) - 1) if together else (Refusal.OVER_QUOTA, 0), content
        return outcome, content

    def _used(self, prefix: bytes) -> tuple[int, int]:
        """Return the bytes and the number of the files with a prefix."""
        sizes = [len(state.content) for name, state in self.present().items() if name.startswith(prefix)]
        return sum(sizes), len(sizes)

    def _state_of(self, commands: list[Command]) -> _Before:
        files = {name: (len(self.past[name]), self.past[name][-1]) for _, name, *_ in commands}
        return self.version, files, {*self._expiring}

    def _return_to(self, before: _Before) -> None:
        self.version, files, self._expiring = before
        for name, (states, last) in files.items():
            self.past[name][states - 1 :] = [last]

    def _run_together(
        self, index: int, session: int, commands: list[Command], field: bytes | int
    ) -> tuple[Outcome, bytes]:
        """Run a transaction, and undo everything if one of its commands is refused."""
        content = self._staged.pop((session, field), None) if isinstance(field, int) else field
        if content is None:
            return (Refusal.UPLOAD_LOST, 0), b""
        before = self._state_of(commands)
        rest = content
        for place, (operation, name, argument, exptime, size) in enumerate(commands):
            length = size if isinstance(size, int) else 0
            outcome, _ = self._run(index, session, operation, name, argument, exptime, rest[:length])
            rest = rest[length:]
            if isinstance(outcome, tuple):
                self._return_to(before)
                return (outcome[0], outcome[1], place), content
        return self.version, content

    def _record(self, what: int, name: bytes, written: bytes, left: FileState) -> None:
        """Record the change that has the next version."""
        self.version += 1
        self.changes[self.version] = PastChange(what, name, written, self._client, left)

    def _known_outcome(self, client: bytes, number: int) -> Outcome | None:
        """Return the outcome of a change that isn't made because of its number; None if it is made."""
        last, outcome, made_at_us = self._clients.get(client, (0, 0, 0))
        if not last or self.clock_us - made_at_us >= CLIENT_REMEMBERED_US:
            return None if number == 1 else (Refusal.CLIENT_UNKNOWN, 0)
        if number < last:
            return (Refusal.NUMBER_PASSED, last)
        return outcome if number == last else None

    @property
    def clients(self) -> int:
        """How many clients have numbered a change in the last hour."""
        return sum(self.clock_us - made_at_us < CLIENT_REMEMBERED_US for _, _, made_at_us in self._clients.values())

    def skip_versions(self, last: int) -> None:
        """Begin a new history after this version."""
        self.version, self.first_version = last, last + 1

    def end_session(self, session: int) -> None:
        """Drop the uploads of a session."""
        for key in [key for key in self._staged if key[0] == session]:
            del self._staged[key]

    def state_at(self, name: bytes, index: int) -> FileState:
        """Return the state of a file after an entry."""
        past = self.past.get(name, [NEVER_WAS])
        return past[bisect_right(past, index, key=lambda state: state.index) - 1]

    def present(self) -> dict[bytes, FileState]:
        """Return all files that exist now."""
        return {name: past[-1] for name, past in self.past.items() if past[-1].version}

    def _run(
        self, index: int, session: int, operation: int, name: bytes, argument: int, exptime: int, field: bytes | int
    ) -> tuple[Outcome, bytes]:
        if operation == PART:
            assert isinstance(field, bytes), "a piece is bytes"
            key = (session, argument)
            self._staged[key] = self._staged.get(key, b"") + field
            return 0, b""
        if operation == DROP:
            self._staged.pop((session, argument), None)
            return 0, b""
        content = self._staged.pop((session, field), None) if isinstance(field, int) else field
        if content is None:
            return (Refusal.UPLOAD_LOST, 0), b""
        if operation == SET_USER:
            return self.users.set(name, is_new=argument == 0, text=content), b""
        if operation == REMOVE_USER:
            return self.users.remove(name), b""
        if operation in (CHECKPOINT, DIGEST):
            return 0, b""
        if operation == SET_QUOTA:
            self._quotas[name] = argument, exptime
            return 0, b""
        return self._change_file(index, operation, name, argument, exptime, content), content

    def _change_file(
        self, index: int, operation: int, name: bytes, argument: int, exptime: int, content: bytes
    ) -> Outcome:
        old = self.past[name][-1]
        refusal = _refusal(operation, argument, exptime, old, content)
        if refusal is not None or operation == CHECK:
            return refusal or 0
        keeps_expiry = exptime == KEEP_EXPTIME or operation in (EXTEND, PREPEND)
        deadline_us = old.deadline_us if keeps_expiry else self._deadline(exptime)
        if operation in (TOUCH, FETCH):
            self._become(index, name, old.version, old.content, deadline_us, old.flags)
            return old.version
        if operation == DELETE:
            self._become(index, name, 0, b"", 0)
            self._record(DELETE, name, b"", self.past[name][-1])
            return 0
        if operation == PREPEND:
            content += old.content
        elif operation == ADD:
            content = b"%d" % (max(int(old.content) + int(content), 0) % (1 << 64))
        appends = operation in (APPEND, EXTEND)
        flags = 0 if operation in (WRITE, CAS) else old.flags
        self._become(index, name, self.version + 1, old.content + content if appends else content, deadline_us, flags)
        self._record(APPEND if appends else WRITE, name, content, self.past[name][-1])
        return self.version

    def _deadline(self, exptime: int) -> int:
        return self.clock_us + exptime * 1_000_000 if exptime > 0 else 0

    def _become(self, index: int, name: bytes, version: int, content: bytes, deadline_us: int, flags: int = 0) -> None:
        past = self.past[name]
        if past[-1].index == index:
            past.pop()  # States within an entry are invisible.
        past.append(FileState(index, version, content, deadline_us, self.clock_us, flags))
        if version and deadline_us:
            self._expiring.add(name)
        else:
            self._expiring.discard(name)


def _commands(batch: bytes) -> Iterator[Command]:
    """Decode the commands of a batch (see :mod:`fileserver.store.formats.batches`)."""
    rest = BytesIO(batch)

    def numbers(count: int, size: int, *, signed: bool = False) -> list[int]:
        return [int.from_bytes(rest.read(size), "little", signed=signed) for _ in range(count)]

    (_, flags), (count,) = numbers(2, 1), numbers(1, 4)
    operations, name_sizes, sizes = numbers(count, 1), numbers(count, 1), numbers(count, 4)
    arguments = numbers(count, 8, signed=True) if flags & 1 else [0] * count
    exptimes = numbers(count, 8, signed=True) if flags & 2 else [0] * count
    names = [rest.read(size) for size in name_sizes]
    if flags & 4:
        rest = BytesIO(cramjam.lz4.decompress_block(rest.read(), output_len=sum(sizes)))
    for at, operation in enumerate(operations):
        content = rest.read(sizes[at])
        field = int.from_bytes(content, "little") if operation & STAGED else content
        yield operation & ~STAGED, names[at], arguments[at], exptimes[at], field


def _refusal(operation: int, argument: int, exptime: int, old: FileState, content: bytes) -> tuple[int, int] | None:
    missing = old.version == 0
    if operation == WRITE:
        return None
    if operation == APPEND:
        if len(old.content) + len(content) > argument:
            return (Refusal.TOO_LARGE, old.version)
        return None
    if operation in (CAS, CHECK) and argument == 0:
        return None if missing else (Refusal.VERSION, old.version)
    if missing:
        return (Refusal.NOT_FOUND, 0)
    if operation != TOUCH and argument not in (ANY_VERSION, old.version):
        return (Refusal.VERSION, old.version)
    if operation in (EXTEND, PREPEND) and len(old.content) + len(content) > exptime:
        return (Refusal.TOO_LARGE, old.version)
    return (Refusal.NO_NUMBER, old.version) if operation == ADD and not old.is_number else None

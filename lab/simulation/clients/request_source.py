"""Draws what a simulated client asks for. The content of every request is unique as a whole."""

from __future__ import annotations

from collections import deque
from itertools import islice
from random import Random

from fileserver.model.commands import (
    ANY_VERSION,
    KEEP_EXPTIME,
    AddToCounter,
    Append,
    Cas,
    Check,
    CheckIdentity,
    CheckPrefix,
    Copy,
    Delete,
    DeleteAll,
    Patch,
    Rename,
    RenameAll,
    RequestId,
    SetAttributes,
    Touch,
    TransactionCommand,
    Truncate,
    Write,
    WriteKeepingExpiry,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import Attributes, with_flags
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.queries import Info, ListFiles, Log, Read, ReadEntry, ReadRange, Stat
from fileserver.model.values import replace
from lab.simulation.checks.mounts import CELL_BYTES
from lab.simulation.checks.requests import FolderCommand, Operation, Request, attributes_in, bytes_in
from lab.simulation.environment import Environment

KINDS = (Read, Stat, Write, Cas, Delete, Append, Touch)
"""What clients ask for, in the order of ``Load.weights``."""
BURST = (35, 70)
"""How many writes a greedy client sends in a row: enough for the scheduler to throttle it."""
BULK = 500
"""How many of the initial files a client writes without waiting for replies."""
REMEMBERED = 30
"""How many versions a client remembers, to ask for them later."""
FOLDERS = (b"", b"/", b"/", b"/a", b"/a/", b"/a%", b"/a%20b/")
"""What follows the name of a file at the top in a prefix. They overlap, and one ends within an escape."""
ENDINGS = (b"/", b"/a", b"/a/a", b"/a!", b"/a%", b"/a%20b", b"/a%2520b", b"/a%20b/a", "/\xe9".encode())
"""What follows it in a name. Their order differs from that of their paths."""
LONG_ENDING = b"/" + b"%20" * 20 + b"x" * 994
"""Its path is so close to the limit that renaming its folder can fail."""
REPEATED = (b"", b"header", b"header", b"\0" * 8)
"""Content that files get again and again, within transactions."""
ATTRIBUTES = (
    ("checksum-md5", "0"),
    ("content-type", 'text/plain; "\xe9"'),
    ("mode", "0600"),
    ("mtime", "1.5"),
    ("uid", "7"),
)


class RequestSource:
    """See the module's docstring."""

    def __init__(self, environment: Environment, rng: Random, client: int, name: bytes, *, insistent: bool) -> None:
        """``name`` is the one under which the client's changes are recorded; ``insistent`` clients number them."""
        self._environment = environment
        self._rng = rng
        self._client = client
        self._name = name
        self._is_insistent = insistent
        self._identities: dict[int, RequestId] = {}
        """The last identity for each place in a row of requests: changes that are in flight together need one each."""
        self._count = 0
        self._versions: dict[bytes, int] = {}
        """The last versions seen, for cas and delete."""
        self._seen: deque[tuple[bytes, int]] = deque(maxlen=REMEMBERED)
        """All versions seen, with their files."""

    def learn(self, name: bytes, version: int) -> None:
        """Remember the version of a file; 0 if there is none. A transaction has no file."""
        self._versions[name] = version
        if name and version:
            self._seen.append((name, version))

    def begin_again(self, request: Request) -> None:
        """Take another name for numbered changes, as the cluster has forgotten the one of this request."""
        assert request.once is not None, "only numbered changes depend on it"
        place = next(place for place, last in self._identities.items() if last.client == request.once.client)
        self._identities[place] = request.once = RequestId(_successor(request.once.client), 1)

    def next_requests(self) -> list[Request]:
        """Return one request, or several that are sent in a row."""
        rng = self._rng
        load = self._environment.load
        names = list(islice(self._environment.initial_names, BULK))
        if names:
            return [self.request(Write, name) for name in names]
        burst = rng.randint(*BURST) if load.greedy and rng.random() < load.greedy else 0
        requests = [self.request(Write, self._top_name()) for _ in range(burst)]
        count = rng.randint(2, 4) if rng.random() < load.pipelined or burst else 1
        requests += [self._made(self._any_operation()) for _ in range(count)]
        for place, request in enumerate(requests):
            if self._is_insistent and request.commands:
                request.once = self._next_identity(place)
            elif isinstance(request.operation, Write) and place >= burst and rng.random() < load.flagged:
                attributes = with_flags(rng.randrange(1, 1 << 32), request.operation.attributes)
                request.operation = replace(request.operation, attributes=attributes)
        return requests

    def any_change(self) -> Operation:
        """Draw a change of any kind that the load has. A write takes the place of a query."""
        request = self._made(self._any_operation())
        return request.operation if request.commands else self._change(Write, self._any_name())

    def _next_identity(self, place: int) -> RequestId:
        """Number the next change. The first number of each client has to be 1."""
        last = self._identities.get(place, RequestId(b"%d/%d" % (self._client, place), 0))
        self._identities[place] = new = RequestId(last.client, last.number + 1)
        return new

    def _any_operation(self) -> Operation:
        rng = self._rng
        load = self._environment.load
        if load.marks and rng.random() < load.marks:
            return self._on_marked()
        if load.contested and rng.random() < load.shared:
            return self._on_contested(rng.choice(load.contested))
        if load.edits and rng.random() < load.edits:
            return self._edits()
        if load.keepers and self._uses_folders() and rng.random() < 0.4:
            return self._save()
        if rng.random() < load.transactions:  # The write makes its content unique.
            kinds = rng.choices((Write, Cas, Append, Delete), (5, 2, 2, 1), k=rng.randint(1, 3))
            first, *others = (self._change(kind, self._any_name()) for kind in (Write, *kinds))
            if rng.random() < 0.2:
                others.append(Write(self._any_name(), rng.choice(REPEATED)))
            if load.shared and not attributes_in(first) and rng.random() < load.flagged:
                first = replace(first, attributes=with_flags(rng.randrange(1, 1 << 32)))
            others_or_folders = [self._folder_command() if self._uses_folders() else each for each in others]
            if load.corner_cases and rng.random() < 0.2:  # The second copy finds the same content.
                others_or_folders += [Copy(first.name, self._any_name())] * 2
            checks = [CheckPrefix(self._any_prefix(), rng.random() < 0.6)] if self._uses_folders() else []
            return first, *others_or_folders, *checks, *(self._by_identity() if self._uses_folders() else ())
        if self._uses_folders():
            if rng.random() < 0.3:
                return self._put()
            query = rng.choice(
                (Info(self._any_name()), ListFiles(self._any_prefix(), with_details=True, with_folders=True))
            )
            return query if rng.random() < 0.4 else self._folder_command()
        if load.past and rng.random() < load.past:
            return self._query_for_the_past()
        kind = rng.choices(KINDS, load.weights)[0]
        name = self._any_name()
        if load.lists and rng.random() < load.lists:
            return ListFiles(rng.choice((b"", b"file-", name)))
        if kind is Read and load.big and rng.random() < 0.3:
            return ReadRange(name, rng.choice((0, 3, PIECE_BYTES, rng.randrange(300_000))), rng.randrange(200_000))
        return self._operation(kind, name)

    def _on_contested(self, name: bytes) -> Operation:
        """Do something to the lock or to a mounted file, or to all of its folder."""
        rng = self._rng
        load = self._environment.load
        folder = name.rpartition(b"/")[0] + b"/"
        match rng.choices(("plain", "transaction", "patch", "out", "within", "folder"), (8, 3, 2, 2, 2, 1))[0]:
            case "transaction":
                first = self._change(Write, self._any_name())
                return first, self._change(rng.choice((Write, Cas, Append, Delete)), name)
            case "patch" if load.edits:
                return Patch(name, CELL_BYTES * rng.randrange(4), bytes_in(self._change(Append, name)), 0)
            case "out":
                target = self._any_name()
                return rng.choice((Copy(name, target), Rename(name, target)))
            case "within":
                target = rng.choice([each for each in load.contested if each.startswith(folder)])
                return rng.choice((Copy(name, target), Rename(name, target)))
            case "folder":
                with_marker = self._change(Write, self._any_name()), Write(folder, b"")
                return rng.choice((DeleteAll(folder), RenameAll(folder, self._top_name() + b"/"), with_marker))
        return self._operation(rng.choices(KINDS, load.weights)[0], name)

    def _on_marked(self) -> Operation:
        """Write a lock or marked data, or change a file that has the mark. That may be the lock of the lockers."""
        rng = self._rng
        load = self._environment.load
        files = self._environment.consistency.model.present()
        marked = [name for name, file in files.items() if LOCK_MARK in file.attributes]
        usable = [name for name in marked if name in load.contested or self._is_ordinary(name)]
        if not usable or rng.random() < 0.3:
            name = self._any_name()
            first = self._marked_write(name)
            if rng.random() < 0.7:
                return first
        else:
            name = rng.choice(usable)
            if rng.random() < 0.4:
                return self._change(Write, self._any_name()), *self._aimed_at_lock(name, files[name].version)
            change = self._change_of_marked(name)
            is_recognizable = not isinstance(change, SetAttributes | Truncate)
            if is_recognizable and rng.random() < 0.6:
                return change
            return self._change(Write, self._any_name()), change
        if rng.random() < 0.1:
            return first, Write(name, b"7", rng.randint(1, 8), (LOCK_MARK,)), AddToCounter(name, size_max=0)
        return first, *(self._change_of_marked(name) for _ in range(rng.randint(1, 2)))

    def _aimed_at_lock(self, name: bytes, version: int) -> tuple[TransactionCommand, ...]:
        """Draw a change of a lock or of all names around it. Naming its version is enough for only some of them."""
        rng = self._rng
        changes: tuple[TransactionCommand, ...] = (
            DeleteAll(name),
            RenameAll(name, self._top_name() + b"/moved"),
            Rename(name, self._any_name()),
            Delete(name),
            Delete(name, version),
            Touch(name, rng.choice((0, 4))),
            Cas(name, bytes_in(self._change(Append, name)), version),
        )
        change = rng.choice(changes)
        return (Check(name, version), change) if rng.random() < 0.6 else (change,)

    def _is_ordinary(self, name: bytes) -> bool:
        """Return whether all clients may change a file in any way."""
        names = self._environment.load.names
        return name.startswith(b"file-") and not name.startswith((names.lock, names.mounted))

    def _marked_write(self, name: bytes) -> Write | Cas:
        """Write a lock, or now and then data with the mark."""
        rng = self._rng
        write = self._change(rng.choice((Write, Write, Cas)), name)
        assert isinstance(write, Write | Cas), "that was asked for"
        exptime = rng.randint(1, 8) if rng.random() < 0.8 else 0
        return replace(write, exptime=exptime, attributes=tuple(sorted((*write.attributes, LOCK_MARK))))

    def _change_of_marked(self, name: bytes) -> TransactionCommand:
        """Draw a change that could pass a file's mark on to data."""
        rng = self._rng
        append = self._change(Append, name)
        content = bytes_in(append)
        attributes = rng.choice(((), (LOCK_MARK,)))
        other = self._any_name()
        changes: tuple[TransactionCommand, ...] = (
            append,
            Patch(name, rng.randrange(4), content, 0, attributes),
            Truncate(name, rng.randrange(4), 0),
            Copy(name, other),
            Copy(name, other, attributes, keeps_attributes=False),
            Rename(name, other),
            SetAttributes(name, rng.choice((attributes, (("mtime", "2.5"),), (("uid", "8"),)))),
            WriteKeepingExpiry(name, content, attributes=(LOCK_MARK,)),
            Touch(name, rng.choice((0, 4, 8))),
        )
        return rng.choice(changes)

    def _by_identity(self) -> tuple[CheckIdentity | SetAttributes, ...]:
        """Change attributes, mostly on condition that a version which was seen has made the file."""
        rng = self._rng
        name, version = self._seen[-1] if self._seen else (self._any_name(), 1)
        changes = tuple((key, rng.choice((text, "", "other"))) for key, text in self._any_attributes())
        return (CheckIdentity(name, version), SetAttributes(name, changes))[rng.random() < 0.4 :]

    def _edits(self) -> Operation:
        """Patch a file, or change it in several places as a database does. The patches make the content unique."""
        rng = self._rng
        name = self._any_name()
        size = len(
            self._environment.consistency.model.state_at(name, self._environment.consistency.known_index).content
        )

        def any_offset() -> int:
            return rng.choice((0, size, rng.randrange(size + 9), rng.randrange(size + 9), rng.randrange(size + 9)))

        patches = [Patch(name, any_offset(), bytes_in(self._change(Append, name)), 0) for _ in range(rng.randint(1, 3))]
        patches[-1] = replace(patches[-1], attributes=self._any_attributes())
        if rng.random() < 0.5:
            return patches[-1]
        if rng.random() < 0.2:  # The program begins its file anew, while a compaction may be on its way.
            return Write(name, rng.choice(REPEATED)), Truncate(name, size, 0), *patches
        others = [Truncate(name, any_offset(), 0), self._change(rng.choice((Write, Append)), name)]
        commands = [*patches, *(each for each in others if rng.random() < 0.3)]
        return tuple(rng.sample(commands, len(commands)))

    def _save(self) -> Operation:
        """Replace a file through a temporary one in any folder, in one of the ways that editors have."""
        rng = self._rng
        name = self._top_name()
        temporary = self._top_name() + rng.choice(ENDINGS)
        backup = self._top_name() + rng.choice(ENDINGS)
        write = self._change(Write, temporary)
        if rng.random() < 0.5:
            return write, Rename(name, backup), Rename(temporary, name), Delete(backup)
        reserving = rng.choice(((), (Write(temporary, b""),), (Write(temporary, b""), Delete(temporary))))
        return self._change(Write, name), *reserving, write, Rename(temporary, name)

    def _put(self) -> Operation:
        """Write a file if its bucket has files, as S3 does."""
        top = self._top_name()
        write = self._change(Write, top + self._rng.choice(ENDINGS))
        return CheckPrefix(top + b"/", has_files=True), replace(write, attributes=self._any_attributes())

    def _uses_folders(self) -> bool:
        share = self._environment.load.folders
        return bool(share) and self._rng.random() < share

    def _folder_command(self) -> FolderCommand:
        rng = self._rng
        kind = rng.choices((Copy, Rename, RenameAll, DeleteAll), (3, 3, 3, 1))[0]
        if kind is DeleteAll:
            return DeleteAll(self._any_prefix())
        if kind is RenameAll:
            source = self._any_prefix()
            target = self._any_prefix()
            load = self._environment.load
            if load.mounts and load.names.mounted.startswith(target):  # What arrives there might not form a tree.
                source, target = target, self._top_name()
            return RenameAll(source, target, merges=rng.random() < 0.8)
        names = self._seen[-1][0] if self._seen and rng.random() < 0.5 else self._any_name(), self._any_name()
        if kind is Rename:
            return Rename(*names)
        return Copy(*names, self._any_attributes(), keeps_attributes=False) if rng.random() < 0.3 else Copy(*names)

    def _any_attributes(self) -> Attributes:
        return tuple(pair for pair in ATTRIBUTES if self._rng.random() < 0.5)

    def _any_prefix(self) -> bytes:
        top = self._top_name()
        return top[:-1] if self._rng.random() < 0.1 else top + self._rng.choice(FOLDERS)

    def _any_name(self) -> bytes:
        if not self._uses_folders():
            return self._top_name()
        return self._top_name() + (LONG_ENDING if self._rng.random() < 0.05 else self._rng.choice(ENDINGS))

    def _top_name(self) -> bytes:
        return b"file-%d" % self._rng.randrange(self._environment.load.files)

    def request(self, kind: type, name: bytes) -> Request:
        """Draw the rest of a request of one of the `KINDS`."""
        return self._made(self._operation(kind, name, is_plain=True))

    def small_write(self, name: bytes) -> Request:
        """Return a write of a few unique bytes, whatever sizes the load asks for."""
        self._count += 1
        return self._made(Write(name, b"%d.%d;" % (self._client, self._count)))

    def _operation(self, kind: type, name: bytes, *, is_plain: bool = False) -> Operation:
        if kind is Read:
            return Read(name)
        if kind is Stat:
            return Stat(name)
        return self._change(kind, name, is_plain=is_plain)

    def _change(self, kind: type, name: bytes, *, is_plain: bool = False) -> Write | Cas | Delete | Append | Touch:
        rng = self._rng
        load = self._environment.load
        version = self._versions.get(name, 0)
        if kind is Delete:
            return Delete(name, version or ANY_VERSION if rng.random() < 0.5 else ANY_VERSION)
        if kind is Touch:
            return Touch(name, rng.randint(0, 8))
        self._count += 1
        content = b"%d.%d;" % (self._client, self._count)
        if name.startswith(load.names.mounted):
            content = b"%03x%04x," % (self._client, self._count)  # One cell.
        elif rng.random() < load.big:
            size_bytes = rng.randrange(140_000, 300_000)
            # A smaller append goes through the log, which then makes the blob.
            content += _noise(size_bytes // 3 if kind is Append and size_bytes % 2 else size_bytes)
        elif load.medium and rng.random() < load.medium:
            size_bytes = rng.randrange(4000, 9000)
            content += _noise(size_bytes // 3 if size_bytes % 3 == 0 else size_bytes)  # Small files are sealed too.
            content = rng.choice((b"", b"m")) + content  # A number at the beginning stays loose.
        exptime = rng.randint(1, 8) if rng.random() < load.expires else 0
        if kind is Append:
            return Append(name, content, 0, exptime or KEEP_EXPTIME)
        attributes = self._any_attributes() if not is_plain and self._uses_folders() else ()
        if kind is Cas:
            return Cas(name, content, version if rng.random() < 0.8 else rng.randrange(3), exptime, attributes)
        return Write(name, content, exptime, attributes)

    def _made(self, operation: Operation) -> Request:
        now_us = self._environment.loop.now_us
        known_index = self._environment.consistency.known_index
        return Request(self._client, operation, now_us, known_index, by=self._name)

    def _query_for_the_past(self) -> Log | ReadEntry | Read:
        """Ask for a log, a change, or an earlier version of a file; sometimes for one that isn't there."""
        rng = self._rng
        name, version = rng.choice(self._seen) if self._seen else (self._any_name(), 1)
        if rng.random() < 0.2:
            name = self._any_name()
            version = max(version + rng.randint(-5, 5), 1)
        kind = rng.choice((Log, ReadEntry, Read))
        if kind is Log:
            last = rng.choice((0, version, version + rng.randrange(10)))
            return Log(prefix=rng.choice((b"", b"file-", name)), first=rng.choice((0, version)), last=last)
        return Read(name, version) if kind is Read else ReadEntry(version)


def _successor(client: bytes) -> bytes:
    """Return the next name of a client. It must stay within the limit for names, however often it changes."""
    first, _, count = client.partition(b"+")
    return b"%b+%d" % (first, int(count or 0) + 1)


def _noise(size_bytes: int) -> bytes:
    """Return bytes that can't be compressed."""
    return Random(size_bytes).randbytes(size_bytes)

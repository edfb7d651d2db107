"""Write the chosen files of a backup into a cluster, next to its other clients.

Each write requires the version that was seen, or that there is no such file, so it never undoes a concurrent change. A
file arrives whole or not at all, and equal files are skipped. So an interrupted restore can simply be run again.

A SQLite journal is written only with its database, since SQLite would apply it to whichever database has that name.
A dump is sorted, so the database's outcome is known first, or both are in one transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

from fileserver.backup.batches import naming
from fileserver.backup.partial.selection import HELD_BYTES, SMALL_BYTES, ChosenFiles, Entry, checksum_of
from fileserver.backup.sources import DamagedContent
from fileserver.client import (
    BadRequestError,
    Client,
    ClientError,
    DeniedError,
    GoneError,
    LockHeldError,
    NoSuchFileError,
    NotAppliedError,
    VersionError,
)
from fileserver.client.history.cluster_version import require_upgraded
from fileserver.client.history.databases import find_databases
from fileserver.client.history.mount_locks import refuse_locked
from fileserver.client.selection.clashes import explain_clash, find_obstacles, obstacle_for
from fileserver.client.selection.nearby import Nearby, list_nearby
from fileserver.client.session import Reply, expect, run
from fileserver.client.transfer.report import Report
from fileserver.model.answers import Details, Excerpt
from fileserver.model.attributes.metadata import after_overwrite
from fileserver.model.commands import Cas, CheckUnlocked, Command, Proposal
from fileserver.model.content.contents import PIECE_BYTES, bytes_of, content_of
from fileserver.model.errors import Reason
from fileserver.model.files import CHECKSUM_PREFIX, PATH_BYTES_MAX, Attributes, File, Name, attributes_bytes, with_flags
from fileserver.model.locks.lock_marks import is_lock, without_mark
from fileserver.model.names import is_too_long, path_of, text_of
from fileserver.model.queries import Info, Query, ReadRange
from fileserver.model.sqlite_files import JOURNAL_SUFFIXES, database_of, is_journal

_BATCH_FILES: Final = 500
_BATCH_BYTES: Final = 2 * HELD_BYTES
_LOGGED_BYTES: Final = 1024 * 1024
"""The limit for the part of a batch that goes through the log: attributes, and content of up to `PIECE_BYTES`."""
_DAMAGED: Final = "in the backup, {}: try another backup"
_NAME_TAKEN: Final = "a different file has this name"
_WITHOUT_DATABASE: Final = "its database wasn't restored, and a SQLite database needs its own journal"
_FULL: Final = (Reason.OVER_QUOTA, Reason.OVER_QUOTA_KEPT)
_REFUSALS: Final = (BadRequestError, LockHeldError, NoSuchFileError, VersionError)


class RestoreReport(Report, Protocol):
    """Receives what a partial restore does. Paths are those in the cluster."""

    def skipped(self, path: bytes, why: str) -> None:
        """Note a file that only ``--overwrite`` would restore."""


class _Step(NamedTuple):
    """A file to write."""

    entry: Entry
    present: File | None
    """The file that it replaces."""

    @property
    def meets_lock(self) -> bool:
        """Whether the present file is a lock."""
        return self.present is not None and is_lock(self.present)

    @property
    def attributes(self) -> Attributes:
        """As after ``revert``, a file keeps its owner and mode if the backup has none. So a private one stays so."""
        saved = without_mark(self.entry.file.attributes)  # Old data may have the mark, and must not become a lock.
        return after_overwrite(self.entry.name, self.present.attributes, saved) if self.present else saved

    @property
    def command(self) -> Cas:
        """The write, without its content if that is large."""
        name = self.entry.name
        file = self.entry.file
        return Cas(name, file.content, self.present.version if self.present else 0, file.exptime(0), self.attributes)

    @property
    def looks_done(self) -> bool:
        """Whether only the content could differ. The protocol doesn't show memcached's flags."""
        present = self.present
        saved = self.entry.file
        if present is None or present.size != saved.size or bool(present.deadline_us) != bool(saved.deadline_us):
            return False
        # Servers drop checksums that they can't confirm, so writing the file again wouldn't bring those back.
        stored = dict(present.attributes)
        expected = tuple(
            (key, text) for key, text in self.attributes if key in stored or not key.startswith(CHECKSUM_PREFIX)
        )
        return with_flags(0, without_mark(present.attributes)) == with_flags(0, expected)

    @property
    def is_touched_folder(self) -> bool:
        """Whether only a folder's times differ, as they do after a file in it was deleted through a mount."""
        if self.present is None or self.present.size or self.entry.file.size or not self.entry.name.endswith(b"/"):
            return False
        return {key for key, _ in {*self.present.attributes} ^ {*self.attributes}} <= {"mtime", "ctime", "atime"}


class Writer:
    """One run of ``restore --only``."""

    def __init__(
        self,
        client: Client,
        report: RestoreReport,
        *,
        overwrites: bool,
        is_dry_run: bool,
        watched: Collection[Name] = (),
    ) -> None:
        self._client: Final = client
        self._report: Final = report
        self._overwrites: Final = overwrites
        self._is_dry_run: Final = is_dry_run
        self.not_restored: Final[set[Name]] = set()
        """The files that were skipped or have failed."""
        self._watched: Final = watched
        self.written: Final[set[Name]] = set()
        """The ``watched`` files that were written. A set of all files could be too large."""

    def restore(self, selection: ChosenFiles) -> None:
        """Write the files, and report those that fail. Raises ClientError if the others would fail too."""
        run(require_upgraded(self._client.session))
        if self._overwrites and not self._is_dry_run:
            self._refuse_locked(selection)
        self._report.expect(selection.files, selection.size_bytes)
        for name, why in selection.lost.items():
            self._fail(name, why)
        expects_new = False
        for batch in self._batches(selection, self._fail):
            # New files need a listing anyway, to find clashes. If that comes first, it also saves their lookups.
            nearby = self._list_nearby([entry.name for entry in batch]) if expects_new else None
            steps = self._steps(batch, nearby)
            # A listing omits what the user may not read, and a dry run has no write that would reveal the denial.
            expects_new = not self._is_dry_run and sum(not step.present for step in steps) == len(batch)
            self._write_all(self._without_clashes(steps, selection.namesakes, nearby))
            self._report.advance(len(batch), sum(entry.file.size for entry in batch))

    def _refuse_locked(self, selection: ChosenFiles) -> None:
        """Raise LockHeldError if a file that would change is locked. Comparing takes long, and is rarely needed."""
        session = self._client.session
        with suppress(LockHeldError):
            run(refuse_locked(session, [entry.name for entry in selection if not is_too_long(entry.name)]))
            return
        for batch in self._batches(selection, lambda _name, _why: None):
            steps = (step for step in self._differing(batch) if not step.meets_lock)
            run(refuse_locked(session, [step.entry.name for step in steps]))

    def _batches(self, entries: Iterable[Entry], fail: Callable[[Name, str], None]) -> Iterator[list[Entry]]:
        """Group files, with their content loaded. A very large one goes alone and without content."""
        batch: list[Entry] = []
        size_bytes = logged_bytes = 0
        for entry in entries:
            file = entry.file
            if is_too_long(entry.name):
                fail(entry.name, f"a path is limited to {PATH_BYTES_MAX:,} bytes: choose a shorter --into")
                continue
            own_logged_bytes = attributes_bytes(file.attributes) + (file.size if file.size <= PIECE_BYTES else 0)
            fits = size_bytes + file.size <= _BATCH_BYTES and logged_bytes + own_logged_bytes <= _LOGGED_BYTES
            if batch and (len(batch) == _BATCH_FILES or file.size > HELD_BYTES or not fits):
                yield batch
                batch = []
                size_bytes = logged_bytes = 0
            if file.size > HELD_BYTES:
                yield [entry._replace(file=file._replace(content=b""))]
                continue
            size_bytes += file.size
            logged_bytes += own_logged_bytes
            try:
                batch.append(entry._replace(file=file._replace(content=content_of([*entry.pieces()]))))
            except DamagedContent as error:
                fail(entry.name, _DAMAGED.format(error))
        if batch:
            yield batch

    def _list_nearby(self, names: Collection[Name]) -> Nearby:
        return run(list_nearby(self._client.session, names))

    def _differing(self, batch: Sequence[Entry], nearby: Nearby | None = None) -> list[_Step]:
        """Look at the cluster's files, and return a step for each that is missing or different."""
        names = [entry.name for entry in batch if not (nearby and nearby.lacks(entry.name))]
        replies = zip(names, self._ask([*map(Info, names)]), strict=True)
        found = {name: expect(Details, reply).file for name, reply in replies if reply}
        steps = [_Step(entry, found.get(entry.name)) for entry in batch]
        equal = self._equal([step for step in steps if step.looks_done])
        return [step for step in steps if step.entry.name not in equal]

    def _steps(self, batch: Sequence[Entry], nearby: Nearby | None) -> list[_Step]:
        """Return what has to be written, and report the other files."""
        differing = self._differing(batch, nearby)
        needed = []
        for _ in range(len(batch) - len(differing)):
            self._report.unchanged()
        for step in differing:
            if step.is_touched_folder and not self._overwrites:
                self._report.unchanged()
            elif step.present and not self._overwrites:
                self._skip(step.entry.name, _NAME_TAKEN)
            elif step.meets_lock:
                self._fail(step.entry.name, "it is a lock now: wait until that is gone, or use --into")
            else:
                needed.append(step)
        return needed

    def _equal(self, steps: Sequence[_Step]) -> set[Name]:
        """Return the files that have the backup's content. A stored checksum says only what was once written."""
        small = [step for step in steps if step.entry.file.size <= SMALL_BYTES]
        large = [step for step in steps if step.entry.file.size > SMALL_BYTES]
        return self._equal_in_content(small) | {step.entry.name for step in large if self._has_checksum(step)}

    def _equal_in_content(self, steps: Sequence[_Step]) -> set[Name]:
        try:
            read = self._ask([ReadRange(entry.name, 0, entry.file.size + 1) for entry, _ in steps])
        except NotAppliedError as error:
            if error.reason is not Reason.CONTENT_DAMAGED:
                raise
            if len(steps) == 1:
                return set()
            return {name for step in steps for name in self._equal_in_content([step])}  # Isolate the damaged file.
        return {
            entry.name
            for (entry, _), reply in zip(steps, read, strict=True)
            if reply and bytes_of(expect(Excerpt, reply).content) == bytes_of(entry.file.content)
        }

    def _has_checksum(self, step: _Step) -> bool:
        entry, present = step
        assert present is not None, "the step looks done"
        try:
            with run(self._client.session.download(ReadRange(entry.name, 0, present.size, present.version))) as reply:
                return checksum_of(iter(lambda: run(reply.read()), b"")) == entry.checksum
        except (NoSuchFileError, GoneError):  # The file has just been replaced.
            return False
        except NotAppliedError:  # In the middle of large content, a server can only report damage by disconnecting.
            return False

    def _without_clashes(
        self, steps: Sequence[_Step], namesakes: Collection[Name], nearby: Nearby | None
    ) -> list[_Step]:
        """Refuse new files that would make one name both a file and a folder, unless it was both in the backup."""
        new = [step.entry.name for step in steps if not step.present]
        found = run(find_obstacles(self._client.session, new, nearby or self._list_nearby(new)))
        obstacles = {it for it in found if it.rstrip(b"/") not in namesakes}
        if not obstacles:
            return list(steps)
        blocked = {name: obstacle for name in new if (obstacle := obstacle_for(name, obstacles))}
        for name, obstacle in blocked.items():
            why = explain_clash(path_of(obstacle), "it" if obstacle == name + b"/" else "")
            self._fail(name, f"{why}: move that away, or use --into")
        return [step for step in steps if step.entry.name not in blocked]

    def _ask(self, queries: Sequence[Query]) -> list[Reply | None]:
        """Return None for each missing file."""
        replies = run(self._client.session.ask_all(queries))
        for reply in replies:
            if isinstance(reply, DeniedError):
                raise reply
        return [None if isinstance(reply, ClientError) else reply for reply in replies]

    def _write_all(self, steps: Sequence[_Step]) -> None:
        """Write files in one transaction. If that is refused, halve it until the file at fault is alone."""
        steps = self._without_stray_journals(steps)
        if len(steps) > 1 and not self._is_dry_run:
            with suppress(*_REFUSALS):
                self._commit(steps)
                for entry, _ in steps:
                    self._report_written(entry)
                return
            unchanged = self._without_outdated(steps)
            if len(unchanged) < len(steps):
                self._write_all(unchanged)
                return
        if len(steps) > 1:
            self._write_all(steps[: len(steps) // 2])
            self._write_all(steps[len(steps) // 2 :])
        elif steps:
            entry = steps[0].entry
            try:
                self._write(steps[0])
            except (*_REFUSALS, DamagedContent) as error:
                self._refused(entry.name, error)
            else:
                self._report_written(entry)

    def _without_stray_journals(self, steps: Sequence[_Step]) -> list[_Step]:
        """Report the journals whose databases were skipped or have failed, and return the other steps."""
        report = self._fail if self._overwrites else self._skip
        others = []
        for step in steps:
            if database_of(step.entry.name) in self.not_restored and self._writes_journal(step):
                report(step.entry.name, _WITHOUT_DATABASE)
            else:
                others.append(step)
        return others

    def _writes_journal(self, step: _Step) -> bool:
        """Return whether a step may add or replace a journal. Only the name counts if the content isn't at hand."""
        name = step.entry.name
        file = step.entry.file
        if not name.endswith(JOURNAL_SUFFIXES):
            return False
        if file.size > SMALL_BYTES or is_journal(name, bytes_of(file.content)):
            return True
        return step.present is not None and bool(run(find_databases(self._client.session, [name], {})))

    def _without_outdated(self, steps: Sequence[_Step]) -> list[_Step]:
        """Report the files that have changed or expired since they were compared, and return the other steps."""
        replies = self._ask([Info(step.entry.name) for step in steps])
        unchanged = []
        for step, reply in zip(steps, replies, strict=True):
            version = expect(Details, reply).file.version if reply else 0
            if version == step.command.if_version:
                unchanged.append(step)
            else:
                self._report_outdated(step.entry.name)
        return unchanged

    def _write(self, step: _Step) -> None:
        entry = step.entry
        if self._is_dry_run:
            if entry.file.size > HELD_BYTES:
                for _ in entry.pieces():  # Reading the content verifies it.
                    pass
            return
        run(refuse_locked(self._client.session, [entry.name]))  # This waits for a lock whose program has just ended.
        if entry.file.size > HELD_BYTES:
            self._stream(self._commands([step]), entry)
        else:
            self._commit([step])

    def _commands(self, steps: Sequence[_Step]) -> tuple[Cas | CheckUnlocked, ...]:
        checks = (CheckUnlocked(step.entry.name) for step in steps)
        return *checks, *(step.command for step in steps)

    def _commit(self, steps: Sequence[_Step]) -> None:
        run(self._client.session.call(Proposal(self._commands(steps), is_transaction=True)))

    def _stream(self, commands: Sequence[Command], entry: Entry) -> None:
        with run(self._client.session.upload(commands, entry.file.size)) as upload:
            for piece in entry.pieces():
                run(upload.send(piece))
            run(upload.commit())

    def _refused(self, name: Name, error: ClientError | DamagedContent) -> None:
        if isinstance(error, DamagedContent):
            self._fail(name, _DAMAGED.format(error))
        elif isinstance(error, NoSuchFileError | VersionError):
            self._report_outdated(name)
        elif isinstance(error, DeniedError) or error.reason in _FULL:
            with naming(text_of(name)):
                raise error
        else:
            self._fail(name, str(error))

    def _report_written(self, entry: Entry) -> None:
        if entry.name in self._watched:
            self.written.add(entry.name)
        self._report.changed("put", path_of(entry.name), entry.file.size)

    def _report_outdated(self, name: Name) -> None:
        if self._overwrites:
            self._fail(name, "it wasn't replaced, because somebody has just changed it")
        else:
            self._skip(name, _NAME_TAKEN)

    def _skip(self, name: Name, why: str) -> None:
        self.not_restored.add(name)
        self._report.skipped(path_of(name), why)

    def _fail(self, name: Name, why: str) -> None:
        self.not_restored.add(name)
        self._report.failed(path_of(name), why)

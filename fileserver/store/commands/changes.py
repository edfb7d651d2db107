"""What the commands of one proposal can see and do.

Theory of operation
    A handler (:mod:`fileserver.store.commands.handlers`) reaches the store only through `Changes`, whose methods check
    the author's permissions. Changes of files go into an overlay, which later commands of the proposal see and nobody
    else. `Changes.commit` checks the quotas against their net effect, and then updates the table and the history.

    So permissions, quotas, the history and kept versions follow from what a command does, and a refused proposal has
    nothing to undo. The same goes for dropping outdated checksums, and for the limit on the work of a proposal.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from heapq import merge
from itertools import islice
from typing import Final, NamedTuple, TypeAlias

from fileserver.model.blobs import BLOB_BYTES_MAX, Extent, is_blob
from fileserver.model.commands import BY_PREFIX_FILES_MAX, PREFIXES_MAX, STEPS_MAX, ZEROS_MAX, StageBlob
from fileserver.model.contents import (
    PIECE_BYTES,
    Content,
    join_all,
    join_contents,
    pieces_of,
    size_of,
)
from fileserver.model.errors import (
    DENIED,
    IMPORTING,
    NO_UPLOAD,
    NOT_FOUND,
    OVERLOADED,
    STAGING_LOST,
    Error,
    Invalid,
    Reason,
)
from fileserver.model.events import EventKind
from fileserver.model.files import (
    Attributes,
    Exptime,
    File,
    Name,
    after_edit,
    deadline_after,
    identity_of,
    is_edited,
    renamed_us_of,
    with_origin,
    without_origin,
    without_times,
)
from fileserver.model.keeping.kept import RuleState
from fileserver.model.multipart import ABANDONED_SECONDS, MultipartUpload, UploadedPart, pieces_max
from fileserver.model.users import GET, NO_RIGHTS, Rights
from fileserver.model.versions import BOUNDED_WORK_SINCE, EDITS_SINCE, ORIGINS_SINCE, VERSION_4
from fileserver.store.content.layout import Layout
from fileserver.store.content.undo import Range, undo_record
from fileserver.store.queries.past import Past
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.checkpoint import CheckpointState
from fileserver.store.tables.files.file_table import FEW_ATTRIBUTES
from fileserver.store.tables.files.stored_file import as_file
from fileserver.store.tables.kept.version_table import Change
from fileserver.store.tables.multipart_table import UploadChange, growth_of, unused_growth_of
from fileserver.store.tables.staging_table import StagingTable
from fileserver.store.tables.users import UserTable

PATCHED_PIECES_MAX: Final = 30_000
"""With this many pieces more than its size explains, a file takes no patches until it has been compacted."""
_ZERO_EXTENTS_MAX: Final = 1024
"""A longer gap is made of a large blob of zeros instead of a small one."""
_COPIED_PIECES_PER_STEP: Final = 64
_STEPS_PER_NAME: Final = 3
_STEPS_PER_ATTRIBUTE: Final = 2
_LIGHT_STEPS_MAX: Final = 100
"""A command with no more steps than this is executed however much work its batch has caused."""
# Looking up a member of an enum takes as long as two calls.
_WRITE: Final = EventKind.WRITE
_APPEND: Final = EventKind.APPEND
_DELETE: Final = EventKind.DELETE
_Effect: TypeAlias = tuple[EventKind | None, Name, File | None, File | None]
"""The kind of a change, the name, and the file before and after. The kind is None if the file keeps its version."""
_Source: TypeAlias = tuple[Name, File, bool]
"""The name and the file whose content a copy or a rename shares, and whether the command replaces or removes it."""


class _Edit(NamedTuple):
    """What a patch or a truncation has done to the old content."""

    changed: Range
    """What it has overwritten or cut off."""
    copied_bytes: int
    """The loose pieces that it has touched, and so replaced by copies."""
    freed_bytes: int
    """See `Layout.freed_by`."""


class Changes:
    """The uncommitted changes of one proposal. The methods raise `Refused`."""

    __slots__ = (
        "_client",
        "_edits",
        "_effects",
        "_is_staging_lost",
        "_layouts",
        "_overlay",
        "_reverts",
        "_selected",
        "_selections",
        "_sources",
        "_state",
        "_steps",
        "_upload_change",
        "_version",
        "_zeros",
        "rights",
        "session",
    )

    def __init__(self, state: State, session: int, rights: Rights, client: bytes, *, is_staging_lost: bool) -> None:
        self.session = session
        self.rights = rights
        self._state = state
        self._client = client
        self._is_staging_lost = is_staging_lost
        self._version = state.version
        self._overlay: dict[Name, File | None] = {}
        self._reverts = self._selections = self._selected = self._steps = 0
        self._sources: dict[int, _Source] = {}  # By the new version.
        self._layouts: dict[int, Layout] = {}  # By the id of new content.
        self._edits: dict[int, _Edit] = {}  # By the new version.
        self._zeros: dict[int, Extent] = {}  # By size.
        self._effects: list[_Effect] = []
        self._upload_change: UploadChange | None = None

    # Files

    def read(self, name: Name) -> File | None:
        """Return a file that the author may read; None if it doesn't exist."""
        buckets = self._state.buckets
        # Writers may copy public files. The checks of anonymous clients would only fill the table of clients.
        if not name.startswith(self.rights.read) and self.rights.write and buckets.is_public(GET, name):
            self.check_available()
            return (file := self._lookup(name)) and buckets.public_view(name, file)
        self._authorize(name, self.rights.read)
        return self._lookup(name)

    def open(self, name: Name) -> File | None:
        """Return a file that the author may change; None if it doesn't exist."""
        self._authorize(name, self.rights.write)
        return self._lookup(name)

    def scan(self, prefix: Name) -> Iterator[tuple[Name, File]]:
        """Yield the files with a prefix, in order of name. The author must be allowed to change all such files."""
        self._authorize(prefix, self.rights.write)
        table = self._state.table
        created = sorted(name for name in self._overlay if name.startswith(prefix) and name not in table.files)
        return ((name, file) for name in merge(table.names_with(prefix), created) if (file := self._lookup(name)))

    def any_file(self, prefix: Name) -> File | None:
        """Return one of the files with a prefix, if any. The author must be allowed to read some name with it."""
        if not self.rights.readable(prefix):
            raise Refused(DENIED)
        self.check_available()
        overlay = self._overlay
        first = self._state.table.get(prefix)  # Such as a folder's marker, which saves the search.
        if first is not None and prefix not in overlay:
            return first
        self.spend(_STEPS_PER_NAME * len(overlay))  # The search may skip each deleted file, and look at each new one.
        for name in self._state.table.names_with(prefix):
            if file := self._lookup(name):
                return file
        return next((file for name, file in overlay.items() if file and name.startswith(prefix)), None)

    def select(self, prefix: Name) -> list[tuple[Name, File]]:
        """Return all files with a prefix as `scan` does, unless that is more work than a proposal may cause."""
        if not prefix:
            raise Refused(Invalid(Reason.EMPTY_PREFIX))
        self._authorize(prefix, self.rights.write)
        self._selections += 1
        if self._selections > PREFIXES_MAX:
            raise Refused(Invalid(Reason.TOO_MANY_PREFIXES, (PREFIXES_MAX,)))
        files = [*islice(self.scan(prefix), BY_PREFIX_FILES_MAX + 1)]
        self._selected += len(files)
        if self._selected > BY_PREFIX_FILES_MAX:
            raise Refused(Invalid(Reason.TOO_MANY_FILES, (BY_PREFIX_FILES_MAX,)))
        return files

    def write(self, name: Name, content: Content, deadline_us: int, attributes: Attributes) -> File:
        """Create or replace a file, and return it. The attributes must be those that came with this content."""
        old = self.open(name)
        if type(content) is tuple:
            self.spend(len(content))
            content = self._state.sealer.seal(content)
            self._note_layout(Layout.of(content))
        new = File(self._version + 1, deadline_us, size_of(content), content, attributes, self._state.date_us)
        self._add(_WRITE, name, old, new)
        return new

    def put(self, name: Name, content: Content, deadline_us: int, attributes: Attributes) -> File:
        """Give a file edited content, and return it. Attributes that described the old content are dropped."""
        return self.write(name, content, deadline_us, self.edited(self._lookup(name), attributes))

    def edited(self, old: File | None, attributes: Attributes) -> Attributes:
        """Return the attributes that are still true after an edit of a file, together with its identity."""
        if is_edited(attributes):  # Counters and logs come here with each change.
            return attributes if len(attributes) == 1 else (attributes[0], *after_edit(attributes))
        if old is None or self._state.cluster_version < ORIGINS_SINCE:
            return after_edit(attributes)
        return with_origin(after_edit(attributes), identity=identity_of(old))

    def set_attributes(self, name: Name, file: File, attributes: Attributes) -> File:
        """Give a file other attributes and a new version, and return it."""
        attributes = with_origin(attributes, identity=identity_of(file), renamed_us=renamed_us_of(file.attributes))
        new = file._replace(version=self._version + 1, attributes=attributes)
        return self._link(name, file, name, new, is_moved=True)

    def copy(self, name: Name, file: File, target: Name, attributes: Attributes) -> File:
        """Create or replace a file with the content of another, and return it. It never expires."""
        copy = File(self._version + 1, 0, file.size, file.content, without_origin(attributes), self._state.date_us)
        old = self.open(target)
        if old is not None and old.size == file.size:
            self.spend(0 if target == name else len(pieces_of(file.content)))
            if old.content == file.content:  # The target keeps its content, which may also be its own.
                return self._link(target, old, target, copy._replace(content=old.content), is_moved=True)
        return self._link(name, file, target, copy, is_moved=False)

    def move(self, name: Name, file: File, target: Name) -> File:
        """Give a file another name, and return it. The command has to delete or replace the file under its old name."""
        state = self._state
        _, deadline_us, size, content, attributes, modified_us = file
        if state.cluster_version >= ORIGINS_SINCE:
            attributes = with_origin(attributes, identity=identity_of(file), renamed_us=state.date_us)
        moved = as_file((self._version + 1, deadline_us, size, content, attributes, modified_us))
        return self._link(name, file, target, moved, is_moved=True)

    def _link(self, name: Name, file: File, target: Name, new: File, *, is_moved: bool) -> File:
        if type(new.content) is tuple and (layout := self._known_layout(name, file)):
            self._note_layout(layout)
        self._add(_WRITE, target, self.open(target), new)
        if self._state.history.runs.separates_large:
            self._sources[new.version] = name, file, is_moved
        return new

    def append(self, name: Name, content: Content, deadline_us: int, attributes: Attributes) -> File:
        """Add content to the end of a file, or create it, and return it. Attributes are dropped as by `put`."""
        old = self.open(name)
        self.spend(len(pieces_of(old.content)) if old else 0)
        if old is not None and self._is_patched(old.content):  # Sealing would make a blob of each patch.
            whole = self._splice(self._layout_of(name, old), old.size, old.size, content).content
        else:
            whole = self._state.sealer.seal(join_contents(old.content if old else b"", content))
            if type(whole) is tuple and (type(content) is tuple or (old and self._known_layout(name, old))):
                self._note_layout(Layout.of(whole))
        size = (old.size if old else 0) + size_of(content)
        new = File(self._version + 1, deadline_us, size, whole, self.edited(old, attributes), self._state.date_us)
        self._add(_APPEND, name, old, new)
        return new

    def _is_patched(self, content: Content) -> bool:
        is_rope = type(content) is tuple and self._state.cluster_version >= EDITS_SINCE
        return is_rope and bytes in map(type, pieces_of(content)[1:-1])

    def edit(self, name: Name, offset: int, content: Content, size: int, attributes: Attributes) -> File:
        """Put content at an offset of a file, which must exist, and give the file a size. A gap gets zeros."""
        old = self.open(name)
        assert old is not None, "the handler has checked this"
        before, until = self._layout_of(name, old), offset + size_of(content)
        if len(before.pieces) > PATCHED_PIECES_MAX + old.size // PIECE_BYTES and content:
            raise Refused(OVERLOADED)
        self.spend(len(before.pieces) // _COPIED_PIECES_PER_STEP)
        start, end = min(offset, old.size), old.size if until >= size else until
        after = self._splice(before, start, end, join_all((self._zeros_of(offset - start), content)))
        touched = before.pieces[slice(*before.places(max(start - 1, 0), end + 1))]
        copied_bytes = sum([len(piece) for piece in touched if type(piece) is bytes])
        new = File(self._version + 1, old.deadline_us, size, after.content, attributes, self._state.date_us)
        self._edits[new.version] = _Edit((start, end), copied_bytes, before.freed_by(after))
        self._add(_APPEND if content and offset == old.size else _WRITE, name, old, new)
        return new

    def _splice(self, layout: Layout, start: int, end: int, content: Content) -> Layout:
        layout = layout.spliced(start, end, content, self._state.sealer.seal_all)
        self._note_layout(layout)
        return layout

    def _zeros_of(self, count: int) -> Content:
        """Return zeros. Long gaps repeat one blob, which all commands of the proposal share."""
        if count <= PIECE_BYTES:
            return bytes(count)
        if count > ZEROS_MAX:
            raise Refused(Invalid(Reason.TOO_MUCH_WORK))
        size = PIECE_BYTES if count <= _ZERO_EXTENTS_MAX * PIECE_BYTES else BLOB_BYTES_MAX
        self.spend(count // size)
        if size not in self._zeros:
            (self._zeros[size],) = self._state.sealer.seal_all([bytes(PIECE_BYTES)] * (size // PIECE_BYTES))
        return join_all(((self._zeros[size],) * (count // size), (self._zeros[size][: count % size],)))

    def update(self, name: Name, deadline_us: int, attributes: Attributes) -> None:
        """Change the deadline and attributes of a file, which must exist. It keeps its version."""
        old = self.open(name)
        assert old is not None, "the handler has checked this"
        self._add(None, name, old, File(old.version, deadline_us, old.size, old.content, attributes, old.modified_us))

    def delete(self, name: Name) -> None:
        """Delete a file, which must exist."""
        old = self.open(name)
        assert old is not None, "the handler has checked this"
        self._add(_DELETE, name, old, None)

    # Kept versions

    def read_version(self, name: Name, version: int) -> File | None:
        """Return a current or kept version of a file that the author may read."""
        file = self.read(name)
        if file is not None and file.version == version:
            return file
        # Of a public file, only the current version is public.
        return Past(self._state).version(name, version) if name.startswith(self.rights.read) else None

    def update_version(self, name: Name, version: int, attributes: Attributes) -> None:
        """Change the attributes of a current or kept version, which must exist. This has no place in a transaction."""
        file, kept = self.open(name), self._state.kept
        if file is not None and file.version == version:
            self.update(name, file.deadline_us, attributes)
        else:
            if self._state.cluster_version >= VERSION_4:  # Nothing could bring back the old attributes.
                self._authorize(name, self.rights.admin)
            row = kept.find(name, version)
            assert row is not None, "the handler has checked this"
            kept.put(row._replace(attributes=attributes))

    def differences(self, prefix: Name, at: int) -> list[tuple[Name, File | None]]:
        """Return the files with a prefix that were different at a version, as they were then."""
        self._authorize(prefix, self.rights.write)
        past = Past(self._state)
        if error := past.nonexistent(at) or past.unknown((prefix,), at):
            raise Refused(error)
        if (files := past.differences(prefix, at, BY_PREFIX_FILES_MAX)) is None:
            raise Refused(Invalid(Reason.TOO_MANY_CHANGED, (BY_PREFIX_FILES_MAX,)))
        return files

    def copy_version(self, name: Name, file: File, target: Name, attributes: Attributes, deadline_us: int = 0) -> File:
        """Create or replace a file with the content of a current or kept version, and return it."""
        attributes = without_origin(attributes)
        new = as_file((self._version + 1, deadline_us, file.size, file.content, attributes, self._state.date_us))
        self._link(name, file, target, new, is_moved=False)
        if type(new.content) is tuple:
            self.spend(len(new.content))
            self._note_layout(Layout.of(new.content))
        return new

    def revert(self, name: Name, file: File, deadline_us: int) -> File:
        """Bring back a kept version."""
        self._reverts += 1
        return self.copy_version(name, file, name, file.attributes, deadline_us)

    def mark_deleted(self, name: Name) -> int:
        """Add a deletion of a file that doesn't exist, and return its version."""
        rule = self._state.kept.rules.in_force(name)
        if rule is None or rule.state is RuleState.ENDED:
            raise Refused(NOT_FOUND)
        self._add(_DELETE, name, None, None)
        return self._version

    def replace_unkept(self, name: Name, file: File | None) -> int:
        """Replace or delete a file at once, without any row, and return the version. Call `administer_prefix` first.

        The file keeps its date. Conditions on dates have to notice the change all the same, as after a rename. The
        file gets a new identity, since a rename may have taken the old one elsewhere.
        """
        state = self._state
        if file is None:
            self._record((_DELETE, name, state.table.get(name), None))
        else:
            attributes = with_origin(file.attributes, renamed_us=state.date_us)
            new = file._replace(version=state.version + 1, attributes=attributes)
            self._note_layout(Layout.of(new.content))
            self._record((_WRITE, name, state.table.get(name), new), 0, 0)
        self._version = state.version
        return state.version

    def _changes(self) -> list[Change]:
        """Return the effects that take a version. Call this before the table changes.

        A patch joins the change of its file before it, so that no rule keeps a database in the middle of a commit.
        """
        state = self._state
        version = state.version
        common = version + 1, state.date_us, state.clock_us, self._client
        has_unused = self._layouts or state.table.unused
        changes: dict[int, Change] = {}
        edits: dict[int, list[_Edit] | None] = {}  # All that make up a change; None if it includes a write.
        moves = self._moves() if self._sources else {}
        for kind, name, old, new in self._effects:
            if kind is None:
                continue
            version += 1
            old_unused = self._unused_in(name, old) if has_unused else 0
            changes[version] = Change(name, old, new, version, *common, kind is _APPEND, old_unused)
            if version in moves and old is not None and new is not None and moves[version][0] == name:
                is_same_file = identity_of(old) == identity_of(new)  # A copy makes a new file, even of equal content.
                only_times = is_same_file and without_times(old.attributes) == without_times(new.attributes)
                changes[version] = changes[version]._replace(is_append=is_same_file, only_times=only_times)
            if old is not None and (edit := self._edits.get(version)):
                earlier = changes.pop(old.version, None)
                own = edits.pop(old.version, [] if earlier is None or earlier.is_append else None)
                edits[version] = None if own is None else [*own, edit]
                if earlier is not None:
                    changes[version] = earlier._replace(
                        new=new, version=version, is_append=earlier.is_append and kind is _APPEND, only_times=False
                    )
        for version, own in edits.items():
            if own is not None:
                changes[version] = self._with_undo(changes[version], own)
        return self._with_renames(changes, moves) if moves else [*changes.values()]

    def _moves(self) -> dict[int, tuple[Name, int]]:
        """Return the name and the version from which each new version takes over its content, free of charge."""
        sources = self._sources if self._state.cluster_version >= VERSION_4 else {}
        return {version: (name, file.version) for version, (name, file, is_moved) in sources.items() if is_moved}

    def _with_renames(self, changes: dict[int, Change], moves: dict[int, tuple[Name, int]]) -> list[Change]:
        """Mark the changes whose old content has a new name. If a patch has joined the rename, the content differs."""
        can_pass_charge = self._state.kept.can_pass_charge
        renamed = {
            old_version
            for version, (name, old_version) in moves.items()
            if version in changes and name != changes[version].name and can_pass_charge(name, changes[version].name)
        }
        return [it._replace(is_renamed=True) if it.old and it.old.version in renamed else it for it in changes.values()]

    def _with_undo(self, change: Change, edits: list[_Edit]) -> Change:
        name, old, kept = change.name, change.old, self._state.kept
        if old is None or change.is_append or not kept.rules.in_force(name) or not kept.takes_record(name):
            return change
        undo = undo_record(self._layout_of(name, old), [edit.changed for edit in edits])
        return change._replace(undo=undo, freed_bytes=sum(edit.freed_bytes for edit in edits))

    # The overlay

    @property
    def clock_us(self) -> int:
        """The time of the batch."""
        return self._state.clock_us

    def deadline_us(self, exptime: Exptime) -> int:
        """Return the deadline of a file that expires in ``exptime`` seconds."""
        return deadline_after(exptime, self._state.clock_us)

    def _lookup(self, name: Name) -> File | None:
        return self._overlay[name] if name in self._overlay else self._state.table.get(name)

    def _known_layout(self, name: Name, file: File) -> Layout | None:
        """Return the layout of a file without going through its pieces. If there is none, the file wastes nothing."""
        layout = self._layouts.get(id(file.content)) or self._state.table.layouts.get(name)
        return layout if layout is not None and layout.content is file.content else None

    def _layout_of(self, name: Name, file: File) -> Layout:
        return self._known_layout(name, file) or Layout.of(file.content)

    def _note_layout(self, layout: Layout) -> None:
        self._layouts[id(layout.content)] = layout

    def _unused_in(self, name: Name, file: File | None) -> int:
        layout = None if file is None else self._known_layout(name, file)
        return 0 if layout is None else layout.unused_bytes

    def _add(self, kind: EventKind | None, name: Name, old: File | None, new: File | None) -> None:
        if new is not None and len(new.attributes) > FEW_ATTRIBUTES:
            self.spend(_STEPS_PER_ATTRIBUTE * len(new.attributes))
        self._effects.append((kind, name, old, new))
        self._overlay[name] = new
        if kind is not None:
            self._version += 1

    def spend(self, steps: int) -> None:
        """Count names, pieces or attributes that a command is about to go through. Any one file is allowed."""
        state = self._state
        self._steps += steps
        state.batch_steps += steps
        if state.batch_steps > STEPS_MAX and state.cluster_version >= BOUNDED_WORK_SINCE:
            if self._steps > max(steps, STEPS_MAX):
                raise Refused(Invalid(Reason.TOO_MUCH_WORK))
            # Servers can't always foresee the work: an earlier proposal of the batch may create the file.
            if steps > _LIGHT_STEPS_MAX and state.batch_steps - self._steps > STEPS_MAX:
                raise Refused(OVERLOADED)

    def _authorize(self, name: Name, prefixes: tuple[Name, ...]) -> None:
        if not name.startswith(prefixes):
            raise Refused(DENIED)
        self.check_available()

    def check_available(self) -> None:
        """Refuse the proposal if it can't use files now, whatever its permissions are."""
        if self._state.unfinished_import is not None:
            raise Refused(IMPORTING)
        if self._is_staging_lost:
            raise Refused(STAGING_LOST)

    def commit(self) -> None:
        """Make the changes of files visible, unless they exceed a quota together."""
        state = self._state
        history = state.history
        changes = self._changes() if state.kept.rules.by_prefix else ()
        if state.table.quotas.by_prefix:
            self._check_quotas(changes)
        if changes:
            state.kept.record(changes)
        if self._upload_change is not None:
            state.change_upload(self._upload_change)
        if self._version > state.version + 1 and history.transactions is not None:
            history.transactions.add(state.version + 1, self._version)
        if self._sources:
            self._record_with_links()
        else:
            for effect in self._effects:
                self._record(effect)

    def _check_quotas(self, changes: Sequence[Change]) -> None:
        state = self._state
        quotas, effects = state.table.quotas, self._effects
        growth = [
            (name, (new.size if new else 0) - (old.size if old else 0), bool(new) - bool(old))
            for _, name, old, new in effects
        ]
        if quotas.counts_unused and (self._layouts or state.table.unused):
            unused = self._unused_in
            growth += [(name, unused(name, new) - unused(name, old), 0) for _, name, old, new in effects]
        if changes:
            growth += state.kept.growth(changes)
        if self._upload_change is not None:
            growth += growth_of(self._upload_change)
            growth += [(name, size, 0) for name, size in unused_growth_of(self._upload_change, quotas)]
        exceeded = quotas.exceeded_by(growth)
        if (
            self._reverts == sum(kind is not None and new is not None for kind, _, _, new in effects) > 0
            and self._upload_change is None
        ):
            # Reverts add no content, and have to work even if the mistake has used up the quota. They do add rows, so
            # only an admin of the files can go on once the quota is exceeded.
            is_admin = all(name.startswith(self.rights.admin) for _, name, _, _ in effects)
            exceeded = [each for each in exceeded if not is_admin and quotas.by_prefix[each].is_exceeded]
        if exceeded:
            raise Refused(state.quota_error(exceeded))

    def quota_error(self, name: Name) -> Error:
        """Return the error for a file that doesn't fit into its quotas."""
        return self._state.quota_error(quota.prefix for quota in self._state.table.quotas.applying_to(name))

    def _record_with_links(self) -> None:
        """Apply the effects, and let the history know which content they only share or move."""
        moved = {(name, file.version): file for name, file, is_moved in self._sources.values() if is_moved}
        runs: dict[tuple[Name, int], int] = {}

        def run_of(name: Name, version: int) -> int:
            # A rename by prefix may replace a file before or after it has written its content elsewhere.
            key = name, version
            if file := moved.pop(key, None):
                runs[key] = self._state.history.detach(name, file)
            return runs.get(key, 0)

        for effect in self._effects:
            kind, name, old, new = effect
            source = self._sources.get(new.version) if new is not None and kind is not None else None
            old_run = run_of(name, old.version) if old is not None and kind is not None else 0
            if source is None:
                self._record(effect, old_run)
            else:
                source_name, file, is_moved = source
                self._record(effect, old_run, run_of(source_name, file.version) if is_moved else 0)

    def _record(self, effect: _Effect, old_run: int = 0, new_run: int | None = None) -> None:
        """Apply an effect to the table and the history. ``new_run`` is None unless the content is shared."""
        kind, name, old, new = effect
        state = self._state
        history = state.history
        own_bytes = self._own_bytes(old, new) if self._edits and kind is _WRITE else None
        if old is not None and kind is not None and kind is not _APPEND and own_bytes is None:
            history.add_replaced(name, old, old_run)
        if new is None:
            if old is not None:
                state.table.remove(name)
            history.add_removal(_DELETE, name, state.clock_us, self._client)
        else:
            state.table.put(name, new)
            if kind is not None and type(new.content) is tuple:
                state.table.set_layout(name, self._known_layout(name, new))
            if old is not None and own_bytes is not None:
                history.add_edit(name, old, new, own_bytes, state.clock_us, self._client)
            elif new_run is not None:
                history.add_link(name, new, state.clock_us, self._client, new_run)
            elif kind is _WRITE:
                history.add_write(name, new, state.clock_us, self._client)
            elif kind is _APPEND:
                history.add_append(name, new, old.size if old else 0, state.clock_us, self._client)
        state.version += kind is not None

    def _own_bytes(self, old: File | None, new: File | None) -> int | None:
        """Return what only the old version holds after an edit; None for any change that keeps nothing of it."""
        edit = None if new is None else self._edits.get(new.version)
        if old is None or edit is None or edit.changed == (0, old.size):
            return None
        return max(edit.changed[1] - edit.changed[0], edit.copied_bytes) + edit.freed_bytes

    # Multipart uploads. A proposal can change one, which bounds its work.

    def open_upload(self, name: Name, upload_id: bytes) -> MultipartUpload:
        """Return an upload of a file that the author may change."""
        upload = self._find_upload(name, upload_id)
        if upload is None:
            raise Refused(NO_UPLOAD)
        return upload

    def begin_upload(self, name: Name, upload_id: bytes, attributes: Attributes) -> None:
        """Add an upload without parts."""
        if self._find_upload(name, upload_id) is not None:
            raise Refused(Invalid(Reason.UPLOAD_EXISTS))
        deadline_us = self.deadline_us(ABANDONED_SECONDS)
        self._upload_change = None, MultipartUpload(name, upload_id, 0, 0, self._state.date_us, deadline_us, attributes)

    def put_part(
        self, upload: MultipartUpload, number: int, content: Content, attributes: Attributes
    ) -> MultipartUpload:
        """Add or replace a part of an open upload, and return the new upload."""
        content = self._state.sealer.seal(content)
        part = UploadedPart(upload.revision + 1, size_of(content), self._state.date_us, attributes, content)
        new = upload.with_part(number, part)._replace(deadline_us=self.deadline_us(ABANDONED_SECONDS))
        self._upload_change = upload, new
        return new

    def limit_pieces(self, upload: MultipartUpload) -> None:
        """Refuse an upload that is too fragmented for its size. Each copy could double its pieces."""
        pieces = sum(len(pieces_of(part.content)) for part in upload.parts.values())
        if pieces > pieces_max(upload) and self._state.cluster_version >= BOUNDED_WORK_SINCE:
            raise Refused(Invalid(Reason.TOO_MANY_PIECES, (pieces_max(upload),)))

    def end_upload(self, upload: MultipartUpload) -> None:
        """Remove an open upload."""
        self._upload_change = upload, None

    def _find_upload(self, name: Name, upload_id: bytes) -> MultipartUpload | None:
        self._authorize(name, self.rights.write)
        if self._upload_change is not None:
            raise Refused(Invalid(Reason.TOO_MANY_UPLOADS))
        return self._state.multipart.get(name, upload_id)

    # Everything else changes at once, so it has no place in a transaction.

    def administer(self) -> State:
        """Return the whole state to an author who has all permissions."""
        if not self.rights.has_all:
            raise Refused(DENIED)
        if self._is_staging_lost:
            raise Refused(STAGING_LOST)
        return self._state

    def administer_prefix(self, prefix: Name) -> State:
        """Return the whole state to an admin of a prefix, for changing only rules and kept versions within it."""
        self._authorize(prefix, self.rights.admin)
        return self._state

    def for_locks(self) -> State:
        """Return the whole state to an author who has any permission, for changing only leases and locks."""
        if self.rights == NO_RIGHTS:
            raise Refused(DENIED)
        self.check_available()
        return self._state

    @property
    def user(self) -> Name:
        """The user that the author has signed in as; empty if none."""
        return self._client if self._state.users.by_name else b""

    def note_new_permissions(self) -> None:
        """Invalidate cached rules, since the permissions decide which of them a user sees."""
        self._state.on_rules_changed()

    def forget_content(self, last_version: int) -> None:
        """Drop content from the history at once. Only servers propose this, so it needs no permission."""
        state = self._state
        state.history.trim(state.clock_us, min(last_version, state.version))

    def note_erased(self, server_id: int, count: int) -> None:
        """Note how many purges a server has erased from its directory. Only servers propose this."""
        purges = self._state.purges
        if server_id >= 0 and purges.erased.get(server_id, 0) < count <= purges.count:
            purges.erased[server_id] = count

    def forget_deleted(self, first_version: int, last_version: int) -> None:
        """Drop deleted content from the history at once. Only servers propose this."""
        self._state.history.forget_deleted(first_version, last_version)

    @property
    def users(self) -> UserTable:
        """The users. Their table decides which of them may be changed with `rights`."""
        return self._state.users

    @property
    def stagings(self) -> StagingTable:
        """The unfinished stagings. They need no permission until a command uses them."""
        return self._state.stagings

    def stage_blob(self, command: StageBlob) -> int:
        """Add a promised blob to one of the session's stagings, and return its number."""
        if not is_blob(command.size, command.checksum) or command.reserved_bytes < 0:
            raise Refused(STAGING_LOST)
        extent = self._state.sealer.promise(command.size, command.checksum)
        self.stagings.add_promised(
            self.session, command.staging, extent, command.target, command.reserved_bytes, self.clock_us
        )
        return extent.blob.id.number

    def seal_staging(self, staging: int, size: int) -> None:
        """Turn the end of one of the session's stagings into a blob."""
        self._state.stagings.seal(self.session, staging, size, self._state.sealer)

    @property
    def checkpoint(self) -> CheckpointState | None:
        """The last checkpoint."""
        return self._state.checkpoint

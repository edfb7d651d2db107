"""Random commands have the same effect on the store as on a simple model."""

from __future__ import annotations

from io import BytesIO

import attrs
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, RuleBasedStateMachine, initialize, invariant, rule

from fileserver.model.commands import (
    ANY_VERSION,
    KEEP_EXPTIME,
    Proposal,
    content_in,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.store.formats.snapshot import StoreSnapshot
from fileserver.store.tables.files.views import StoreView
from fileserver.store.tables.history.history import History
from tests.stage1_fileserver.store.store_model import StoreModel
from tests.support.effort import examples
from tests.support.store.commands import (
    SECOND_US,
    append,
    begin_import,
    cas,
    check,
    content_of_file,
    delete,
    drop,
    encode,
    end_import,
    import_file,
    joined,
    new_store,
    once,
    part,
    together,
    touch,
    write,
)

NAMES = st.sampled_from([b"a", b"ab", b"abc", b"b", b"b/1", b"b/2", b"c", b"\xc3\xa9"])
SESSIONS = st.integers(1, 2)
UPLOADS = st.integers(1, 2)
EXPTIMES = st.sampled_from([0, 0, 0, 1, 2, 3, 5])
VERSIONS = st.integers(0, 12)
LONG_CONTENTS = st.sampled_from([1000, PIECE_BYTES - 1, PIECE_BYTES, 4 * PIECE_BYTES]).map(lambda size: b"x" * size)
CONTENTS = st.binary(max_size=12) | LONG_CONTENTS
LIMITS = st.sampled_from([0, 3, 10, 1 << 26, 1 << 26])

CHANGES: st.SearchStrategy[Proposal] = st.one_of(
    st.builds(write, NAMES, CONTENTS, EXPTIMES),
    st.builds(cas, NAMES, VERSIONS, CONTENTS, EXPTIMES),
    st.builds(delete, NAMES, VERSIONS | st.just(ANY_VERSION)),
    st.builds(append, NAMES, CONTENTS, EXPTIMES | st.just(KEEP_EXPTIME), LIMITS),
    st.builds(touch, NAMES, EXPTIMES),
    st.builds(check, NAMES, VERSIONS),
)
COMMANDS: st.SearchStrategy[Proposal] = st.one_of(
    st.builds(write, NAMES, CONTENTS | UPLOADS, EXPTIMES),
    st.builds(cas, NAMES, VERSIONS, CONTENTS | UPLOADS, EXPTIMES),
    st.builds(delete, NAMES, VERSIONS | st.just(ANY_VERSION)),
    st.builds(append, NAMES, CONTENTS | UPLOADS, EXPTIMES | st.just(KEEP_EXPTIME), LIMITS),
    st.builds(touch, NAMES, EXPTIMES),
    st.builds(part, UPLOADS, CONTENTS),
    st.builds(drop, UPLOADS),
    st.builds(import_file, NAMES, VERSIONS, CONTENTS | UPLOADS, EXPTIMES),
)
BACKUPS = st.sampled_from([b"monday", b"tuesday"])
LIMIT_BYTES = 9 * PIECE_BYTES
CLIENTS = st.sampled_from([b"anna", b"bob", b"carla"])
NUMBERED = st.builds(once, CLIENTS, st.integers(1, 4), COMMANDS)
Listing = list[tuple[bytes, int, int]]
"""Names, versions and deadlines in order."""


@attrs.define
class OpenView:
    """A view that is being read, and the files expected from it."""

    view: StoreView
    expected: Listing
    found: Listing = attrs.field(factory=list)


@attrs.define
class OpenSnapshot:
    """A snapshot that is being read, and the expected hash of a store restored from it."""

    snapshot: StoreSnapshot
    state_hash: str
    chunks: list[bytes] = attrs.field(factory=list)


class StoreMachine(RuleBasedStateMachine):
    """Makes the same changes to two stores and to the model."""

    views: Bundle[OpenView] = Bundle("views")
    snapshots: Bundle[OpenSnapshot] = Bundle("snapshots")

    @rule(commands=st.lists(COMMANDS, max_size=8), session=SESSIONS, seconds=st.sampled_from([-1, 0, 0, 0.5, 1, 2]))
    def apply(self, commands: list[Proposal], session: int, seconds: float) -> None:
        self._apply(commands, session, seconds)

    @rule(writes=st.lists(st.builds(write, NAMES, st.binary(max_size=12)), max_size=20))
    def write_many(self, writes: list[Proposal]) -> None:
        """Plain writes, which the store handles separately; often several of the same name."""
        self._apply(writes, 1, 0)

    @rule(changes=st.lists(NUMBERED | COMMANDS, max_size=8), minutes=st.sampled_from([0, 0, 0, 59, 60]))
    def send_again(self, changes: list[Proposal], minutes: int) -> None:
        """Changes of clients that number them, some for the second time, between others."""
        self._apply(changes, 1, 60 * minutes)

    @rule(commands=st.lists(CHANGES, max_size=5), session=SESSIONS, is_staged=st.booleans())
    def transaction(self, commands: list[Proposal], session: int, is_staged: bool) -> None:
        """Several changes at once, or none."""
        whole = b"".join(content_in(proposal.commands[0]) for proposal in commands)
        staged = [part(9, whole), together(*commands, staging=9)] if is_staged else [together(*commands)]
        self._apply([*staged, write(b"after")], session, 0)

    @rule(clients=st.lists(CLIENTS, max_size=3), number=st.integers(1, 9), name=NAMES, content=st.binary(max_size=12))
    def write_once(self, clients: list[bytes], number: int, name: bytes, content: bytes) -> None:
        """Plain writes of clients that number them, which the store handles separately."""
        self._apply([once(client, number, write(name, content)) for client in clients], 1, 0)

    @initialize(cluster_version=st.sampled_from([1, 2]), is_new=st.booleans(), backup=BACKUPS)
    def start(self, cluster_version: int, is_new: bool, backup: bytes) -> None:
        self.store = new_store(History(LIMIT_BYTES, changes_min=9), cluster_version)
        self.twin = new_store(History(LIMIT_BYTES, changes_min=9), cluster_version)
        self.model = StoreModel(cluster_version)
        if is_new:
            self._apply([begin_import(backup, 10)], 1, 0)

    @rule(command=st.builds(begin_import, BACKUPS, VERSIONS) | st.builds(end_import, BACKUPS))
    def begin_or_end_import(self, command: Proposal) -> None:
        self._apply([command], 1, 0)

    def _apply(self, commands: list[Proposal], session: int, seconds: float) -> None:
        clock_us = max(0, self.model.clock_us + int(seconds * SECOND_US))
        payload = encode(*commands, cluster_version=self.store.cluster_version)
        results = list(self.store.apply(clock_us, session, BytesIO(payload)))
        assert list(self.twin.apply(clock_us, session, BytesIO(payload))) == results
        assert results == self.model.apply(clock_us, session, commands)

    @rule(microseconds=st.integers(0, 2 * SECOND_US))
    def advance(self, microseconds: int) -> None:
        clock_us = self.model.clock_us + microseconds
        for each in (self.store, self.twin, self.model):
            each.advance(clock_us)

    @rule(session=SESSIONS)
    def end_session(self, session: int) -> None:
        for each in (self.store, self.twin, self.model):
            each.end_session(session)

    @rule(target=views, prefix=st.sampled_from([b"", b"", b"a", b"b/", b"none"]))
    def open_view(self, prefix: bytes) -> OpenView:
        expected = [
            (name, file.version, file.deadline_us or 0)
            for name, file in sorted(self.model.files.items())
            if name.startswith(prefix)
        ]
        return OpenView(self.store.view(prefix), expected)

    @rule(opened=views, limit=st.integers(1, 4))
    def read_view(self, opened: OpenView, limit: int) -> None:
        opened.found += [(name, file.version, file.deadline_us) for name, file in opened.view.next_slice(limit)]
        if opened.view.closed:
            assert opened.found == opened.expected
        else:
            assert opened.found == opened.expected[: len(opened.found)]

    @rule(target=snapshots)
    def begin_snapshot(self) -> OpenSnapshot:
        return OpenSnapshot(self.store.snapshot(), self.store.state_hash())

    @rule(opened=snapshots)
    def take_chunk(self, opened: OpenSnapshot) -> None:
        chunk = next(opened.snapshot, None)
        if chunk is not None:
            opened.chunks.append(chunk)

    @rule(opened=snapshots)
    def restore(self, opened: OpenSnapshot) -> None:
        opened.chunks += opened.snapshot
        copy = new_store(History(LIMIT_BYTES), self.store.cluster_version)
        restore = copy.begin_restore()
        for chunk in opened.chunks:
            restore.feed(chunk)
        restore.finish()
        assert copy.state_hash() == opened.state_hash
        assert list(copy.snapshot()) == opened.chunks

    @rule()
    def replace_by_its_own_snapshot(self) -> None:
        restore = self.store.begin_restore()
        for chunk in self.store.snapshot():
            restore.feed(chunk)
        restore.finish()

    @invariant()
    def the_store_is_as_the_model(self) -> None:
        store, model = self.store, self.model
        assert (store.version, store.clock_us, store.files) == (model.version, model.clock_us, len(model.files))
        assert store.bytes == sum(len(file.content) for file in model.files.values())
        for name, file in model.files.items():
            found = store.lookup(name)
            assert (found.version, found.deadline_us) == (file.version, file.deadline_us or 0)
            assert found.size == len(file.content)
            assert content_of_file(store, name) == file.content
        deadlines = [file.deadline_us for file in model.files.values() if file.deadline_us is not None]
        assert store.next_deadline_us() == min(deadlines, default=None)

    @invariant()
    def the_history_is_as_the_model(self) -> None:
        history = self.store.history
        assert history.next_version == self.model.version + 1
        for version in range(history.first_with_content, history.next_version):
            file = history.file(version)
            content = None if file is None else joined(file.content)
            (event,) = history.changes(version, version + 1)
            found = event.kind, event.name, joined(event.content), content
            assert found == self.model.made[version]

    @invariant()
    def stores_with_the_same_history_are_equal(self) -> None:
        assert self.store.state_hash() == self.twin.state_hash()


TestStore = StoreMachine.TestCase
TestStore.settings = settings(max_examples=examples(60), stateful_step_count=30, deadline=None)

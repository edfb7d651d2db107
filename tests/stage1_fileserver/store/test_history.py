"""The history has each change as it was made, within its limits."""

from __future__ import annotations

import attrs
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from fileserver.model.content.contents import PIECE_BYTES, Content, content_of, cut, join_contents, size_of
from fileserver.model.events import Event, EventKind
from fileserver.model.files import File
from fileserver.model.versions import SUPPORTED_VERSION, WHOLE_TRANSACTIONS_REMEMBERED_SINCE
from fileserver.store.tables.history import trimming
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.slots import CHANGE_BYTES
from tests.support.effort import examples
from tests.support.store.commands import delete_all, joined, new_store, run, write

NAMES = st.sampled_from([b"a", b"b", b"c"])
CONTENTS = st.binary(max_size=9) | st.sampled_from([PIECE_BYTES - 1, 3 * PIECE_BYTES]).map(lambda size: b"x" * size)
LIMIT_BYTES = 6 * PIECE_BYTES


def file_with(content: Content, deadline_us: int = 0) -> File:
    return File(1, deadline_us, size_of(content), content)


@attrs.frozen
class Expected:
    """A change, what it wrote, and what the file was then."""

    change: Event
    content: bytes
    file: bytes | None


class HistoryMachine(RuleBasedStateMachine):
    """Records changes, and compares all that are kept with a list of everything that was ever made."""

    def __init__(self) -> None:
        super().__init__()
        self.history = History(LIMIT_BYTES, changes_min=5)
        self.made: list[Expected] = []
        self.files: dict[bytes, Content] = {}

    def _note(self, what: int, name: bytes, content: bytes, deadline_us: int, client: bytes) -> None:
        version = len(self.made) + 1
        file = self.files.get(name)
        change = Event(version, what, name, len(content), deadline_us, 10 * version, client, None)
        self.made.append(Expected(change, content, None if file is None else joined(file)))

    @rule(
        names=st.lists(NAMES, min_size=1, max_size=5),
        content=st.binary(max_size=9) | st.just(bytes(PIECE_BYTES // 2)),
        deadline_us=st.integers(0, 1),
        client=st.sampled_from([b"", b"carla"]),
    )
    def write_many(self, names: list[bytes], content: bytes, deadline_us: int, client: bytes) -> None:
        clock_us, count = 10 * (len(self.made) + 1), len(names)
        optional = [(value,) * count if value else () for value in (deadline_us, client)]
        run = tuple(names), (content,) * count, (len(content),) * count, clock_us, *optional
        self.history.add_writes(run, [0] * count, [0] * count, [b""] * count, [0] * count, [()] * count)
        for name in names:
            self.files[name] = content
            self._note(EventKind.WRITE, name, content, deadline_us, client)
            change = self.made[-1].change._replace(clock_us=clock_us)
            self.made[-1] = attrs.evolve(self.made[-1], change=change)

    @rule(name=NAMES, content=CONTENTS, deadline_us=st.integers(0, 2))
    def write(self, name: bytes, content: bytes, deadline_us: int) -> None:
        self.files[name] = whole = content_of(cut(content))
        self._note(EventKind.WRITE, name, content, deadline_us, b"anna")
        self.history.add_write(name, file_with(whole, deadline_us), 10 * len(self.made), b"anna")

    @rule(name=NAMES, content=CONTENTS)
    def append(self, name: bytes, content: bytes) -> None:
        old = self.files.get(name, b"")
        self.files[name] = new = join_contents(old, content_of(cut(content)))
        self._note(EventKind.APPEND, name, content, 0, b"bob")
        self.history.add_append(name, file_with(old), file_with(new), 10 * len(self.made), b"bob")

    @rule(name=NAMES, what=st.sampled_from([EventKind.DELETE, EventKind.EXPIRE]))
    def remove(self, name: bytes, what: int) -> None:
        if self.files.pop(name, None) is not None:
            self._note(what, name, b"", 0, b"")
            clock_us = 10 * len(self.made)
            if what is EventKind.DELETE:
                self.history.add_deletions([(name, None, 0)], clock_us, b"")
            else:
                self.history.add_expiries([(name, File(0, clock_us, 0, b""))])

    @rule()
    def trim(self) -> None:
        trimming.trim(self.history, 0)
        assert self.history.small_bytes <= LIMIT_BYTES
        assert self.history.first_version <= max(1, len(self.made) - 4)

    @rule()
    def copy(self) -> None:
        """A copy is the same, and doesn't change with the original."""
        earlier, self.history = self.history, self.history.copy()
        earlier.restart(1000)

    @invariant()
    def all_that_is_kept_is_true(self) -> None:
        history = self.history
        assert history.next_version == len(self.made) + 1
        assert [*history.changes(history.first_version, history.next_version)][-1:] == [
            *history.changes(max(history.first_version, history.next_version - 1), history.next_version)
        ]
        for version in range(history.first_version, history.next_version):
            expected = self.made[version - 1]
            (event,) = history.changes(version, version + 1)
            assert event._replace(content=None) == expected.change
            if event.content is None:  # Large content has a budget of its own.
                is_large = any(len(later.file or b"") > PIECE_BYTES for later in self.made[version - 1 :])
                assert version < history.first_with_content or is_large
            else:
                assert joined(event.content) == expected.content
                file = history.file(version)
                assert (None if file is None else joined(file.content)) == expected.file
                assert file is None or file.size == len(expected.file or b"")


TestHistory = HistoryMachine.TestCase
TestHistory.settings = settings(max_examples=examples(40), stateful_step_count=40, deadline=None)


def test_a_growing_log_file_is_kept_once() -> None:
    """Each line counts for itself only, however long the file is."""
    history = History(1 << 20)
    content: Content = b"x" * (PIECE_BYTES // 2)
    for _ in range(2000):
        old = file_with(content)
        content = join_contents(content, b"line\n")
        history.add_append(b"log", old, file_with(content), 0, b"")
    trimming.trim(history, 0)
    assert history.first_with_content == 1
    assert history.small_bytes == 2000 * (5 + CHANGE_BYTES)


def test_nothing_is_kept_without_a_limit() -> None:
    history = History(0)
    history.add_writes(((b"a", b"b"), (b"", b""), (0, 0), 0, (), ()), [0, 0], [0, 0], [b"", b""], [0, 0], [(), ()])
    history.add_append(b"a", None, file_with(b"x"), 0, b"")
    trimming.trim(history, 0)
    assert history.first_version == history.first_with_content == history.next_version == 4
    assert history.small_bytes == 0


def test_a_range_of_changes_may_be_empty() -> None:
    history = History()
    history.add_write(b"a", file_with(b""), 0, b"")
    assert [*history.changes(1, 1)] == [*history.changes(2, 9)] == []


@pytest.mark.parametrize("cluster_version", [WHOLE_TRANSACTIONS_REMEMBERED_SINCE - 1, SUPPORTED_VERSION])
def test_a_large_transaction_stays_until_its_last_change_is_old(cluster_version: int) -> None:
    store = new_store(History(1, changes_min=10), cluster_version)
    run(store, *[write(b"a/%d" % number) for number in range(600)])
    deletions = range(601, 1201)
    run(store, delete_all(b"a/"))
    run(store, *[write(b"b")] * 9)
    is_whole = store.history.first_version <= deletions.start
    assert is_whole == (cluster_version >= WHOLE_TRANSACTIONS_REMEMBERED_SINCE)
    run(store, write(b"b"))
    assert store.history.first_version >= deletions.stop - 10

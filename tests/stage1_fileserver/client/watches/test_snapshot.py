"""The immutable mappings behind a mirror."""

import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.client import Change
from fileserver.client.watches.snapshot import NO_FILES

pytestmark = pytest.mark.full

NAMES = [*"abcdefghé"]
CHANGES = st.builds(
    Change,
    st.just(1),
    st.sampled_from([*["write", "append"] * 4, "delete", "expire", "reset"]),
    st.sampled_from(NAMES).map(str.encode),
    st.sampled_from([b"", b"x", b"y"]),
)


def after(files, changes):
    files = dict(files)
    for change in changes:
        if change.what == "reset":
            files.clear()
        elif change.what in ("delete", "expire"):
            files.pop(change.text_name, None)
        else:
            before = files.get(change.text_name, b"") if change.what == "append" else b""
            files[change.text_name] = before + change.content
    return files


@given(st.lists(st.lists(CHANGES, max_size=6), max_size=20))
def test_snapshots_are_like_copies_of_a_dictionary(updates):
    history, plain = [(NO_FILES, {})], {}
    for version, changes in enumerate(updates, 1):
        old, old_files = history[-1]
        new, files = old.updated(changes, version), after(old_files, changes)
        assert new.has_changed_since(old) == (files != old_files)
        plain = new.bring_up_to_date(plain, old)
        assert plain == files
        history.append((new, files))
    for version, (snapshot, files) in enumerate(history):
        assert (snapshot.version, len(snapshot), [*snapshot.items()]) == (version, len(files), sorted(files.items()))
        assert [snapshot.get(name.encode()) for name in NAMES] == [*map(files.get, NAMES)]


@pytest.mark.parametrize("name", ["a", b"a", b"\xff", None])
def test_a_missing_name(name):
    with pytest.raises(KeyError) as caught:
        NO_FILES[name]
    assert caught.value.args == (name,)


def test_an_update_costs_a_fraction_of_all_files():
    """Time goes into copying, so this measures the memory of snapshots that are all kept."""
    changes = [Change(1, "write", b"%d" % number) for number in range(100_000)]
    snapshots = [NO_FILES.updated(changes, 1)]
    tracemalloc.start()
    try:
        for number in range(1000):
            snapshots.append(snapshots[-1].updated([Change(2, "write", b"%d" % number, b"new")], 2))
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used_bytes / 1000 < dict.fromkeys(range(100_000)).__sizeof__() / 100
    assert (len(snapshots[-1]), snapshots[-1]["999"], snapshots[-2]["999"]) == (100_000, b"new", b"")

"""What earlier cluster versions do in cases that the sampled logs of their releases rarely contain."""

import pytest

from fileserver.model.commands import ZEROS_MAX, Append, Patch, Revert, SetRule, Truncate
from fileserver.model.content.contents import PIECE_BYTES, bytes_of
from fileserver.model.errors import NOT_FOUND, Invalid, Reason
from tests.support.store.commands import delete, new_store, propose, run, write

pytestmark = pytest.mark.covered
NAME = b"a"


@pytest.mark.parametrize("cluster_version", [3, 8])
def test_a_revert_brings_back_large_content_and_refuses_an_unknown_version(cluster_version):
    store = new_store(cluster_version=cluster_version)
    run(store, propose(SetRule(b"", 1)), write(NAME, bytes(PIECE_BYTES)), propose(Append(NAME, b"end", 1 << 30)))
    content = store.lookup(NAME).content
    assert isinstance(content, tuple)
    assert run(store, delete(NAME), propose(Revert(NAME, 9)), propose(Revert(NAME, 2)))[1:] == [NOT_FOUND, 4]
    assert store.lookup(NAME).content == content


def test_version_1_appends_to_a_file_of_several_pieces():
    store = new_store(cluster_version=1)
    piece = bytes(PIECE_BYTES)
    run(store, write(NAME, piece))
    for _ in range(4):
        run(store, propose(Append(NAME, piece, 1 << 30)))
    assert bytes_of(store.lookup(NAME).content) == 5 * piece


def test_version_8_appends_to_a_patched_file():
    store = new_store(cluster_version=8)
    piece = bytes(PIECE_BYTES)
    edits = Patch(NAME, PIECE_BYTES, b"x", 1 << 30), Append(NAME, b"end", 1 << 30)
    run(store, write(NAME, piece), propose(Append(NAME, piece, 1 << 30)), *map(propose, edits))
    file = store.lookup(NAME)
    assert file.size == 2 * PIECE_BYTES + 3
    assert [each for each in file.content if isinstance(each, bytes)] == [b"x", b"end"]


def test_version_3_limits_the_zeros_of_a_gap():
    store = new_store(cluster_version=3)
    results = run(store, write(NAME, b"x"), propose(Truncate(NAME, ZEROS_MAX + 2, 1 << 62)))
    assert results[1] == Invalid(Reason.TOO_MUCH_WORK)
    assert bytes_of(store.lookup(NAME).content) == b"x"

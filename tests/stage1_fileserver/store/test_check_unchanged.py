"""The condition that guards a change of a whole folder."""

import pytest

from fileserver.model.commands import BY_PREFIX_FILES_MAX, Aborted, CheckUnchanged, Delete, RenameAll
from tests.support.store.commands import new_store, propose, run, together, write


@pytest.mark.parametrize("change", [write(b"d/a"), write(b"d/new"), propose(Delete(b"d/a"))])
def test_every_change_within_the_prefix_fails_it(change):
    store = new_store()
    check = together(propose(CheckUnchanged(b"d/", 2, 2)))
    assert run(store, write(b"d/a"), write(b"d/b"), write(b"elsewhere"), check) == [1, 2, 3, 3]
    _, result = run(store, change, check)
    assert isinstance(result, Aborted)


def test_it_fits_into_a_transaction_with_the_largest_rename():
    store = new_store()
    run(store, *(write(b"d/%d" % number) for number in range(BY_PREFIX_FILES_MAX)))
    check = CheckUnchanged(b"d/", store.version, BY_PREFIX_FILES_MAX)
    assert run(store, together(propose(check), propose(RenameAll(b"d/", b"e/")))) == [3 * BY_PREFIX_FILES_MAX]

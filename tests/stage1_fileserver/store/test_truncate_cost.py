"""A truncation goes through all pieces that it cuts off, however few remain."""

import pytest

from fileserver.model import commands as c
from fileserver.model.content.blobs import BLOB_BYTES_MAX
from fileserver.model.keeping.kept import RuleState
from tests.support.store.commands import copy, new_store, propose, run, together, write
from tests.support.store.slices import NAMES, TOO_MUCH, sliced


@pytest.mark.parametrize(("has_rule", "pieces"), [(True, 600), (False, 4000)])
def test_cutting_off_many_pieces_pauses_and_is_charged(has_rule, pieces, monkeypatch):
    store, size = new_store(), pieces * BLOB_BYTES_MAX
    run(store, write(b"a"), propose(c.Truncate(b"a", size, size)), *[copy(b"a", name) for name in NAMES[:20]])
    if has_rule:
        run(store, propose(c.SetRule(b"", int(RuleState.KEEPING), 0, 2)))
    cuts = [propose(c.Truncate(name, 1, size)) for name in NAMES[:20]]
    assert sliced(store, together(*cuts[:10]))[1] >= 9
    assert store.lookup(NAMES[9]).size == 1
    monkeypatch.setattr("fileserver.store.meter.STEPS_MAX", 100_000)
    before = store.state_hash()
    (result,) = run(store, together(*cuts[10:]))
    assert (getattr(result, "error", result), store.state_hash()) == (TOO_MUCH, before)
    monkeypatch.setattr("fileserver.store.meter.STEPS_MAX", 1)
    assert run(store, cuts[-1]) == [store.version]

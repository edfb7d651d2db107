"""What survives an overwrite."""

from __future__ import annotations

from io import BytesIO

import cbor2
import pytest

from fileserver.model.commands import Delete, Proposal, Write
from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import ATTRIBUTES_BYTES_MAX
from fileserver.store.formats.batches import BadBatch, decode_batch
from tests.support.store.commands import new_store, propose, run

OWNER = (("uid", "7"),)


def overwrite(store, command):
    return run(store, Proposal((command,), keeps_access=True))[0]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({"gid": "8", "mode": "33152", "mtime": "1", "uid": "7"}, {}, {"gid": "8", "mode": "33152", "uid": "7"}),
        ({"mode": "0600", "uid": "7"}, {"mode": "0644"}, {"mode": "0644", "uid": "7"}),
        pytest.param({"mode": "0120777", "uid": "7"}, {}, {"uid": "7"}, id="link"),
        pytest.param({"mode": "fast", "uid": "a-b"}, {}, {}, id="other meanings"),
        pytest.param({"mode": "0777777"}, {}, {}, id="no such type"),
    ],
)
def test_the_owner_and_the_mode_last_as_long_as_the_file(old, new, expected):
    store = new_store()
    run(store, propose(Write(b"a", b"old", 0, (*old.items(),))))
    overwrite(store, Write(b"a", b"new", 0, (*new.items(),)))
    assert dict(store.lookup(b"a").attributes) == expected
    overwrite(store, Delete(b"a"))
    overwrite(store, Write(b"a", b"new"))
    assert store.lookup(b"a").attributes == ()


def test_attributes_that_leave_no_room_for_the_owner():
    store = new_store()
    run(store, propose(Write(b"a", b"old", 0, OWNER)))
    assert overwrite(store, Write(b"a", b"new", 0, (("k" * ATTRIBUTES_BYTES_MAX, ""),))) == Invalid(
        Reason.TOO_MANY_ATTRIBUTES
    )


def test_an_unknown_option_of_a_proposal_is_not_ignored():
    section = cbor2.dumps([[[], True, None, None, None, True, True]])
    with pytest.raises(BadBatch, match="unknown options"):
        decode_batch(BytesIO(b"\2\x80%b%b\xff" % (len(section).to_bytes(4, "little"), section)), 4)

"""What survives an overwrite."""

from __future__ import annotations

from io import BytesIO

import cbor2
import pytest

from fileserver.model.commands import (
    Cas,
    CasKeepingExpiry,
    Copy,
    CopyStep,
    CopyVersion,
    Delete,
    Proposal,
    Rename,
    SetRule,
    Write,
)
from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import ATTRIBUTES_BYTES_MAX, SOURCE_ATTRIBUTE
from fileserver.model.versions import ACCESS_ALWAYS_KEPT_SINCE
from fileserver.store.formats.batches import BadBatch, decode_batch
from tests.support.store.commands import encode, new_store, propose, run

OWNER = (("uid", "7"),)
PRIVATE = (("gid", "8"), ("mode", "0100600"), *OWNER)
SOURCE = ((SOURCE_ATTRIBUTE, "abc"),)


def overwrite(store, command):
    return run(store, propose(command))[0]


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


def store_with_private_file(other=(), **options):
    store = new_store(**options)
    run(store, propose(Write(b"a", b"old", 0, PRIVATE)), propose(Write(b"b", b"new", 0, other)))
    return store


@pytest.mark.parametrize("is_transaction", [False, True])
@pytest.mark.parametrize(
    "command",
    [
        Write(b"a", b"new"),
        Write(b"a", b"new", 60),
        Cas(b"a", b"new", 1),
        CasKeepingExpiry(b"a", b"new", 1),
        Copy(b"b", b"a"),
        CopyVersion(b"b", 2, b"a"),
    ],
)
@pytest.mark.parametrize(
    ("cluster_version", "keeps_access", "expected"),
    [
        (ACCESS_ALWAYS_KEPT_SINCE, False, PRIVATE),
        (ACCESS_ALWAYS_KEPT_SINCE - 1, True, PRIVATE),
        (ACCESS_ALWAYS_KEPT_SINCE - 1, False, ()),
    ],
)
def test_every_overwrite_keeps_them(command, is_transaction, cluster_version, keeps_access, expected):
    store = store_with_private_file(cluster_version=cluster_version)
    run(store, Proposal((command,), is_transaction=is_transaction, keeps_access=keeps_access))
    assert (store.lookup(b"a").content, store.lookup(b"a").attributes) == (b"new", expected)


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        pytest.param((Rename(b"b", b"a"),), (), id="rename"),
        pytest.param((Cas(b"a", b"new", 1, 0, SOURCE),), SOURCE, id="replica"),
        pytest.param((CopyStep(b"", b"abc", True, 0, 0, 0, b"", 0, 0), Cas(b"a", b"new", 1)), (), id="standby"),
    ],
)
def test_renames_and_replicas_get_only_the_attributes_of_their_source(commands, expected):
    store = store_with_private_file()
    run(store, Proposal(commands, is_transaction=True))
    assert (store.lookup(b"a").content, store.lookup(b"a").attributes) == (b"new", expected)


def test_a_copy_of_a_replica_is_an_ordinary_overwrite():
    store = store_with_private_file(SOURCE)
    overwrite(store, Copy(b"b", b"a"))
    assert dict(store.lookup(b"a").attributes) == dict(PRIVATE + SOURCE)


def test_plain_writes_keep_them_on_the_shortcut_and_in_kept_versions():
    """Only the shortcut returns a range."""
    store = store_with_private_file()
    run(store, propose(SetRule(b"", 1)))
    writes = [propose(Write(name, b"newer")) for name in (b"a", b"b", b"a", b"a")]
    assert store.apply(0, 1, BytesIO(encode(*writes))) == range(3, 7)
    assert [store.lookup(name).attributes for name in (b"a", b"b")] == [PRIVATE, ()]
    overwrite(store, CopyVersion(b"a", 5, b"c"))
    assert store.lookup(b"c").attributes == PRIVATE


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

"""Up to cluster version 7, the store encodes exactly what release 0.8.0 does. The expected hashes come from it."""

from __future__ import annotations

import cbor2
import pytest

from fileserver.model.commands import (
    ANY_VERSION,
    ImportVersion,
    ReserveServerId,
    RevokeInvitations,
    SetAttributes,
    SetBucket,
)
from fileserver.model.errors import Invalid, Reason
from fileserver.model.formats.dumped_origins import parse_origin
from fileserver.model.formats.released import LAST_CLUSTER_VERSION
from fileserver.store.formats.snapshot_chunks import ATTRIBUTES, BadSnapshot
from tests.support.store.commands import begin_import, new_store, propose, restored, run, write


@pytest.fixture
def store():
    return new_store(cluster_version=LAST_CLUSTER_VERSION)


def test_the_state_hash_covers_the_admissions(store):
    run(store, propose(ReserveServerId(1)))
    assert store.state_hash() == "d1ec74458a26793b6fb684996209533a"
    run(store, propose(RevokeInvitations()), date_us=17)
    assert (
        store.state_hash()
        == restored(store.snapshot(), LAST_CLUSTER_VERSION).state_hash()
        == "03a94ae1951bfee0db53bf23edd7bf7f"
    )


@pytest.mark.parametrize(
    ("encoded", "is_accepted"),
    [(b'{"public":{}}', True), (b'{"documents":[]}', False), (b'{"documents":{"a":1}}', False), (b'{"a":1}', False)],
)
def test_the_settings_of_a_bucket_get_the_same_result(store, encoded, is_accepted):
    expected = 0 if is_accepted else Invalid(Reason.BAD_BUCKET_SETTINGS)
    assert run(store, propose(SetBucket(name=b"b/", content=encoded, if_checksum=ANY_VERSION))) == [expected]


def test_an_origin_has_two_numbers_in_a_dump():
    assert parse_origin(b"3,4") == (3, 4)


@pytest.mark.parametrize("details", [b"4,5,5,0,0,0,-1,0,", b'{"flags":4,"id":5,"since":5,"since_us":0}'])
def test_negative_and_named_details_are_refused(store, details):
    results = run(store, begin_import(b"backup", 9), propose(ImportVersion(b"a", b"", 5, details)))
    assert results[1] == Invalid(Reason.BAD_VERSION)


def test_a_file_can_not_get_its_attributes_twice(store):
    run(store, write(b"a"), propose(SetAttributes(b"a", (("k", "v"),))))
    chunks = [*store.snapshot()]
    at = next(at for at, chunk in enumerate(chunks) if cbor2.loads(chunk)[0] == ATTRIBUTES)
    with pytest.raises(BadSnapshot, match="twice"):
        restored([*chunks[: at + 1], *chunks[at:]])

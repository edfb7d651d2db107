"""Runs of plain writes and puts have the same effect on the shortcut as one by one."""

from __future__ import annotations

from contextlib import closing
from io import BytesIO

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fileserver.model.access.users import BY_CERTIFICATE, BY_SERVER, Author
from fileserver.model.commands import DECLARATIONS, Aborted, Cas, Proposal, RemoveUser, SetRule, SetUser, Write
from fileserver.model.errors import NOT_FOUND, WrongVersion
from fileserver.model.s3.puts import put_of
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.commands.executor import execute
from fileserver.store.meter import finish
from fileserver.store.store import Store
from tests.support.effort import examples
from tests.support.old_batches import needed_version
from tests.support.store.commands import (
    SECOND_US,
    append,
    begin_import,
    by,
    encode,
    new_store,
    once,
    propose,
    quota,
    run,
    write,
)

OPERATOR = Author(b"operator", BY_SERVER)
ANNA = Author(b"anna", 1)
ADD_ANNA = propose(SetUser(b"anna", b"admin \ntoken salt hash", exists=False))
ADD_ANYONE = propose(SetUser(b"anyone", b"write ", exists=False))
NAMES = st.sampled_from([b"a/1", b"a/2", b"a/3", b"b"])
AUTHORS = st.sampled_from([None, Author(b"tom"), ANNA, ANNA, Author(b"anna", 9), Author(b"bob", BY_CERTIFICATE)])
OTHERS = st.one_of(
    st.sampled_from(
        [
            ADD_ANNA,
            propose(SetUser(b"bob", b"write a/", exists=False)),
            propose(RemoveUser(b"anyone")),
            begin_import(b"backup", 1),
            propose(SetRule(b"a/", 1)),
        ]
    ),
    st.builds(quota, st.sampled_from([b"", b"a/"]), st.sampled_from([0, 5, 999]), st.sampled_from([0, 2, 99])),
    st.builds(write, NAMES, flags=st.just(7)),
    st.builds(Write, NAMES, st.just(b""), st.just(0), st.just((("mode", "0600"), ("mtime", "1")))).map(propose),
    st.builds(append, NAMES, st.just(b"line")),
)
EXPTIMES = st.sampled_from([0, 0, 0, 1, -1])
CAS = st.builds(Cas, NAMES, st.binary(max_size=4), st.sampled_from([0, 0, 0, 1, 2, 3, -1]), EXPTIMES).map(propose)
ATTRIBUTES = st.sampled_from([(), (("a", ""),), (("a", "\0\xff"),), (("mode", "0600"), ("uid", "2"))])
IN_BUCKETS = st.sampled_from([b"a/", b"a/1", b"a/1", b"a/2", b"a/b/c", b"c/1"])
PUTS = st.builds(put_of, st.builds(Write, IN_BUCKETS, st.binary(max_size=4), EXPTIMES, ATTRIBUTES), st.none())
FIELDS = {
    "int": st.integers(-1, 3) | st.just(99),
    "bool": st.booleans(),
    "bytes": st.just(b"id"),
    "Name": NAMES | st.just(b"a/"),
    "Content": st.sampled_from([b"", b"1"]),
    "Exptime": EXPTIMES,
    "Attributes": ATTRIBUTES,
}
DECLARED = {kind: st.builds(kind, *(FIELDS[field.type] for field in attrs.fields(kind))) for kind in DECLARATIONS}
WRITES = st.builds(by, AUTHORS, st.builds(write, NAMES, st.binary(max_size=4), EXPTIMES) | CAS | PUTS)
REQUEST_IDS = st.none() | st.tuples(st.sampled_from([b"x", b"y", b"z"]), st.sampled_from([1, 1, 1, 1, 1, 0, -1]))
"""A client, and what it adds to its last number."""
STEPS = st.tuples(
    st.lists(OTHERS, max_size=2),
    st.lists(st.tuples(WRITES, REQUEST_IDS), min_size=1, max_size=5),
    st.sampled_from([0, 0, 1, 1800, 3600]),
    st.booleans(),
)


def everything_in(store: Store) -> object:
    history = [*store.history.changes(1, store.version + 1)], store.history.small_bytes
    in_net = [*store.net.rows.index.all_rows()], store.net.rows.size
    with closing(store.clients.view()) as clients:
        return store.state_hash(), store.view().next_slice(9), [*store.quotas], [*clients], history, in_net


@settings(max_examples=examples(400), deadline=None)
@given(st.sampled_from([1, 2, 3, 10, SUPPORTED_VERSION, SUPPORTED_VERSION]), st.booleans(), st.lists(STEPS, max_size=6))
def test_the_shortcut_has_the_effect_of_the_general_path(cluster_version: int, has_users: bool, steps: list) -> None:
    compare(cluster_version, has_users, steps)


@pytest.mark.parametrize("kind", DECLARED)
@settings(max_examples=5, deadline=None)
@given(st.data())
def test_the_shortcut_respects_what_any_command_has_done(kind: type, data: st.DataObject) -> None:
    names = b"a/1", b"a/2", b"a/3", b"b"
    commands = [*map(propose, data.draw(st.lists(DECLARED[kind], min_size=3, max_size=3)))]
    writes = [(write(name), None) for name in names]
    compare(SUPPORTED_VERSION, False, [([], writes, 0, False), (commands, writes, 0, False), data.draw(STEPS)])


def test_the_shortcut_keeps_owners() -> None:
    puts = [(put_of(Write(b"a/1", b"", 0, attributes), None), None) for attributes in [(("uid", "7"),), ()]]
    compare(SUPPORTED_VERSION, False, [([write(b"a/")], [*puts, (write(b"a/1"), None)], 0, True)])


def compare(cluster_version: int, has_users: bool, steps: list) -> None:
    fast, general = (new_store(cluster_version=cluster_version, has_net=True) for _ in range(2))
    numbers: dict[tuple[bytes, bytes], int] = {}
    for others, writes, seconds, keeps_access in steps:
        for store in (fast, general):
            preparation = [by(OPERATOR, each) for each in [ADD_ANNA, ADD_ANYONE] * has_users + others]
            preparation = [each for each in preparation if needed_version(each) <= cluster_version]
            run(store, *preparation, clock_us=store.clock_us + seconds * SECOND_US)
        proposals = []
        for proposal, request_id in writes:
            if needed_version(proposal) > cluster_version:
                continue
            if request_id is not None:
                client, step = request_id
                key = proposal.author.name if proposal.author and proposal.author.credential else b"", client
                numbers[key] = numbers.get(key, 0) + step
                proposal = once(client, numbers[key], proposal)
            proposals.append(attrs.evolve(proposal, keeps_access=keeps_access and cluster_version >= 4))
        assert run(fast, *proposals) == [finish(execute(general, 1, proposal)) for proposal in proposals]
        assert everything_in(fast) == everything_in(general)


@pytest.mark.parametrize(
    "proposals",
    [
        pytest.param([write(b"a"), write(b"a", b"longer", exptime=5)], id="anonymous"),
        pytest.param([propose(Cas(b"a", b"", 0)), once(b"job", 1, propose(Cas(b"b", b"", 0)))], id="cas"),
        pytest.param([by(Author(b"tom"), once(b"job", 1, write(b"a"))), write(b"b")], id="named"),
        pytest.param([by(ANNA, once(b"job", 1, write(b"a"))), by(Author(b"tom"), write(b"b"))], id="signed in"),
    ],
)
def test_what_programs_send_takes_the_shortcut(proposals: list[Proposal]) -> None:
    """Only the shortcut returns a range. A full quota for other files doesn't matter."""
    store = new_store()
    run(store, quota(b"", 999, 9), quota(b"full/", 0, 1), write(b"full/1"), ADD_ANNA, by(ANNA, ADD_ANYONE))
    assert store.apply(0, 1, BytesIO(encode(*proposals))) == range(2, 4)


@pytest.mark.parametrize("existing", [b"a/", b"a/other"])
def test_puts_take_the_shortcut_if_their_bucket_exists(existing: bytes) -> None:
    store = new_store()
    run(store, write(existing), propose(SetRule(b"a/", 1)))
    puts = [put_of(Write(b"a/b", b"", 0, (("k", text),)), None) for text in "12"]
    assert store.apply(0, 1, BytesIO(encode(*puts))) == range(2, 4)
    assert store.kept.find(b"a/b", 2).attributes == (("k", "1"),)
    assert store.lookup(b"a/b").attributes == (("k", "2"),)
    assert run(store, put_of(Write(b"b/b", b"", 0, (("k", ""),)), None), puts[0]) == [Aborted(NOT_FOUND, 0), 4]


def test_only_one_of_two_equal_cas_in_a_run_succeeds() -> None:
    create = propose(Cas(b"a", b"", 0))
    assert run(new_store(), create, create) == [1, WrongVersion(1)]

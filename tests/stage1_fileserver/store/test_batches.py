"""Encoding and decoding of batches: every proposal comes back, and nothing but valid batches is accepted."""

from __future__ import annotations

import struct
from io import BytesIO
from typing import get_args

import attrs
import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.access.users import Author
from fileserver.model.commands import (
    DECLARATIONS,
    Cas,
    CheckPrefix,
    Command,
    Extend,
    Flush,
    Proposal,
    RemoveUser,
    RequestId,
    SetQuota,
    Staged,
    TransactionCommand,
    Write,
)
from fileserver.model.content.contents import PIECE_BYTES, cut
from fileserver.model.files import FLAGS_ATTRIBUTE, FLAGS_MAX, MAX_EXPTIME_SECONDS, NAME_BYTES_MAX, with_flags
from fileserver.model.s3.puts import put_of
from fileserver.model.versions import PREVIOUS_VERSION, SUPPORTED_VERSION
from fileserver.store.formats.batches import BadBatch, Writes, decode_batch
from tests.support.store.commands import (
    by,
    cas,
    check,
    decoded,
    delete,
    encode,
    new_store,
    once,
    part,
    propose,
    together,
    write,
)

VERSIONS = pytest.mark.parametrize("version", [1, 2])
NUMBERS = st.integers(-(2**63), 2**63 - 1) | st.integers(-2, 2)
NAMES = st.binary(max_size=3) | st.just(b"n" * 255)
FIELDS = {
    "int": NUMBERS,
    "bool": st.booleans(),
    "bytes": st.binary(max_size=3),
    "Name": NAMES,
    "Content": st.binary(max_size=3) | st.just(cut(bytes(PIECE_BYTES + 1))),
    "Exptime": st.integers(-2, 2) | st.just(MAX_EXPTIME_SECONDS),
    "Attributes": st.sampled_from([(), (), with_flags(FLAGS_MAX), with_flags(1, (("é", ""),))]),
}


def commands(union: object) -> st.SearchStrategy[Command]:
    return st.one_of([st.builds(cls, *(FIELDS[field.type] for field in attrs.fields(cls))) for cls in get_args(union)])


SENDERS = {
    "once": st.none() | st.builds(RequestId, NAMES, NUMBERS),
    "author": st.none() | st.builds(Author, NAMES.filter(bool), NUMBERS),
}
PROPOSALS = st.one_of(
    st.builds(Proposal, st.tuples(commands(Command)), **SENDERS),
    st.builds(Proposal, st.tuples(st.builds(Write, NAMES, st.binary(max_size=3), FIELDS["Exptime"])), **SENDERS),
    st.builds(
        Proposal, st.lists(commands(TransactionCommand), max_size=3).map(tuple), is_transaction=st.just(True), **SENDERS
    ),
    st.sampled_from([write(b"n", 7), together(write(b"n", b"12"), delete(b"n"), staging=7)]),
)
SAMPLE = (
    by(Author(b"anna", 3), once(b"job", 2, write(b"name", b"content", 60))),
    part(7, b"piece"),
    write(b"big", 7, flags=5),
    together(cas(b"a", 0, b"1"), check(b"b", 4)),
    write(b"last"),
)


def test_every_declared_command_is_part_of_the_union() -> None:
    assert set(DECLARATIONS) == set(get_args(Command))


@given(st.lists(PROPOSALS, max_size=6))
def test_proposals_come_back(proposals: list[Proposal]) -> None:
    assert decoded(encode(*proposals)) == proposals


@given(PROPOSALS)
def test_cluster_version_1_returns_or_refuses_a_proposal(proposal: Proposal) -> None:
    try:
        payload = encode(proposal, cluster_version=1)
    except ValueError as error:
        assert "cluster version" in str(error)  # noqa: PT017 - most proposals are accepted
    else:
        assert decoded(payload, 1) == decoded(payload, 2) == [proposal]


def test_the_format_does_not_change() -> None:
    assert encode(*SAMPLE).hex() == (
        "020f01000000046e616d6507000000636f6e74656e743c0000000000000004616e6e610300000000000000036a6f62020000"
        "0000000000804200000083858183140705f4f6f6f68581850143626967000081826f6d656d6361636865642d666c61677361"
        "35f4f6f6820780858286024161010000808306416204f5f6f6f67069656365310001000000046c61737400000000ff"
    )


def test_other_proposals_only_interrupt_a_run_of_writes() -> None:
    payload = encode(*[write(b"a")] * 30, delete(b"a"), *[SAMPLE[0]] * 33)
    assert [*map(type, decode_batch(BytesIO(payload), 2))] == [Writes, Proposal, Writes]


@VERSIONS
def test_decoding_starts_at_the_position_of_the_stream(version: int) -> None:
    stream = BytesIO(b"head" + encode(delete(b"n"), cluster_version=version))
    stream.seek(4)
    assert decode_batch(stream, version) == [delete(b"n")]


@VERSIONS
def test_an_empty_batch_is_valid(version: int) -> None:
    assert decoded(encode(cluster_version=version), version) == []


def test_a_command_needs_its_cluster_version(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(DECLARATIONS, Flush, DECLARATIONS[Flush]._replace(since=SUPPORTED_VERSION))
    with pytest.raises(ValueError, match=f"higher cluster version than {PREVIOUS_VERSION}"):
        encode(propose(Flush()), cluster_version=PREVIOUS_VERSION)
    with pytest.raises(BadBatch, match=f"higher cluster version than {PREVIOUS_VERSION}"):
        decoded(encode(propose(Flush())), PREVIOUS_VERSION)


@VERSIONS
@pytest.mark.parametrize(
    ("proposal", "message"),
    [
        (write(b"n" * (NAME_BYTES_MAX + 1)), "invalid name"),
        (delete(b"n" * (NAME_BYTES_MAX + 1)), "invalid name"),
        (delete(b"n", 2**63), "invalid if_version"),
        (write(b"n", exptime=MAX_EXPTIME_SECONDS + 1), "exptime"),
        (cas(b"n", 0, exptime=MAX_EXPTIME_SECONDS + 1), "exptime"),
        (write(b"n", flags=FLAGS_MAX + 1), "invalid attributes"),
        (propose(Write(b"n", b"", 0, ((FLAGS_ATTRIBUTE, "0"),))), "invalid attributes"),
        (propose(Write(b"n", b"", 0, (("b", ""), ("a", "")))), "invalid attributes"),
        (propose(Write(b"n", b"", 0, (("a", "é" * 4096),))), "invalid attributes"),
        (once(b"job", 2**63, write(b"n")), "request id|range"),
        (once(b"j" * 256, 1, delete(b"n")), "request id"),
        (by(Author(b"a" * 256), delete(b"n")), "author"),
        (Proposal(()), "0 commands"),
        (Proposal(write(b"n").commands * 2), "2 commands"),
        (together(part(1, b"")), "can't be part"),
        (write(b"n", -1), "invalid staging"),
        (attrs.evolve(write(b"n"), staged=Staged(1, (1, 2))), "2 sizes for 1 commands"),
        (attrs.evolve(write(b"n", b"own"), staged=Staged(1, ())), "from a staging"),
        (attrs.evolve(delete(b"n"), staged=Staged(1, ())), "from a staging"),
    ],
)
def test_what_no_server_could_read_is_not_encoded(version: int, proposal: Proposal, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        encode(proposal, cluster_version=version)


@pytest.mark.parametrize(
    "proposal",
    [
        propose(Write(b"n", b"", 0, (("key", "value"),))),
        once(b"job", 1, write(b"n", flags=1)),
        together(write(b"n", flags=1)),
        check(b"n", 1),
        propose(SetQuota(b"", 0, MAX_EXPTIME_SECONDS + 1)),
    ],
)
def test_what_release_0_2_would_get_wrong_is_not_encoded_for_it(proposal: Proposal) -> None:
    with pytest.raises(ValueError, match="cluster version 1"):
        encode(proposal, cluster_version=1)


def test_flags_are_sent_to_release_0_2_only_if_they_change() -> None:
    assert encode(propose(Extend(b"n", b"", 1, 2)), cluster_version=1) == legacy((32, 1, 2, b""))


def section(kind: int, count: int, body: bytes) -> bytes:
    return b"\2" + struct.pack("<BI", kind, count) + body + b"\xff"


def row(command: list[object]) -> bytes:
    encoded = cbor2.dumps([[[command], False, None, None, None]])
    return section(128, len(encoded), encoded)


def puts(keys: bytes, values: bytes) -> bytes:
    return section(32, 1, b"\2a/" + struct.pack("<3I", 0, len(keys), len(values)) + keys + values)


def test_the_limit_for_attributes_is_that_of_each_put() -> None:
    fitting, too_large = (put_of(Write(b"a/b", b"", 0, (("k", "v" * size),)), None) for size in (8191, 8192))
    assert decoded(encode(fitting, fitting)) == [fitting, fitting]
    for bad in (too_large, put_of(Write(b"a/b", b"", 0, (("", "1"),)), None)):
        with pytest.raises(ValueError, match="attributes"):
            encode(fitting, bad)


@pytest.mark.parametrize(
    "commands",
    [
        (CheckPrefix(b"a/", False), Write(b"a/b", b"")),
        (CheckPrefix(b"a", True), Write(b"a/b", b"")),
        (CheckPrefix(b"", True), Write(b"a", b"")),
        (CheckPrefix(b"a/", True), Cas(b"a/b", b"", 0)),
        (CheckPrefix(b"a/", True), Write(b"a/" + b"b" * 300, b"")),
        (CheckPrefix(b"a/", True), Write(b"a/b", b"", 0, with_flags(1))),
        (CheckPrefix(b"a/", True), Write(b"a/b", b"", 0, tuple((str(key), "") for key in range(10, 27)))),
    ],
)
def test_what_only_resembles_a_small_put_keeps_its_meaning(commands: tuple[Command, ...]) -> None:
    proposal = Proposal(commands, is_transaction=True)
    assert decoded(encode(proposal)) == [proposal]


def legacy(*rows: tuple[int, int, int, bytes]) -> bytes:
    """Encode rows of operation, argument, exptime and content for cluster version 1."""
    operations, arguments, exptimes, contents = zip(*rows, strict=True)
    count = len(rows)
    numbers = struct.pack(f"<{count}I{2 * count}q", *map(len, contents), *arguments, *exptimes)
    return (
        struct.pack("<BBI", 1, 3, count)
        + bytes(operations)
        + b"\1" * count
        + numbers
        + b"n" * count
        + b"".join(contents)
    )


@pytest.mark.parametrize(
    ("payload", "message"),
    [
        (b"", "no batches start"),
        (cbor2.dumps([1, b"name", 0, 0, b""]), "no batches start with 0x85"),
        (section(48, 1, bytes(5)), "unknown kind 48"),
        (puts(b"a", b""), "invalid keys"),
        (puts(b"\xff", b"\xff"), "invalid keys"),
        (puts(b"b\xffa\xff", b"\xff\xff"), "invalid keys"),
        (puts(b"memcached-flags\xff", b"x\xff"), "invalid keys"),
        (puts(b"".join(b"%d\xff" % key for key in range(10, 27)), b"\xff" * 17), "invalid keys"),
        (puts(b"a\xff", b"\xff\xff"), "1 keys have 2 values"),
        (puts(b"a\xff", b"\xffx"), "1 keys have 1 values"),
        (puts(b"a\xff", b"\x80\xff"), "can't decode"),
        (puts(b"a\xff", bytes(8192) + b"\xff"), "more than 8192 bytes"),
        (section(4, 1, bytes(13)), "unknown kind 4"),
        (section(0, 0, b""), "empty"),
        (section(0, 2**32 - 1, b""), "truncated"),
        (section(0, 1, b"\0" + struct.pack("<I", PIECE_BYTES + 1) + bytes(PIECE_BYTES + 1)), "plain write has more"),
        (section(1, 1, bytes(5) + struct.pack("<q", MAX_EXPTIME_SECONDS + 1)), "exptime"),
        (row([99, b"name"]), "no command has the tag 99"),
        (row([3, b"name"]), "tag 3 and 1 fields"),
        (row([3, "name", 1]), "invalid name"),
        (row([3, b"name", True]), "invalid if_version"),
        (row([20, 1, -1]), "invalid size"),
        (row([20, 1, b"content"]), "invalid size"),
        (legacy((41, 1, 0, b"")), "unknown operation 41"),
        (legacy((1, 0, MAX_EXPTIME_SECONDS + 1, b"")), "exptime"),
        (legacy((0x86, 1, 0, bytes(8))), "from a staging"),
        (legacy((0x81, 0, 0, bytes(7))), "truncated"),
        (legacy((14, 2, 0, b""), (3, 1, 0, b"")), "incomplete"),
        (legacy((14, 1, 0, b"x"), (3, 1, 0, b"")), "incomplete"),
        (legacy((14, 1, 0, b""), (7, 1, 0, b"")), "can't be part"),
        (legacy((15, 1, 0, b"")), "flags don't follow"),
        (legacy((3, 1, 0, b""), (15, 1, 0, b"")), "Delete can't change flags"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_invalid_batches_are_refused(payload: bytes, message: str) -> None:
    with pytest.raises(BadBatch, match=message):
        decoded(payload)


@VERSIONS
def test_a_batch_of_another_length_is_refused(version: int) -> None:
    payload = encode(*SAMPLE, cluster_version=version)
    for bad in (payload + b"x", payload + b"\xff", *(payload[:end] for end in range(len(payload)))):
        with pytest.raises(BadBatch):
            decoded(bad)


@VERSIONS
@given(st.binary(max_size=3), st.integers(0, 250), st.integers(0, 3))
def test_damaged_batches_are_refused_or_safe_to_apply(version: int, inserted: bytes, start: int, removed: int) -> None:
    sound = encode(*SAMPLE, cluster_version=version)
    payload = sound[:start] + inserted + sound[start + removed :]
    try:
        proposals = decoded(payload)
    except BadBatch:
        return
    assert len(new_store().apply(0, 1, BytesIO(payload))) == len(proposals)


@pytest.mark.parametrize(("cluster_version", "logged"), [(4, ""), (5, "127.0.0.1")])
def test_the_address_of_an_admin_is_logged_since_version_5(cluster_version: int, logged: str) -> None:
    payload = encode(Proposal((RemoveUser(b"anna"),), address="127.0.0.1"), cluster_version=cluster_version)
    (proposal,) = decoded(payload, cluster_version)
    assert proposal.address == logged

"""What servers say to each other first, and which connections they refuse."""

from __future__ import annotations

from random import Random
from typing import Any

import attrs
import cbor2
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from raftnode.cluster_id import PREDECESSORS_MAX, new_nonce
from raftnode.network.frames import frame
from raftnode.network.handshake import (
    HIGHEST_VERSION,
    BadHello,
    Hello,
    answer_to,
    common_version,
    decode_hello,
    encode_hello,
    ends,
    hash_members,
    is_ahead,
    receive_hello,
    refusal_reason,
    send_hello,
    supersedes,
)
from raftnode.network.links import Address
from raftnode.versions import ClusterVersion
from tests.stage3_raftnode.network.memory_network import PIPE_BYTES_MAX, MemoryNetwork

pytestmark = pytest.mark.covered

OURS = Hello(cluster="demo", server_id=1, cluster_id=77)
FIELDS = [HIGHEST_VERSION, "demo", 1, 0, 0, "", HIGHEST_VERSION]


def versions(lowest: int, highest: int, server_id: int = 2) -> Hello:
    return Hello(cluster="demo", server_id=server_id, lowest_version=lowest, highest_version=highest)


@pytest.mark.parametrize("refusal", ["", "server 2 belongs to another cluster"])
def test_encoding_and_decoding_gives_the_same_hello(refusal: str) -> None:
    hello = Hello(
        cluster="demo", server_id=1, cluster_id=77, members_index=5, refusal=refusal, lowest_version=2, addresses="{}"
    )
    assert decode_hello(encode_hello(hello)) == hello


def test_a_long_refusal_is_truncated_and_an_unprintable_one_quoted() -> None:
    long = Hello(cluster="demo", server_id=1, refusal="x" * 1000)
    assert decode_hello(encode_hello(long)).refusal == "x" * 500
    lines = Hello(cluster="demo", server_id=1, refusal="two\nlines")
    assert decode_hello(encode_hello(lines)).refusal == r"'two\nlines'"


def test_fields_that_later_versions_add_are_ignored() -> None:
    data = cbor2.dumps(
        ["raftnode", 12, "demo", 1, 77, 0, "", 9, "", 0, 1, 1, "", 0, "", 0, "", *[0] * 6, "", 0, "new", b"new", 1.5]
    )
    assert decode_hello(data) == Hello(cluster="demo", server_id=1, cluster_id=77, highest_version=12, lowest_version=9)


@pytest.mark.parametrize(
    ("theirs", "ours", "common"),
    [((9, 9), (9, 9), 9), ((9, 10), (9, 9), 9), ((9, 11), (10, 12), 11), ((9, 9), (10, 11), None)],
)
def test_servers_use_the_highest_common_version(
    theirs: tuple[int, int], ours: tuple[int, int], common: int | None
) -> None:
    assert common_version(versions(*theirs), versions(*ours)) == common
    assert common_version(versions(*ours), versions(*theirs)) == common


def test_without_a_common_version_the_older_server_has_to_be_upgraded() -> None:
    old, new = versions(9, 10, server_id=1), versions(11, 12, server_id=2)
    assert refusal_reason(new, old, {2}) == (
        "server 2 supports protocol versions 11 to 12, and server 1 versions 9 to 10: upgrade server 1"
    )
    assert refusal_reason(old, new, {1}) == (
        "server 1 supports protocol versions 9 to 10, and server 2 versions 11 to 12: upgrade server 1"
    )


@pytest.mark.parametrize(
    ("theirs", "why"),
    [
        (Hello(cluster="demo", server_id=2), None),
        (Hello(cluster="demo", server_id=2, cluster_id=77), None),
        (Hello(cluster="other", server_id=2), "server 2 belongs to cluster 'other', and server 1 to 'demo'"),
        (Hello(cluster="demo", server_id=4), "server 1 expected server 2 or 3, not 4"),
        (OURS, "server 1 expected server 2 or 3, not 1"),
        (
            Hello(cluster="demo", server_id=2, members_hash=hash_members([1, 2, 3, 4])),
            "server 2 and server 1 have different lists of servers",
        ),
        (Hello(cluster="demo", server_id=2, members_index=5, members_hash=hash_members([1, 2, 3, 4])), None),
        (Hello(cluster="demo", server_id=2, cluster_id=78), "server 2 has data of another cluster of this name"),
        (
            Hello(cluster="demo", server_id=2, supported_version=3, cluster_version=2, needed_release="0.3.0"),
            "the cluster uses version 2, and server 1 supports only version 1: upgrade it to release 0.3.0",
        ),
    ],
)
def test_only_servers_of_the_same_cluster_are_accepted(theirs: Hello, why: str | None) -> None:
    reason = refusal_reason(theirs, OURS, {2, 3})
    assert reason is None if why is None else reason is not None and reason.startswith(why)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [({}, True), ({"members_index": 5}, False), ({"cluster_id": 78}, False), ({"cluster": "other"}, False)],
)
def test_only_servers_of_one_cluster_know_of_later_changes_than_others(changes: dict[str, Any], expected: bool) -> None:
    one, other = attrs.evolve(OURS, members_index=6), attrs.evolve(OURS, server_id=2, members_index=5)
    assert is_ahead(attrs.evolve(one, **changes), other) is expected
    assert is_ahead(attrs.evolve(one, **changes), attrs.evolve(other, cluster_id=0)) is (
        expected or "cluster_id" in changes
    ), "a server without data could belong to any"
    assert not is_ahead(attrs.evolve(one, cluster_id=0), attrs.evolve(other, cluster_id=0)), "both are new"


def changed(position: int, value: object) -> list[object]:
    return ["raftnode", *FIELDS[:position], value, *FIELDS[position + 1 :]]


@pytest.mark.parametrize(
    "fields",
    [
        7,
        "raftnode",
        [],
        ["raftnode"],
        ["railnode", *FIELDS],
        ["raftnode", *FIELDS[:4]],
        changed(0, "1"),
        changed(0, True),
        changed(0, HIGHEST_VERSION - 1),
        changed(1, b"demo"),
        changed(1, ["demo"]),
        changed(1, "d" * 251),
        changed(1, "x" * 5000),
        changed(2, "1"),
        changed(2, -1),
        changed(2, 2**80),
        changed(3, -1),
        changed(3, False),
        changed(4, ""),
        changed(5, 1),
        changed(5, b"no"),
        changed(5, "x" * 501),
        changed(6, 0),
        changed(6, HIGHEST_VERSION + 1),
    ],
)
def test_anything_else_is_not_a_hello(fields: Any) -> None:
    with pytest.raises(BadHello):
        decode_hello(cbor2.dumps(fields))


@pytest.mark.parametrize(
    "data", [b"", b"\x9f\xff", b"\xd8\x1c\x80", b"\xc1\x01", b"\xd9\x03\xe8\x01", b"\x5b" + b"\xff" * 8]
)
def test_unexpected_cbor_is_refused(data: bytes) -> None:
    with pytest.raises(BadHello):
        decode_hello(data)


@given(st.binary(max_size=60))
def test_random_bytes_are_a_hello_or_refused(data: bytes) -> None:
    for spoiled in (data, b"\x88\x68raftnode\x09" + data):
        try:
            decode_hello(spoiled)
        except BadHello:
            pass


async def test_a_connection_without_room_for_a_hello_is_given_up() -> None:
    network = MemoryNetwork(Random(0))
    address = Address("1", 9000)
    await network.host("1").listen(address)
    link = await network.host("2").dial(address)
    link.send(b"x" * (PIPE_BYTES_MAX - 10))
    with pytest.raises(OSError, match="no room"):
        send_hello(link, OURS)


async def test_a_hello_may_arrive_in_parts(nursery: trio.Nursery, autojump_clock: trio.abc.Clock) -> None:
    network = MemoryNetwork(Random(0))
    address = Address("1", 9000)
    listener = await network.host("1").listen(address)
    await network.host("2").dial(address)
    link = await listener.accept()
    data = frame(encode_hello(OURS))

    async def send_in_parts() -> None:
        link.incoming.put_chunk(data[:10])
        await trio.sleep(1)
        link.incoming.put_chunk(data[10:])

    nursery.start_soon(send_in_parts)
    assert await receive_hello(link) == OURS


def test_only_a_refusal_as_a_member_shows_later_members() -> None:
    """A server that is refused by one with later members concludes that it was removed."""
    ours = attrs.evolve(OURS, members_index=6, supported_version=2, cluster_version=2)
    old = attrs.evolve(OURS, server_id=2, members_index=5)
    assert not is_ahead(answer_to(old, ours, refusal_reason(old, ours, {2})), old)
    removed = attrs.evolve(old, supported_version=2)
    assert is_ahead(answer_to(removed, ours, refusal_reason(removed, ours, {3})), removed)


EARLY, LATE, UNDATED = new_nonce(Random(2), 1_000), new_nonce(Random(1), 2_000), 2**62 - 1


@pytest.mark.parametrize(
    ("theirs", "our_id", "expected"),
    [
        ({"cluster_id": EARLY, "recipient": 1}, LATE, True),
        ({"cluster_id": UNDATED}, LATE, True),
        ({"cluster_id": LATE}, EARLY, False),
        ({"cluster_id": EARLY}, UNDATED, False),
        ({"cluster_id": 0}, LATE, False),
        ({"cluster_id": EARLY}, 0, False),
        ({"cluster_id": EARLY, "recipient": 3}, LATE, False),
        ({"cluster_id": EARLY, "cluster": "other"}, LATE, False),
    ],
)
def test_a_server_gives_way_only_to_an_older_cluster_that_means_it(
    theirs: dict[str, Any], our_id: int, *, expected: bool
) -> None:
    assert supersedes(attrs.evolve(OURS, server_id=2, **theirs), attrs.evolve(OURS, cluster_id=our_id)) is expected


def test_a_release_that_is_too_old_is_told_which_one_to_go_through() -> None:
    ours = attrs.evolve(OURS, supported_version=4, oldest_version=ClusterVersion(3, "0.4.0"))
    theirs = attrs.evolve(OURS, server_id=2, supported_version=2)
    assert "too old for server 1: go through release 0.4.0" in refusal_reason(theirs, ours, {2})
    assert not refusal_reason(attrs.evolve(theirs, supported_version=3), ours, {2})


def test_a_hello_of_the_previous_release_ends_nothing() -> None:
    successor = Hello(cluster="demo", server_id=2, cluster_id=79, ended_clusters="77")
    assert ends(decode_hello(encode_hello(successor)), OURS)
    assert not ends(decode_hello(cbor2.dumps(cbor2.loads(encode_hello(successor))[:14])), OURS)


def test_the_most_predecessors_fit_into_a_hello() -> None:
    ended = " ".join([str(2**63 - 1)] * (PREDECESSORS_MAX + 1))
    hello = Hello(cluster="c" * 250, server_id=2, refusal="r" * 500, addresses="a" * 1500, ended_clusters=ended)
    assert len(encode_hello(hello)) < 4096


def test_a_peer_of_an_ended_server_does_not_conclude_that_it_was_removed() -> None:
    """A peer of the previous release sees only a refusal."""
    ended, peer = attrs.evolve(OURS, members_index=9, ended_clusters="77"), attrs.evolve(OURS, server_id=2)
    answer = answer_to(peer, ended, refusal_reason(peer, ended, {2}))
    assert "`recover` has replaced" in answer.refusal
    assert not is_ahead(answer, peer)

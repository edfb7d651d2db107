"""The handshake that begins every connection between servers.

The server that dialled sends a :class:`Hello`; the other one answers with its own, which contains a reason if it
refuses the connection. Each side checks the other's hello with :func:`refusal_reason` before anything else is read. So
a server that belongs to another cluster can't disturb this one, for example with a higher term.

**Versions.** Each server states the lowest and highest protocol version that it supports, and both use the highest one
that they have in common. This allows rolling upgrades: a release that introduces version N+1 still supports N, and
sends the new form only to servers that understand it. Log entries reach every server, so their new form has to wait
for the cluster version (:mod:`raftnode.versions`). Servers that don't support that are refused.

**Format.** A hello is one frame with a flat CBOR array. Later versions may append fields, which have to be numbers,
strings or byte strings; they can't change or remove any. Receivers ignore fields they don't know, and use defaults for
those that an older server doesn't send.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from enum import IntEnum
from typing import Any, Never
from zlib import crc32

import attrs
import cbor2

from raftnode.cluster_id import is_older
from raftnode.network.frames import BadFrame, FrameDecoder, frame
from raftnode.network.links import Link
from raftnode.versions import FIRST_VERSION, ClusterVersion

LOWEST_VERSION = 14
HIGHEST_VERSION = 14
"""The protocol versions that this release supports. A version covers frames, the codec and Raft's messages."""
NOBODY = (1 << 63) - 1
"""The recipient of a probe. Since no server has this id, each one answers and then closes the connection."""
CLUSTER_NAME_BYTES_MAX = 250
"""Longest name of a cluster, in UTF-8."""

_HELLO_BYTES_MAX = 4096
_REFUSAL_LENGTH_MAX = 500
_MAGIC = "raftnode"
_FIELD_TYPES = (int, str, int, int, int, str, int, str, int, int, int, str, int, str, int, str, *[int] * 6, str, int)
_REQUIRED_FIELDS = 5
"""Version 8 sent these, and a refusal in answers only."""
_TLS_RECORDS = (b"\x16\x03", b"\x15\x03")
"""How a TLS handshake and a TLS alert begin."""


class Lane(IntEnum):
    """The purpose of an extra connection (:mod:`raftnode.network.lanes`)."""

    URGENT = 1
    BACKGROUND = 2


class BadHello(ValueError):
    """The peer sent something other than a hello."""


@attrs.frozen(slots=True, kw_only=True)
class Hello:
    """What a server says about itself. The order of fields is that of the wire format."""

    highest_version: int = HIGHEST_VERSION
    cluster: str
    """The cluster's name."""
    server_id: int
    cluster_id: int = 0
    """Distinguishes clusters of the same name; 0 while it isn't known (:mod:`raftnode.sessions.replica`)."""
    members_index: int = 0
    """The log index of the latest change of the members that this server knows; 0 if there was none."""
    refusal: str = ""
    """In an answer: why the connection is refused. Empty if it is accepted."""
    lowest_version: int = LOWEST_VERSION
    addresses: str = ""
    """How to reach this server; see :func:`raftnode.network.links.peer_address`."""
    members_hash: int = 0
    """See :func:`hash_members`. Only counts while ``members_index`` is 0."""
    supported_version: int = 1
    """The highest cluster version that this server supports."""
    cluster_version: int = 1
    """The one in use, as far as it knows."""
    needed_release: str = ""
    """The first release that supports ``cluster_version``."""
    recipient: int = 0
    """The id of the server that was dialled; 0 in answers."""
    ended_clusters: str = ""
    """The ids of the clusters that have been replaced, in decimal and separated by spaces; see :func:`ends`."""
    is_guess: int = 0
    """1 if the sender isn't sure of the address that it has dialled, which another cluster may have by now."""
    directions: str = ""
    """In the answer to a hello for another server: that one's ``addresses``, if it is connected."""
    nonce: int = 0
    """A random number for each start of a server."""
    is_copy: int = 0
    """1 if the sender knows that it is a copy of a member (:mod:`raftnode.network.copies`)."""
    found_original: int = 0
    """In an answer: 1 if the server that has dialled is a copy."""
    recovered_cluster: int = 0
    recovered_server: int = 0
    recovery_age_ms: int = 0
    """Which server of which ended cluster was recovered, and how long ago; all 0 if the sender doesn't know."""
    declaration: str = ""
    """What the sender's application wants its peers to know before they send it any data."""
    lane: int = 0
    """The `Lane` that the sender opens or accepts; 0 on a main connection."""
    oldest_version: ClusterVersion = FIRST_VERSION
    """The cluster version that this server requires its peers to support. It isn't sent."""

    @property
    def process(self) -> tuple[int, int, str]:
        """What distinguishes the sender from other processes, even those with the same server id."""
        return self.server_id, self.nonce, self.addresses


def hash_members(server_ids: Iterable[int]) -> int:
    """Return a hash of the ids of a cluster's first members.

    Servers compare it until the members change, because two servers that begin with different lists could each find a
    majority that the other doesn't know of, and lose changes.
    """
    return crc32(" ".join(map(str, sorted(server_ids))).encode())


def is_ahead(one: Hello, other: Hello) -> bool:
    """Return whether a server knows of a later change of the members of the same cluster than another.

    A server that was down while members were added has to listen to them. So has one that has lost its disk, and knows
    only the first members. And if one that is ahead refuses a server of its cluster, that server isn't a member any
    more.
    """
    is_same_cluster = one.cluster == other.cluster and one.cluster_id != 0 and other.cluster_id in (0, one.cluster_id)
    return is_same_cluster and one.members_index > other.members_index


def supersedes(theirs: Hello, ours: Hello) -> bool:
    """Return whether the server that has dialled belongs to an older cluster that counts this server as a member.

    Then this server has lost its disk, and has founded another cluster instead of joining its own.
    """
    is_for_us = theirs.cluster == ours.cluster and theirs.recipient in (0, ours.server_id)
    return is_for_us and is_older(theirs.cluster_id, ours.cluster_id)


def ends(one: Hello, other: Hello) -> bool:
    """Return whether a server knows that the cluster of another one has been replaced.

    A server names the predecessors of its cluster. Once it has met its cluster's successor, it also names its own
    cluster, so that the news reaches members that can't reach the successor.
    """
    is_named = other.cluster_id != 0 and str(other.cluster_id) in one.ended_clusters.split()
    return is_named and one.cluster == other.cluster


def common_version(one: Hello, other: Hello) -> int | None:
    """Return the highest protocol version that both servers support, or None."""
    version = min(one.highest_version, other.highest_version)
    return version if version >= max(one.lowest_version, other.lowest_version) else None


def refusal_reason(theirs: Hello, ours: Hello, expected: Collection[int]) -> str | None:
    """Return why to refuse a connection to the server that sent ``theirs``; None if it is one of those expected."""
    they = f"server {theirs.server_id}"
    we = f"server {ours.server_id}"
    if common_version(theirs, ours) is None:
        older = they if theirs.highest_version < ours.lowest_version else we
        return f"{they} supports protocol {_versions(theirs)}, and {we} {_versions(ours)}: upgrade {older}"
    if theirs.cluster != ours.cluster:
        return (
            f"{they} belongs to cluster {theirs.cluster!r}, and {we} to {ours.cluster!r}: "
            "check the cluster names and addresses in their configurations"
        )
    for each in (theirs, ours):
        if ends(theirs, each) or ends(ours, each):
            return (
                f"server {each.server_id} has data of another cluster of this name, which `recover` has replaced: "
                "stop that server, and move its directory away"
            )
    if theirs.cluster_id != ours.cluster_id and theirs.cluster_id and ours.cluster_id:
        return (
            f"{they} has data of another cluster of this name than {we}: "
            "stop all servers, move away the data directories of the cluster that you don't need, and start all"
        )
    for old, new in ((theirs, ours), (ours, theirs)):
        if old.supported_version < new.cluster_version:
            return (
                f"the cluster uses version {new.cluster_version}, and server {old.server_id} supports only version "
                f"{old.supported_version}: upgrade it to release {new.needed_release} or later"
            )
    if theirs.supported_version < ours.oldest_version.number:
        return (
            f"{they} runs a release that is too old for {we}: go through release {ours.oldest_version.release} on all "
            "servers first, or stop all servers and then upgrade them"
        )
    if theirs.members_index == ours.members_index == 0 and theirs.members_hash != ours.members_hash:
        return f"{they} and {we} have different lists of servers: configure the same server ids everywhere"
    if theirs.server_id not in expected:
        wanted = " or ".join(map(str, sorted(expected))) or "none"
        return (
            f"{we} expected server {wanted}, not {theirs.server_id}: "
            "add it to the members, or check the ids and addresses of all servers"
        )
    return None


def answer_to(theirs: Hello, ours: Hello, refusal: str | None) -> Hello:
    """Return the answer to a hello."""
    if refusal is not None and refusal_reason(theirs, ours, {theirs.server_id}) is not None:
        # The refusal isn't about the members. A newer list of them would make the peer conclude that it was removed.
        return turn_away(theirs, ours, refusal)
    return attrs.evolve(ours, refusal=refusal or "")


def turn_away(theirs: Hello, ours: Hello, refusal: str) -> Hello:
    """Return a refusal from which the other server can't conclude that it has been removed."""
    members_index = min(ours.members_index, theirs.members_index)
    return attrs.evolve(ours, refusal=refusal, members_index=members_index, members_hash=theirs.members_hash)


def _versions(hello: Hello) -> str:
    if hello.lowest_version == hello.highest_version:
        return f"version {hello.highest_version}"
    return f"versions {hello.lowest_version} to {hello.highest_version}"


def encode_hello(hello: Hello) -> bytes:
    """Encode a hello; a long refusal is truncated."""
    hello = attrs.evolve(hello, refusal=hello.refusal[:_REFUSAL_LENGTH_MAX])
    return cbor2.dumps([_MAGIC, *attrs.astuple(hello)[: len(_FIELD_TYPES)]])


def decode_hello(data: bytes) -> Hello:
    """Decode a hello of any version.

    Raises:
        BadHello: the data is something else.
    """
    magic, *fields = _decode_array(data)
    fields = fields[: len(_FIELD_TYPES)]
    if magic != _MAGIC or len(fields) < _REQUIRED_FIELDS:
        raise BadHello("not a hello")
    if any(type(field) is not kind for field, kind in zip(fields, _FIELD_TYPES, strict=False)):
        raise BadHello("a hello with a field of the wrong type")
    sent = dict(zip(attrs.fields_dict(Hello), fields, strict=False))
    sent.setdefault("lowest_version", sent["highest_version"])
    hello = Hello(**sent)
    if (
        not 0 < hello.lowest_version <= hello.highest_version
        or min(hello.server_id, hello.cluster_id, hello.members_index, hello.members_hash, hello.recipient) < 0
        or min(hello.supported_version, hello.cluster_version) < 0
        or not hello.needed_release.isprintable()
        or len(hello.cluster.encode()) > CLUSTER_NAME_BYTES_MAX
        or len(hello.refusal) > _REFUSAL_LENGTH_MAX
    ):
        raise BadHello("a hello with a value out of range")
    return hello if hello.refusal.isprintable() else attrs.evolve(hello, refusal=repr(hello.refusal))


def send_hello(link: Link, hello: Hello) -> None:
    """Send a hello on a new link, which always has room for it.

    Raises:
        OSError: the connection is broken.
    """
    data = frame(encode_hello(hello))
    if link.send(data) != len(data):
        raise ConnectionAbortedError("a new connection has no room for a hello")


async def receive_hello(link: Link) -> Hello:
    """Receive the peer's hello, and nothing else: a peer has to wait for the answer before it sends more.

    Raises:
        BadHello, BadFrame: the peer sent something else.
        OSError: the connection was closed, or is broken.
    """
    decoder = FrameDecoder(_HELLO_BYTES_MAX)
    beginning = b""
    while True:
        room = decoder.room()
        size_bytes = link.receive_into(room)
        if size_bytes is None:
            await link.wait_readable()
            continue
        if not size_bytes:
            raise ConnectionAbortedError("closed before the handshake")
        beginning += room[:size_bytes]
        try:
            messages = decoder.received(size_bytes)
        except BadFrame as why:
            raise BadHello(f"it speaks {_protocol(beginning)}") from why
        if messages:
            if len(messages) > 1 or not decoder.is_between_messages:
                raise BadFrame("data before the handshake was complete")
            return decode_hello(bytes(messages[0]))


def _protocol(beginning: bytes) -> str:
    """Name the protocol of a program that has been connected to the wrong port, and quote its first line."""
    if beginning.startswith(_TLS_RECORDS):
        return "TLS"
    line = beginning.partition(b"\n")[0].rstrip()
    protocol = "HTTP" if b"HTTP/" in line else "something else"
    quoted = repr(line[:60]).removeprefix("b")
    return f"{protocol} ({quoted})"


def _decode_array(data: bytes) -> tuple[Any, ...]:
    try:
        fields = cbor2.loads(
            data,
            max_depth=1,
            allow_indefinite=False,
            strict_hashable_types=True,
            semantic_decoders=_NO_TAGS,
            tag_hook=_refuse_tag,
            immutable=True,
        )
    except (cbor2.CBORDecodeError, ValueError) as why:
        raise BadHello(f"not a hello: {why}") from why
    if type(fields) is not tuple or not fields:
        raise BadHello("not a hello")
    return fields


def _refuse_tag(*_arguments: object) -> Never:
    raise BadHello("a hello can't contain CBOR tags")


class _RefuseAllTags(dict[int, Callable[..., Never]]):
    """Overrides cbor2's built-in decoder of every tag."""

    __slots__ = ()

    def __missing__(self, tag: int) -> Callable[..., Never]:
        return _refuse_tag


_NO_TAGS = _RefuseAllTags()

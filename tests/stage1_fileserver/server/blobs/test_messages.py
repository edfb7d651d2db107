"""Messages about blobs, as they travel between servers."""

from __future__ import annotations

import pytest

from fileserver.model.content.blobs import BLOB_BYTES_MAX, BLOCK_BYTES, BlobId
from fileserver.server.blobs.messages import (
    AHEAD,
    BUNDLE,
    BlobAhead,
    BlobBundle,
    BlobList,
    BlobMessage,
    Kind,
    StagingKey,
    Step,
    decode,
)
from raftnode.attachments import ApplicationMessage
from raftnode.network import codec

ID = BlobId(2**63, BLOCK_BYTES + 1, 2**32 - 1)
SMALL = ID._replace(size=1)


@pytest.mark.parametrize("kind", Kind)
def test_a_message_arrives_as_it_was_sent(kind: Kind) -> None:
    message = BlobMessage(kind, ID, 1, (b"x",) if kind in (Kind.BLOCKS, Kind.PUSH) else ())
    assert decode(codec.decode(codec.encode(message.encode(), 0, 0)).message) == message


@pytest.mark.parametrize("step", Step)
def test_a_list_arrives_as_it_was_sent(step: Step) -> None:
    message = BlobList(step, (ID, ID._replace(number=1)))
    assert decode(codec.decode(codec.encode(message.encode(), 0, 0)).message) == message


def test_a_blob_without_an_id_arrives_as_it_was_sent() -> None:
    message = BlobAhead(StagingKey(2**63, 1), (b"x", b"y"))
    assert decode(codec.decode(codec.encode(message.encode(), 0, 0)).message) == message


@pytest.mark.parametrize("contents", [(), (b"x", b""), (b"", b"")])
def test_a_bundle_arrives_as_it_was_sent(contents: tuple[bytes, ...]) -> None:
    message = BlobBundle((SMALL, SMALL._replace(number=1)), contents)
    assert decode(codec.decode(codec.encode(message.encode(), 0, 0)).message) == message


@pytest.mark.parametrize(
    ("message", "why"),
    [
        (ApplicationMessage(Step.OFFER, ()), "empty or invalid"),
        (ApplicationMessage(Step.OFFER, (b"short",)), "empty or invalid"),
        (BlobList(Step.OFFER, (ID._replace(size=BLOB_BYTES_MAX + 1),)).encode(), "empty or invalid"),
        (ApplicationMessage(BUNDLE, ()), "empty or invalid"),
        (BlobBundle((ID,)).encode(), "too large"),
        (BlobBundle(129 * (SMALL,)).encode(), "129 blobs"),
        (BlobBundle(9 * (ID._replace(size=BLOCK_BYTES),)).encode(), "too large"),
        (BlobBundle((SMALL,), (b"x", b"y")).encode(), "2 contents"),
        (ApplicationMessage(AHEAD, ()), "head"),
        (ApplicationMessage(AHEAD, (b"short", b"x")), "head"),
        (BlobAhead(StagingKey(1, 1), ()).encode(), "no blocks"),
        (BlobMessage(Kind.PUSH, ID, 0).encode(), "0 blocks"),
        (ApplicationMessage(1, ()), "head"),
        (ApplicationMessage(1, (b"short",)), "head"),
        (BlobMessage(99, ID, 0).encode(), "99"),
        (BlobMessage(15, ID, 0).encode(), "15"),
        (BlobMessage(Kind.REQUEST, ID, 2).encode(), "no block 2"),
        (BlobMessage(Kind.REQUEST, ID._replace(size=BLOB_BYTES_MAX + 1), 0).encode(), "no block 0"),
        (BlobMessage(Kind.BLOCKS, ID, 0).encode(), "0 blocks"),
        (BlobMessage(Kind.GONE, ID, 0, (b"x",)).encode(), "1 blocks"),
    ],
)
def test_a_bad_message_is_refused(message: ApplicationMessage, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        decode(message)

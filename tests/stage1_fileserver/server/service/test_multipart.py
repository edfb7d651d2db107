"""Multipart uploads in the line protocol."""

from __future__ import annotations

import pytest

from fileserver.model.content.contents import PIECE_BYTES, size_of
from fileserver.model.errors import NO_UPLOAD
from fileserver.model.multipart import MultipartUpload, UploadedPart
from fileserver.model.queries import ListParts, ListUploads
from fileserver.protocol.encoder import encode_request
from fileserver.protocol.reply_parser import Item, ReplyParser
from fileserver.protocol.requests import ASK_FOR_CODES
from tests.support.fake_backend import Client
from tests.support.protocol.requests import attributes

pytestmark = pytest.mark.covered


def answer(client: Client, query: ListParts | ListUploads) -> Item | None:
    parser = ReplyParser()
    parser.feed(client.asks(ASK_FOR_CODES + b"".join(encode_request(query))))
    return parser.next_item()


def test_a_file_arrives_in_parts() -> None:
    client, large = Client(), b"x" * (PIECE_BYTES + 1)
    assert client.asks(attributes(b'{"a": "b"}') + b"upload-begin f id\r\n") == b"OK\r\n"
    assert answer(client, ListParts(b"f", b"id", 9)).upload.parts == {}
    client.sends(attributes(b'{"c": "d"}') + b"upload-part f id 5 %d\r\n%b\r\n" % (len(large), large))
    assert client.takes_all() == b"OK 1\r\n"
    assert client.asks(b"write g 3\r\nabc\r\nupload-copy g * 1 9 f id 2\r\n") == b"OK 1\r\nOK 2\r\n"
    upload = answer(client, ListParts(b"f", b"id", 1)).upload
    assert (upload.revision, upload.size, upload.attributes, [*upload.parts]) == (2, len(large) + 2, (("a", "b"),), [2])
    (last,) = answer(client, ListParts(b"f", b"id", 9, 2)).upload.parts.values()
    assert (last.revision, last.size, last.attributes) == (1, len(large), (("c", "d"),))
    assert client.asks(b"list f\r\n") == b"LIST 0\r\n\r\n"
    replies = client.asks(b"begin\r\ncheck f 0\r\nupload-complete f id 2 3\r\n2 5\r\ncommit\r\nrange f 0 3\r\n")
    assert replies.splitlines()[-3:] == [b"OK 2", b"CONTENTS 2 3 0 %d" % upload.size, b"bcx"]
    assert answer(client, ListParts(b"f", b"id", 9)) == NO_UPLOAD


@pytest.mark.parametrize(
    ("query", "listed"),
    [
        (ListUploads(9), b"a%20b:1 a!:1 a!:2 a%:1 b:1"),
        (ListUploads(2, b"a", b"a!"), b"a!:1 a!:2"),
        (ListUploads(9, b"a", b"a!", b"1"), b"a!:2 a%:1"),
        (ListUploads(9, b"a%"), b"a%20b:1 a%:1"),
        (ListUploads(9, b"c"), b""),
    ],
)
def test_uploads_are_listed_by_path_and_id(query: ListUploads, listed: bytes) -> None:
    client = Client()
    for upload in (b"b 1", b"a! 2", b"a! 1", b"a% 1", b"a%20b 1"):
        assert client.asks(b"upload-begin %b\r\n" % upload) == b"OK\r\n"
    assert [b"%b:%b" % (each.name, each.id) for each in answer(client, query).uploads] == listed.split()


def test_an_id_has_only_plain_characters() -> None:
    assert Client().asks(b"upload-begin f a/b\r\n").startswith(b"ERR_CMD_ERR the id of an upload has up to 64 letters")


def test_an_upload_keeps_count_of_its_pieces() -> None:
    upload, counts = MultipartUpload(b"f", b"id", 0, 0, 0, 0), []
    for number, content in ((1, (bytes(PIECE_BYTES),) * 3), (2, b"x"), (1, b"y")):
        upload = upload.with_part(number, UploadedPart(upload.revision + 1, size_of(content), 0, (), content))
        counts.append(upload.pieces)
    assert counts == [3, 4, 2]

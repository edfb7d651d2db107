"""Backups have the identities of files and the dates of their renames."""

from __future__ import annotations

from io import BytesIO

import pytest

from fileserver.backup.restoring import restore
from fileserver.backup.saving import save
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.queries import FindFile
from tests.support import fake_backend
from tests.support.backups.progress import Count
from tests.support.backups.round_trips import everything
from tests.support.standalone import standalone_server

pytestmark = [pytest.mark.full, pytest.mark.covered]


@pytest.mark.parametrize("size", [1, 300_000])
def test_files_keep_their_identities_and_the_dates_of_their_renames(size):
    file = BytesIO()
    with standalone_server() as address, Client([address]) as client:
        identity = client.write("a", b"x" * size, attributes={"mode": "0600"})
        client.rename("a", "b")
        expected = everything(client)
        save(client, file, Count())
    file.seek(0)
    with standalone_server() as address, Client([address]) as client:
        restore(client, file, Count())
        assert everything(client) == expected
        assert run(client.session.call(FindFile(identity))).name == b"b"


@pytest.mark.parametrize(
    ("details", "request_line"),
    [
        (b"5 1,0", b"import-file b 3 0"),  # Another file has this identity.
        (b"5 4,0", b"import-file b 3 0"),
        (b"5 3,0,0,0,0,0", b"import-file b 3 0"),
        (b"5 3,%d" % 10**18, b"import-file b 3 0"),
        (b"0 3,0", b"write b 0"),
    ],
)
def test_an_impossible_identity_is_refused(details, request_line):
    client = fake_backend.Client()
    client.asks(b"import backup 5\r\nattributes 2 5 1,7\r\n{}\r\nimport-file a 2 0\r\n\r\n")
    assert client.asks(b"attributes 2 %b\r\n{}\r\n%b\r\n\r\n" % (details, request_line)).startswith(b"ERR_CMD_ERR")

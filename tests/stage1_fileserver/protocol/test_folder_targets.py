"""A file can't replace a folder's marker, where listings would hide it."""

import socket

import pytest

from fileserver.client import Client
from fileserver.model.commands import Proposal
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.requests import BadRequest
from tests.support.without_raft import server_without_raft


@pytest.mark.covered
@pytest.mark.parametrize("form", [b"rename %b %b\n", b"once me 1 copy %b %b\n", b"copy-version %b 1 %b\n"])
def test_only_a_marker_replaces_a_marker(form):
    parser = RequestParser()
    parser.guards_folders = True
    parser.feed(form % (b"in/a", b"done/") + form % (b"in/", b"done/") + form % (b"in/a", b"done/a"))
    refusal, *accepted = parser.next_requests(3)
    assert refusal == BadRequest("the target is a folder: give the file's full new name, such as done/a", close=False)
    assert [type(each) for each in accepted] == [Proposal, Proposal]


@pytest.mark.full
def test_a_server_refuses_it_also_in_a_transaction():
    with server_without_raft() as server, Client(server.servers) as client:
        client.write("a", "order")
        with socket.create_connection(("127.0.0.1", server.address().port)) as line, line.makefile() as replies:
            line.sendall(b"rename a done/\nbegin\ncopy a done/\ndelete a\ncommit\nquit\n")
            words = [reply.split()[0] for reply in replies]
        assert words == ["ERR_CMD_ERR", "OK", "ERR_CMD_ERR", "QUEUED", "ERR_CMD_ERR", "OK"]
        assert [file.path for file in client.list()] == ["a"]

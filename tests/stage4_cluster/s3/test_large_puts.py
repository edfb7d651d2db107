"""A server keeps no large put in memory, so a server that was away gets it from the disk."""

from __future__ import annotations

from contextlib import closing
from http.client import HTTPConnection

from fileserver.client import Client
from fileserver.model.content.blobs import BLOB_BYTES_MAX
from fileserver.testing import cluster
from tests.support.clusters import noise


def test_a_late_server_gets_the_bytes_of_its_put_and_not_those_of_a_later_one() -> None:
    contents = {f"b/{number}": noise(number, BLOB_BYTES_MAX + 7) for number in range(2)}
    with cluster(3) as servers:
        leader = servers.leader()
        late, address = leader % 3 + 1, servers.address(leader, "s3")
        with Client([str(servers.address(leader))]) as client:
            client.write("b/k", b"")
        servers.kill(late)
        with closing(HTTPConnection(address.host, address.port, timeout=60)) as connection:
            for name, content in contents.items():
                connection.request("PUT", f"/{name}", content)
                assert connection.getresponse().read() == b""
        servers.restart(late)
        with Client([str(servers.address(late))]) as client:
            assert all(client.read(name).content == content for name, content in contents.items())

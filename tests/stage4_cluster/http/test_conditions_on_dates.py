"""A rename brings a file's old date to another path. Conditions on dates still notice the change, in HTTP and S3."""

from __future__ import annotations

import json
import socket
from datetime import UTC, datetime

from fileserver import testing
from fileserver.client import Client
from tests.support.gateway import Web

EARLIER, LATER, FUTURE = (f"Wed, 01 Jan {year} 00:00:00 GMT" for year in (2020, 2025, 2200))


def imported(name: bytes, version: int, year: int) -> bytes:
    date_us = int(datetime(year, 1, 1, tzinfo=UTC).timestamp()) * 10**6
    return b"attributes 2 %d\r\n{}\r\nimport-file %b %d 1\r\n%d\r\n" % (date_us, name, version, version)


def ask(port: int, requests: bytes) -> list[bytes]:
    with socket.create_connection(("127.0.0.1", port), timeout=30) as connection:
        connection.sendall(requests + b"quit\r\n")
        with connection.makefile("rb") as replies:
            return replies.read().splitlines()


def test_a_rollback_by_rename_is_a_change() -> None:
    with testing.cluster() as cluster, Client(cluster.servers) as client:
        line, http, s3 = (int(str(cluster.address(1, key)).rpartition(":")[2]) for key in ("client", "http", "s3"))
        files = imported(b"app/previous", 1, 2020) + imported(b"app/current", 2, 2025)
        assert all(each.startswith(b"OK") for each in ask(line, b"import b 2\r\n%bimport-end b 0\r\n\r\n" % files))
        before = json.loads(ask(line, b"info app/previous\r\n")[1])
        client.rename("app/previous", "app/current")
        after = json.loads(ask(line, b"info app/current\r\n")[1])
        assert after == before | {key: after[key] for key in ("name", "path", "version")} | {"identity": 1}

        for web, path in (Web(http, line), "/files/app/current"), (Web(s3, line), "/app/current"):
            assert web("GET", path).headers["last-modified"] == EARLIER
            assert [web("GET", path, If_Modified_Since=each).status for each in (EARLIER, LATER)] == [304, 200]
            is_s3 = path == "/app/current"  # Like Amazon, S3 ignores a date in the future.
            assert web("GET", path, If_Modified_Since=FUTURE).status == (200 if is_s3 else 304)
            assert web("GET", path, If_Unmodified_Since=LATER).status == 412
            assert web("PUT", path, b"edited", If_Unmodified_Since=LATER).status == 412
            assert web("DELETE", path, If_Unmodified_Since=LATER).status == 412
        copying = {"x_amz_copy_source": "/app/current", "x_amz_copy_source_if_unmodified_since": LATER}
        assert Web(s3, line)("PUT", "/app/copy", **copying).status == 412
        assert Web(http, line)("PUT", "/files/app/current", b"edited", If_Unmodified_Since=EARLIER).status == 200

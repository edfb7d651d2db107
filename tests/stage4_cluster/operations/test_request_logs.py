"""The access log of a server and its gateway."""

from __future__ import annotations

import json
import socket
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import parse_qs, urlsplit

import pytest

from fileserver.client import Client
from tests.support.clusters import MakeCluster, eventually
from tests.support.s3_clients import s3_client

SECRET = "sesame"


def converse(port: int, requests: str) -> None:
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(requests.encode())
        connection.shutdown(socket.SHUT_WR)
        while connection.recv(1 << 16):
            pass


def status_of(port: int, target: str, credentials: str = "") -> int:
    with closing(HTTPConnection("127.0.0.1", port)) as http:
        http.request("GET", target, headers={"Authorization": f"Basic {credentials}"} if credentials else {})
        return http.getresponse().status


@pytest.mark.slow
async def test_every_protocol_is_logged_without_secrets(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, access_log=True, slow_request=0.001, audit_log=True)
    config, port = json.loads(cluster.config_file.read_text()), cluster.port(1)
    config["servers"][0]["s3"] = f"127.0.0.1:{port + 300}"
    cluster.config_file.write_text(json.dumps(config))
    await cluster.start()
    with Client(f"127.0.0.1:{port}", timeout_seconds=60) as client:
        token = client.users.add("root", admin=[""])
    with Client(f"127.0.0.1:{port}", timeout_seconds=60, auth=("root", token)) as client:
        key = client.users.new_key("root")
        client.users.remove("anyone")
        client.write("shop/a", SECRET.encode())
        client.read("shop/a")
    converse(port, f"join {SECRET} 6\r\n{SECRET}\r\nauth root {token} extra\r\n{SECRET}\r\n")
    converse(port + 200, f"set {SECRET} 0 0 {len(token) + 5}\r\nroot {token}\r\nget shop/a\r\n")
    basic = b64encode(f"root:{token}".encode()).decode()
    assert status_of(port + 100, f"/set?key=b&val={SECRET}", basic) == 200
    assert status_of(port + 100, "/", b64encode(f"{token}:root".encode()).decode()) == 200
    with s3_client(port + 300, "root", key) as s3:
        link = urlsplit(s3.generate_presigned_url("get_object", {"Bucket": "shop", "Key": "a"}))
    assert status_of(port + 300, f"{link.path}?{link.query}") == 200
    converse(port, f"auth {SECRET} root\r\n")
    await cluster.stop(1)

    logs = {name: (cluster.place(1) / f"{name}.log").read_text() for name in ("access", "slow", "server")}
    for secret in (SECRET, token, key, basic, *parse_qs(link.query)["X-Amz-Signature"]):
        assert [name for name, text in logs.items() if secret in text] == []
    lines = [*map(json.loads, logs["access"].splitlines())]
    assert {(it["protocol"], it["user"], it["request"], it["path"], it["outcome"]) for it in lines} >= {
        ("line", "root", "Write", "shop/a", "OK"),
        ("line", "", "SignIn", "", "ERR_DENIED"),
        ("memcached", "root", "Lookup", "shop/a", "OK"),
        ("http", "root", "GET", "/set", "200"),
        ("http", "", "GET", "/", "200"),
        ("s3", "root", "GET", "/shop/a", "200"),
    }
    assert sum(each["protocol"] in ("http", "s3") for each in lines) == 3, "each HTTP request has one line"


async def test_all_logs_rotate(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, access_log=True, slow_request=0.001, audit_log=True, log_file_bytes=1)
    await cluster.start()
    with Client(f"127.0.0.1:{cluster.port(1)}", timeout_seconds=60) as client:

        async def have_rotated() -> bool:
            client.keep("shop/")
            client.write("large", bytes(1 << 20))
            assert status_of(cluster.port(1) + 100, "/livez") == 200
            return len([*cluster.place(1).glob("*.log.1")]) == 4

        await eventually("all four logs have rotated", have_rotated)

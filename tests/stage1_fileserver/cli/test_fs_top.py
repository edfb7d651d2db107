"""``bin/fs top`` with one server and its gateway."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest
from botocore.exceptions import ClientError
from rich.cells import cell_len

from fileserver.cli.fs_commands.admin.top_table import screen_of
from fileserver.client import Client
from fileserver.host.monitoring.top import RATES, combine
from tests.support.clusters import program_command, program_environment
from tests.support.mounts import until
from tests.support.programs import invoke, one_line
from tests.support.s3_clients import s3_client
from tests.support.without_raft import Server, server_without_raft


@pytest.fixture
def site() -> Iterator[tuple[Server, dict[str, str]]]:
    """A server and its secrets."""
    with server_without_raft() as server, Client(server.servers, auth=server.operator, timeout_seconds=60) as client:
        client.write("shop/a", b"x" * 100_000)
        secrets = {"root": client.users.add("root", admin=[""]), "anna": client.users.add("anna", read=["shop/"])}
        client.users.change("anyone", write=[""])
        yield server, secrets | {"key": client.users.new_key("anna")}


def top(site: tuple[Server, dict[str, str]], *options: str, user: str = "root") -> Any:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUINTET_TOKEN", site[1][user])
        return invoke("fs", "--servers", site[0].servers[0], "--user", user, "top", *options)


def clients_of(site: tuple[Server, dict[str, str]], protocol: str) -> dict[str, dict[str, Any]]:
    lines = map(json.loads, top(site, "--once", "--json").stdout.splitlines())
    return {each["user"]: each for each in lines if each["protocol"] == protocol}


@pytest.mark.linux("several loopback addresses")
def test_an_http_client_has_its_own_address_and_only_a_proven_user(site: tuple[Server, dict[str, str]]) -> None:
    address = site[0].address(port="http")

    def appear() -> bool:
        for credentials, path in ((f"anna:{site[1]['anna']}", "/files/shop/a"), ("root:guessed", "/")):
            with closing(HTTPConnection(address.host, address.port, source_address=("127.0.0.7", 0))) as http:
                basic = b64encode(credentials.encode()).decode()
                http.request("GET", path, headers={"Authorization": f"Basic {basic}", "X-Forwarded-For": "127.0.0.9"})
                assert http.getresponse().read()
        return clients_of(site, "http").keys() >= {"anna", ""}

    until(appear)
    clients = clients_of(site, "http")
    assert {user: each["address"] for user, each in clients.items()} == {"anna": "127.0.0.7", "": "127.0.0.7"}
    assert clients["anna"]["bytes_per_second"] / clients["anna"]["requests_per_second"] == pytest.approx(1e5, rel=0.1)
    assert "anna" not in clients_of(site, "line"), "the gateway's own requests don't count again"


@pytest.mark.linux("TCP_INFO")
def test_bytes_count_in_both_directions_even_after_the_client_has_left(site: tuple[Server, dict[str, str]]) -> None:
    address = site[0].address()

    def appears() -> bool:
        with socket.create_connection((address.host, address.port)) as client, client.makefile("rb") as replies:
            client.sendall(b"client visitor\r\nwrite shop/b 100000\r\n%b\r\nread shop/b\r\n" % bytes(100_000))
            assert len([replies.readline() for _ in range(4)][-1]) == 100_002
        lines = map(json.loads, top(site, "--once", "--json").stdout.splitlines())
        sizes = [it["bytes_per_second"] / (it["requests_per_second"] or 1) for it in lines if it["name"] == "visitor"]
        return sizes == [pytest.approx(100_000, rel=0.1)]

    until(appears)


def test_a_wrong_signature_is_a_refusal_of_nobody(site: tuple[Server, dict[str, str]]) -> None:
    with s3_client(site[0].address(port="s3").port, "anna", "wrong") as s3:

        def appears() -> bool:
            with pytest.raises(ClientError):
                s3.get_object(Bucket="shop", Key="a")
            return bool(clients_of(site, "s3"))

        until(appears)
    ((user, client),) = clients_of(site, "s3").items()
    assert (user, client["refusals_per_second"]) == ("", client["requests_per_second"])


def test_names_stay_text(site: tuple[Server, dict[str, str]]) -> None:
    address = site[0].address()

    def appears() -> bool:  # Folders come from a sample.
        with socket.create_connection((address.host, address.port)) as client:
            client.sendall("read \u202e[red]%1B[2J/a\r\n".encode())
            assert client.recv(100)
        return "\\u202e[red]%1B[2J/" in top(site, "--only", "folders").stdout.decode()

    until(appears)


@pytest.mark.full
def test_lock_files_are_listed_with_their_holders(site: tuple[Server, dict[str, str]]) -> None:
    def locks() -> list[tuple[str, bool]]:
        lines = map(json.loads, top(site, "--only", "locks", "--json").stdout.splitlines())
        return [(each["path"], each["is_wanted"]) for each in lines]

    def wait_for_lock() -> None:
        with Client(site[0].servers) as rival, rival.lock("deploy"):
            pass

    with Client(site[0].servers) as client, ThreadPoolExecutor() as pool, client.announce("workers/a", "here"):
        client.write("cached", "data", expires_in_seconds=60)
        with client.lock("deploy"):
            assert locks() == [("deploy", False)]
            assert f"(process {os.getpid()} on " in top(site).stdout.decode()
            waiter = pool.submit(wait_for_lock)
            until(lambda: locks() == [("deploy", True)])
        waiter.result()
        assert locks() == []


def test_others_than_admins_get_one_line(site: tuple[Server, dict[str, str]]) -> None:
    done = top(site, user="anna")
    assert (done.returncode, "permission" in one_line(done)) == (2, True)


@pytest.mark.full
def test_under_nohup_a_hangup_does_not_end_it(site: tuple[Server, dict[str, str]]) -> None:
    options = ("--servers", site[0].servers[0], "--user", "root", "top", "--interval", "0.1s")
    environment = {**program_environment(), "QUINTET_TOKEN": site[1]["root"]}
    command = ["nohup", *program_command("fs", *options)]
    with subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline()
        process.send_signal(signal.SIGHUP)
        later = [process.stdout.readline() for _ in range(60)]
        process.terminate()
        process.communicate()
    assert (all(later), process.returncode) == (True, 0)


@pytest.mark.parametrize("size", [(80, 24), (30, 12), (1, 1)])
def test_the_screen_fits_any_terminal(size: tuple[int, int]) -> None:
    client = {"name": "", "protocol": "s3", "connections": 0, "watches": 0, "mounts": 0, "leases": {}}
    clients = [
        client | dict.fromkeys(RATES, number) | {"user": f"名前\x1b[2J{number}", "address": "2001:db8::1:2"}
        for number in range(100)
    ]
    report = {"clients": clients, "folders": {f"{number}/": 1 for number in range(50)}, "locks": []}
    lines = screen_of(combine({1: report, 2: "it is down"}), None, os.terminal_size(size))
    assert len(lines) <= size[1]
    assert max(map(cell_len, lines)) <= size[0]
    if size == (80, 24):
        assert lines[0] == "server 2 is left out: it is down"
        assert lines[2].split()[:2] == ["名前\\x1b[2J99", "2001:db8::1:2"]
        assert lines[-1].endswith(" more")

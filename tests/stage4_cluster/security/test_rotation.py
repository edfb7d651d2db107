"""Replacing a token and a key while every protocol of every server is in use."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from multiprocessing.connection import wait as wait_readable
from socket import create_connection
from threading import Event

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from fileserver.client import Client, DeniedError
from fileserver.testing import Cluster, cluster
from tests.support.mounts import until

SERVERS = (1, 2, 3)
SECONDS = 90


def program(servers: Cluster, server: int, token: str, key: str, stack: ExitStack) -> Callable[[], list[bool]]:
    """Return a function that writes once through each protocol, and says which have accepted that."""
    line = stack.enter_context(Client([servers.address(server)], timeout_seconds=SECONDS, auth=("app", token)))
    web = stack.enter_context(closing(HTTPConnection(str(servers.address(server, "http")), timeout=SECONDS)))
    address = servers.address(server, "memcached")
    cache = stack.enter_context(stack.enter_context(create_connection((address.host, address.port))).makefile("rwb"))
    s3 = boto3.session.Session(aws_access_key_id="app", aws_secret_access_key=key).client(
        "s3",
        "moon-1",
        endpoint_url=f"http://{servers.address(server, 's3')}",
        config=Config(retries={"total_max_attempts": 1}, proxies={}),
    )
    stack.callback(s3.close)

    def by_memcached(value: str) -> bool:
        cache.write(f"set app/cached 0 0 {len(value)}\r\n{value}\r\n".encode())
        cache.flush()
        return cache.readline() == b"STORED\r\n"

    def by_line() -> bool:
        try:
            return bool(line.write("app/line", b"1") and line.read("app/line"))
        except DeniedError:
            return False

    def by_http() -> bool:
        is_closed_by_gateway = web.sock is not None and wait_readable([web.sock], 0)
        if is_closed_by_gateway:  # On a busy machine, a program can pause for longer than the idle timeout.
            web.close()
        web.request("PUT", "/files/app/web", b"1", {"Authorization": f"Bearer app.{token}"})
        with web.getresponse() as response:
            response.read()
            assert response.status in (200, 201, 204, 401)
            return response.status != 401

    def by_s3() -> bool:
        try:
            return bool(s3.put_object(Bucket="app", Key="object", Body=b"1"))
        except ClientError as error:
            if error.response["Error"]["Code"] != "SignatureDoesNotMatch":
                raise
            return False

    assert by_memcached(f"app {token}")
    return lambda: [by_line(), by_http(), by_memcached("1"), by_s3()]


@pytest.mark.slow
def test_a_rotation_under_load_fails_no_request(monkeypatch) -> None:
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with cluster(3, election_timeout_ms=[3000, 6000]) as servers, ExitStack() as stack:
        admin = stack.enter_context(Client(servers.servers, timeout_seconds=SECONDS, auth=servers.operator))
        admin.write("app/", b"")
        admin.users.add("root", admin=[""])
        admin.users.remove("anyone")
        token, key = admin.users.add("app", write=["app/"]), admin.users.new_key("app")
        old = {server: program(servers, server, token, key, stack) for server in SERVERS}
        running, rounds, is_done = dict(old), dict.fromkeys(SERVERS, 0), Event()

        def work(server: int) -> None:
            while not is_done.is_set():
                assert running[server]() == [True] * 4
                rounds[server] += 1

        with ThreadPoolExecutor(len(SERVERS)) as threads:
            jobs = [threads.submit(work, server) for server in SERVERS]

            def let_work() -> None:
                before = dict(rounds)
                until(lambda: any(it.done() for it in jobs) or all(rounds[n] > before[n] + 2 for n in SERVERS), SECONDS)

            try:
                let_work()
                token = admin.users.new_token("app", keep_old_seconds=3600)
                key = admin.users.new_key("app", keep_old_seconds=3600)
                let_work()
                for server in SERVERS:
                    running[server] = program(servers, server, token, key, stack)
                let_work()
                assert all(all(each()) for each in old.values())
                admin.users.new_token("app", token=token, keep_old_seconds=1)
                admin.users.new_key("app", key=key, keep_old_seconds=1)
                let_work()
            finally:
                is_done.set()
            for job in jobs:
                job.result()
            until(lambda: not any(old[1]()), SECONDS)
            assert not any(map(any, threads.map(lambda each: each(), (old[2], old[3]))))
        assert all(all(each()) for each in running.values())


def test_an_old_token_ends_in_an_idle_cluster() -> None:
    with cluster(1) as servers, Client(servers.servers, timeout_seconds=SECONDS, auth=servers.operator) as admin:
        token = admin.users.add("root", admin=[""])
        with Client(servers.servers, timeout_seconds=SECONDS, auth=("root", token)) as old:
            old.users.new_token("root", keep_old_seconds=1)

            def is_signed_out() -> bool:
                try:
                    old.users.list()  # A read adds nothing to the log, so the leader has to notice the deadline.
                except DeniedError:
                    return True
                return False

            until(is_signed_out, SECONDS)

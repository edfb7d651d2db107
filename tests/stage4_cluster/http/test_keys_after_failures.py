"""Idempotency keys work through every server, and survive a crash of all of them."""

from __future__ import annotations

from fileserver import testing
from fileserver.client import Client
from lab.bench.local import wait_until
from tests.support.gateway import Web

CONTENTS = {"small": b"x", "large": bytes(3 << 20)}


def append(cluster: testing.Cluster, server_id: int, name: str) -> tuple[int, str | None]:
    web = Web(cluster.address(server_id, "http").port, 0)
    answers = []

    def is_answered() -> bool:
        try:
            answers.append(web("POST", f"/files/{name}?append", CONTENTS[name], Idempotency_Key=name))
        except OSError:
            return False
        return answers[-1].status not in (503, 504)

    wait_until("the append has a final response", is_answered, 60)
    return answers[-1].status, answers[-1].etag


def test_a_repetition_through_another_server_after_a_crash() -> None:
    with testing.cluster(3) as cluster, Client(cluster.servers) as client:
        first = {name: append(cluster, 1, name) for name in CONTENTS}
        cluster.kill(1, 2, 3)
        cluster.restart(2, 3)
        for name, content in CONTENTS.items():
            assert append(cluster, 2, name) == first[name]
            stored = client.read(name)
            assert stored.content == content
            assert first[name] == (201, f'"{stored.version}"')

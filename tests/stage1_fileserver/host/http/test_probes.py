"""MinIO's probes, for each state of a cluster."""

import pytest

from fileserver.host.http.probes import respond_as_minio
from fileserver.model.health.status import ServerStatus


def status_of(role, leader, *others):
    """``others`` are ``alive`` and ``supported_version`` of the other voters."""
    servers = [
        {"id": number, "voter": True, "alive": alive, "supported_version": version}
        for number, (alive, version) in enumerate([(True, 3), *others], 1)
    ]
    return {"id": 1, "role": role, "leader": leader, "servers": servers}


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (status_of("leader", 1, (True, 3), (True, 3)), [200, 200, 200]),
        (status_of("leader", 1, (True, 3), (False, 3)), [200, 200, 412]),
        (status_of("follower", 2, (None, 3), (None, 3)), [200, 200, 200]),
        (status_of("follower", 2, (None, 3), (None, None)), [200, 200, 412]),
        (status_of("candidate", None, (None, None), (None, None)), [200, 503, 503]),
    ],
)
def test_live_ready_and_maintenance(status, expected):
    probes = ((b"live", b""), (b"ready", b""), (b"cluster", b"maintenance=true"))
    assert [
        respond_as_minio(b"/minio/health/" + name, query, ServerStatus.parse(status)).status for name, query in probes
    ] == expected


def test_the_internet_does_not_learn_that_a_server_is_down():
    def answer(is_alive):
        status = ServerStatus.parse(status_of("leader", 1, (True, 3), (is_alive, 3)) | {"users": 1})
        response = respond_as_minio(b"/minio/health/cluster", b"maintenance=true", status, is_public=True)
        return response.status, response.body

    assert answer(is_alive=True) == answer(is_alive=False)
    assert answer(is_alive=True)[0] == 412

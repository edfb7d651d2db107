"""What the log and reverts say once changes have left the history."""

import json
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

import pytest

from fileserver import testing
from fileserver.client import Client, NoSuchFileError
from tests.support.net import turn_off_net
from tests.support.programs import invoke

pytestmark = pytest.mark.full


@pytest.fixture
def cluster():
    with testing.cluster(history_bytes=10_000) as cluster:
        turn_off_net(cluster.address())
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.servers) as client:
        client.keep("flags/")
        yield client


def evict_history(client):
    for _ in range(3):
        with client.transaction() as changes:
            for number in range(600):
                changes.write(f"sessions/{number}", "x" * 50)


def fs_errors(cluster, *words):
    return invoke("fs", "--servers", str(cluster.address()), *words).stderr.decode()


def http(cluster, method, target):
    request = Request(f"http://{cluster.address(port='http')}{target}", method=method)
    try:
        response = build_opener(ProxyHandler({})).open(request, timeout=10)
    except HTTPError as error:
        response = error
    with response:
        return json.load(response)


def test_every_log_says_when_it_lacks_its_beginning(cluster, client, caplog):
    client.write("flags/a", "on")
    assert len(client.log("flags/")) == 1
    assert not caplog.text
    assert not fs_errors(cluster, "log")
    assert "truncated_at" not in http(cluster, "GET", "/log")

    evict_history(client)
    last = client.write("flags/a", "off")
    assert len(client.log("flags/", since=last)) == 1
    assert not caplog.text
    assert not fs_errors(cluster, "log", "--since", str(last))
    assert "truncated_at" not in http(cluster, "GET", f"/log?from={last}")

    assert len(client.log("flags/")) == 1
    assert len(http(cluster, "GET", "/log?prefix=flags/")["changes"]) == 2  # The rule has kept the first one.
    assert not fs_errors(cluster, "log", "--name", "flags/")
    assert http(cluster, "GET", "/log?prefix=sessions/&from=1")["status"] == 410
    oldest = http(cluster, "GET", "/log?prefix=sessions/")["truncated_at"]
    assert oldest == client.log()[0].version
    assert f"changes before version {oldest} have left the history" in caplog.text
    assert f"changes before version {oldest} have left the history" in fs_errors(cluster, "log", "--name", "sessions/")
    for words, status in {
        "--name sessions/": 0,
        "--name sessions/ --since 0": 0,
        "--name sessions/ --since 2": 1,
        "--since 1 --follow": 1,
        "sessions/ --since 2": 0,
    }.items():
        result = invoke("fs", "--servers", str(cluster.address()), "log", *words.split())
        assert (result.returncode, b"complete only from version" in result.stderr) == (status, True), words


def test_every_revert_says_that_a_version_belongs_to_another_file(cluster, client):
    def assert_cause(name, version, cause):
        with pytest.raises(NoSuchFileError, match=cause):
            client.revert(name, version)
        assert cause in fs_errors(cluster, "revert", name, "--version", str(version))
        assert cause in http(cluster, "POST", f"/revert/{name}?version={version}")["detail"]

    with client.transaction() as release:
        release.write("flags/a", "good")
        release.write("flags/b", "good")
    client.write("flags/a", "bad")
    client.write("flags/c", "new")
    assert_cause("flags/a", 2, "flags/a has no version 2")
    with pytest.raises(NoSuchFileError, match="flags/a has no version 2"):
        client.read("flags/a", version=2)
    with pytest.raises(NoSuchFileError, match="flags/a has no version 2"), client.transaction() as rollback:
        rollback.revert("flags/a", 2)
    evict_history(client)
    with pytest.raises(NoSuchFileError, match="flags/a has no version 2"):
        client.revert("flags/a", 2)

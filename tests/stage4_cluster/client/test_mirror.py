"""Mirrors of all three kinds of client, with real servers."""

import time
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest

import fileserver.testing
from fileserver.client import AsyncClient, Client, DeniedError, UnreachableError
from fileserver.client.watches import mirror

LONG_SECONDS = 60


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch):
    monkeypatch.setattr(mirror, "CONFIRM_SECONDS", 0.05)


@pytest.fixture(scope="module")
def cluster():
    with fileserver.testing.cluster() as running:
        yield running


@pytest.fixture
def client(make_client, cluster):
    with make_client(cluster.servers) as ours:
        for file in ours.list():
            ours.delete(file.name)
        yield ours


def until(condition):
    deadline = time.monotonic() + LONG_SECONDS
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def test_a_mirror_follows_every_kind_of_change(client):
    client.write("conf/b", "one")
    client.write("other", "")
    with client.mirror("conf/") as config:
        assert dict(config.items()) == {"conf/b": b"one"}
        first = config.snapshot()
        client.append("conf/b", " more")
        client.append("conf/a", "")
        assert config.wait_for_version(client.write("conf/lease", "x", expires_in_seconds=1000), LONG_SECONDS)
        assert [*config.items()] == [("conf/a", b""), ("conf/b", b"one more"), ("conf/lease", b"x")]
        assert config["conf/b"] == config[b"conf/b"] == b"one more"
        client.delete("conf/b")
        client.touch("conf/lease", 1)
        while len(config) > 1:
            assert config.wait(LONG_SECONDS)
    assert [*config] == ["conf/a"]
    assert first == {"conf/b": b"one"}


def test_only_changes_of_its_files_end_a_wait(client):
    with client.mirror("conf/") as config:
        first = config.snapshot()
        version = client.write("other", "")
        assert config.wait_for_version(version, LONG_SECONDS)
        assert config.version == version
        assert not config.wait(0.01)
        assert not config.wait_for_version(version + 1, 0.01)
        config.wait_for_version(client.write("conf/a", ""), LONG_SECONDS)
        assert config.wait(0), "a change between two waits isn't missed"
        assert not config.wait(0)
        assert config.wait(0, since=first)
        with ThreadPoolExecutor() as threads:
            waiting = threads.submit(config.wait)
            config.close()
            assert waiting.result(LONG_SECONDS) is False


def test_a_reader_never_sees_half_of_a_transaction(client):
    def write():
        for round_number in range(1, 11):
            with client.transaction() as transaction:
                for number in range(400):  # More than a page of events.
                    transaction.write(f"conf/{number}", str(round_number))

    with client.mirror("conf/") as config, ThreadPoolExecutor() as threads:
        writing, values = threads.submit(write), []
        while b"10" not in values:
            assert config.wait(LONG_SECONDS)
            values = [*config.values()]
            assert values == values[:1] * 400
        writing.result()


def test_a_mirror_serves_and_ages_while_the_cluster_is_down(client, cluster):
    client.write("conf/a", "old")
    with client.mirror("conf/") as config:
        cluster.kill()
        killed_at = time.monotonic()
        assert not config.wait(0.2)
        down_seconds = time.monotonic() - killed_at
        assert config.age_seconds >= down_seconds
        assert config["conf/a"] == b"old"
        restarted_at = time.monotonic()
        cluster.restart()
        until(lambda: time.monotonic() - restarted_at > config.age_seconds)
        assert config.wait_for_version(client.write("conf/a", "new"), LONG_SECONDS)
        assert config["conf/a"] == b"new"


@pytest.mark.quintet(nodes=2)
def test_a_server_that_is_cut_off_does_not_keep_a_mirror_young(quintet_cluster):
    leader = quintet_cluster.leader()
    with Client(quintet_cluster.address(leader)) as client, client.mirror() as config:
        quintet_cluster.kill(3 - leader)
        killed_at = time.monotonic()
        assert not config.wait(0.5)
        down_seconds = time.monotonic() - killed_at
        assert config.age_seconds >= down_seconds


@pytest.fixture(scope="module")
def forgetful():
    with fileserver.testing.cluster(history_bytes=0) as running:
        yield running


def test_a_cluster_without_a_history_is_polled(make_client, forgetful):
    with make_client(forgetful.servers) as client:
        client.write("conf/a", "")
        with client.mirror("conf/") as config:
            assert "conf/a" in config
            assert not config.wait(0.2)
            client.delete("conf/a")
            assert config.wait(LONG_SECONDS)
            assert not config
            assert config.error is None


def test_an_outage_does_not_slow_down_polling(monkeypatch):
    monkeypatch.setattr(mirror, "_POLL_PAUSE_FACTOR", 30)
    with (
        fileserver.testing.cluster(history_bytes=0) as cluster,
        Client(cluster.servers) as client,
        client.mirror() as files,
    ):
        cluster.kill(1)
        time.sleep(1.5)
        cluster.restart(1)
        for name in ("first", "second"):
            assert files.wait_for_version(client.write(name, ""), LONG_SECONDS)


def test_a_mirror_reports_a_lost_permission_and_recovers(make_client, cluster):
    with Client(cluster.servers, auth=cluster.operator) as operator:
        operator.users.add("root", admin=[""])
        token = operator.users.add("shop", read=["shop/"])
        operator.users.remove("anyone")
        operator.write("shop/a", "old")
        try:
            with make_client(cluster.servers, auth=("shop", token)) as client:
                with pytest.raises(DeniedError), client.mirror("other/"):
                    pass
                with client.mirror("shop/") as config:
                    operator.users.change("shop", read=["other/"])
                    with pytest.raises(DeniedError):
                        config.wait(LONG_SECONDS)
                    operator.write("shop/a", "new")
                    assert config["shop/a"] == b"old"
                    operator.users.change("shop", read=["shop/"])
                    until(lambda: config.error is None)
                    assert config["shop/a"] == b"new"
        finally:
            operator.users.remove_all()


def test_a_mirror_needs_a_server_at_first(make_client, quintet_cluster):
    quintet_cluster.kill()
    client = make_client(quintet_cluster.servers, timeout_seconds=0.2)
    with pytest.raises(UnreachableError), client.mirror():
        pass


@pytest.mark.parametrize("backend", ["trio", "asyncio"])
def test_an_async_mirror_exists_only_within_its_block(cluster, backend):
    async def main():
        tasks = len(anyio.get_running_tasks())
        config = AsyncClient(cluster.servers).mirror()
        for read in (len, iter, lambda each: each["a"], lambda each: each.version):
            with pytest.raises(RuntimeError, match="async with"):
                read(config)
        with anyio.CancelScope() as scope:
            async with config:
                scope.cancel()
                await config.wait()
        await anyio.wait_all_tasks_blocked()
        assert len(anyio.get_running_tasks()) == tasks

    anyio.run(main, backend=backend)

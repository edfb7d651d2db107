"""``bin/fs notify`` without a state file, and with ``--parallel``."""

import itertools
import json
import os
import signal
import threading
import time
from contextlib import ExitStack, suppress

import pytest

from fileserver import testing
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.commands import SetWebhook
from fileserver.systemd import jobs, service
from tests.support.clusters import program_command
from tests.support.programs import invoke, one_line
from tests.support.webhooks import CREATED, Command, Receiver, notifying, version_in, wait_for


@pytest.fixture
def cluster():
    with testing.cluster() as running:
        yield running


@pytest.fixture
def client(cluster):
    with Client(cluster.servers, auth=cluster.operator) as connected:
        yield connected


@pytest.fixture
def receiver():
    with Receiver() as running:
        yield running


@pytest.fixture
def start(tmp_path, receiver):
    """Return a function that starts the command, and waits until it is watching."""
    numbers = itertools.count()

    def start_command(cluster, *options, **environment):
        arguments = ("--servers", ",".join(cluster.servers), "notify", "b/", "--to", receiver.url, *options)
        command = stack.enter_context(Command(tmp_path / f"{next(numbers)}.log", *arguments, environment=environment))
        stack.callback(command.kill)
        command.wait_for_output("posting the changes")
        return command

    with ExitStack() as stack:
        yield start_command


def fs(cluster, *arguments):
    return invoke("fs", "--servers", ",".join(cluster.servers), *arguments)


def notify(cluster, receiver, *options):
    return fs(cluster, "notify", "b/", "--to", receiver.url, *options)


def refusal_to_run(cluster, receiver, log, *options):
    with Command(
        log, "--servers", ",".join(cluster.servers), "notify", "b/", "--to", receiver.url, *options
    ) as command:
        assert command.wait(60) == 2
    return command.output


def positions(client):
    return [each["version"] for each in client.status()["webhooks"]]


def paths(receiver):
    return [each["Key"] for each in [*receiver.accepted]]


def test_the_same_command_continues_anywhere_until_it_is_turned_off(cluster, client, receiver, start, tmp_path):
    client.write("b/before", b"")
    first = start(cluster)
    assert "is new, so it begins now" in first.output
    version = client.write("b/a", b"")
    wait_for(lambda: positions(client) == [version])
    first.kill()
    client.write("b/meanwhile", b"")
    second = start(cluster, "--state", tmp_path / "new")
    assert receiver.until("b/meanwhile") == [(CREATED, "b/a"), (CREATED, "b/meanwhile")]
    assert "is new" not in second.output
    second.terminate()
    assert second.wait(30) == 0

    (listed,) = client.status()["webhooks"]
    assert (listed["prefix"], listed["version"]) == ("b/", version + 1)
    assert str(receiver.server_port) not in map(str, listed.values())
    assert f"webhook {listed['id']}" in fs(cluster, "status").stdout.decode()
    assert json.loads(notify(cluster, receiver, "--off", "--only", "created", "--json").stdout) == {"changed": False}
    assert json.loads(fs(cluster, "notify", "b/", "--off", "--to", listed["id"], "--json").stdout) == {"changed": True}
    assert positions(client) == []


def test_a_state_file_takes_precedence_and_gets_recorded(cluster, client, receiver, tmp_path):
    state = tmp_path / "state"
    assert fs(cluster, "notify", "b/", "--state", state, "--set-position", "now").returncode == 0
    client.write("b/a", b"")
    assert notify(cluster, receiver, "--set-position", "now").returncode == 0
    with notifying(state, cluster.servers, "b/", receiver.url):
        version = client.write("b/b", b"")
        assert receiver.until("b/b") == [(CREATED, "b/a"), (CREATED, "b/b")]
        wait_for(lambda: positions(client) == [version])
        done = notify(cluster, receiver, "--set-position", "0")
        assert (done.returncode, "follows its state file" in one_line(done)) == (2, True)
        assert positions(client) == [version]


@pytest.mark.linux("--service")
def test_a_stopped_job_is_not_bypassed(cluster, client, receiver, tmp_path, monkeypatch):
    monkeypatch.setattr(service, "UNITS", tmp_path)
    (tmp_path / f"{jobs.notify_name('b/', receiver.url)}.service").touch()
    done = notify(cluster, receiver, "--set-position", "0")
    assert (done.returncode, "its --service command" in one_line(done), positions(client)) == (2, True, [])


def test_a_running_webhook_follows_a_new_position(cluster, client, receiver, start):
    receiver.status_for = lambda event, _: 400 if event["Key"] == "b/poison" else 200
    command = start(cluster)
    version = client.write("b/poison", b"")
    client.write("b/next", b"")
    command.wait_for_output("400 Bad Request")
    assert notify(cluster, receiver, "--set-position", version).returncode == 0
    assert receiver.until("b/next") == [(CREATED, "b/next")]


def test_a_second_copy_gives_way(cluster, client, start):
    first = start(cluster)
    wait_for(lambda: [client.write("b/a", b"")] and positions(client)[0])
    second = start(cluster)
    wait_for(lambda: [client.write("b/a", b""), time.sleep(0.2)] and (first.poll() or second.poll()))
    assert (first.poll(), second.poll()) == (None, 2)
    assert "another copy" in second.output


def test_a_reader_suffices_and_others_cannot_move_its_record(cluster, client, receiver, start, monkeypatch, tmp_path):
    client.users.add("root", admin=[""])
    client.users.remove("anyone")
    hook = start(cluster, QUINTET_USER="hook", QUINTET_TOKEN=client.users.add("hook", read=["b/"]))
    hook.terminate()
    assert hook.wait(30) == 0
    client.write("b/a", b"")
    login = {"QUINTET_USER": "other", "QUINTET_TOKEN": client.users.add("other", write=["b/"])}
    for name, value in login.items():
        monkeypatch.setenv(name, value)
    other = start(cluster, "--state", tmp_path / "state", **login)
    other.wait_for_output("belongs to the user hook")
    client.write("b/b", b"")
    assert receiver.until("b/b") == [(CREATED, "b/a"), (CREATED, "b/b")]  # Delivery goes on without recording.
    for options in (("--set-position", "now"), ("--off",)):
        refused = notify(cluster, receiver, *options)
        assert (refused.returncode, "admin" in one_line(refused)) == (2, True)
    assert [(each["user"], each["version"]) for each in client.status()["webhooks"]] == [("hook", 0)]


@pytest.mark.parametrize("prefix", [b"no-bucket", b"b/x"])
def test_an_admin_can_remove_any_record_by_its_id(cluster, client, prefix):
    run(client.session.call_idempotent([SetWebhook(prefix, b"a" * 32, 1, 0, only_if_missing=False)]))
    assert fs(cluster, "notify", "", "--off", "--to", "a" * 12).returncode == 0
    assert positions(client) == []


@pytest.mark.parametrize("how", ["restore", "copy"])
def test_a_restored_cluster_or_a_standby_needs_a_position(cluster, client, receiver, start, tmp_path, how):
    assert notify(cluster, receiver, "--set-position", "now").returncode == 0
    client.write("b/waiting", b"")
    with testing.cluster() as other:
        if how == "restore":
            assert fs(cluster, "backup", tmp_path / "backup").returncode == 0
            assert fs(other, "restore", tmp_path / "backup").returncode == 0
        else:
            assert fs(cluster, "copy", "--to", other.servers[0], "--delete").returncode == 0
        for options in ((), ("--state", tmp_path / "missing")):
            assert "--set-position 0" in refusal_to_run(other, receiver, tmp_path / "log", *options)
        assert notify(other, receiver, "--set-position", "0").returncode == 0
        start(other)
        assert receiver.until("b/waiting") == [(CREATED, "b/waiting")]


def test_an_empty_bucket_in_a_restored_cluster_needs_no_position(cluster, client, receiver, start, tmp_path):
    client.write("b/", b"")
    client.write("other/file", b"")
    assert fs(cluster, "backup", tmp_path / "backup").returncode == 0
    with testing.cluster() as other:
        assert fs(other, "restore", tmp_path / "backup").returncode == 0
        start(other)
        assert fs(other, "write", "b/new", "x").returncode == 0
        assert receiver.until("b/new") == [(CREATED, "b/new")]


def test_parallel_delivery_fills_its_slots_and_passes_refused_files(cluster, client, receiver, start):
    together = threading.Barrier(16, timeout=30)

    def status_for(event, _headers):
        if "broken" in event["Key"]:
            return 500
        together.wait()
        return 200

    receiver.status_for = status_for
    command = start(cluster, "--parallel", "16")
    before = client.write("other", b"")
    with client.transaction() as transaction:
        for number in range(20):
            transaction.write(f"b/broken{number}", b"")
    client.delete("b/broken0")
    for _ in range(3):
        for number in range(16):
            last = client.write(f"b/{number}", b"")
    wait_for(lambda: len(receiver.accepted) == 48, lambda: command.output)
    for path in set(paths(receiver)):
        versions = [version_in(each) for each in receiver.accepted if each["Key"] == path]
        assert versions == sorted(versions)
    assert {event["EventName"] for _, _, event in receiver.attempts} == {CREATED}
    wait_for(lambda: positions(client) == [before])
    assert f"b/broken0 (version {before + 1}) is waiting" in command.output
    receiver.answer(200)
    wait_for(lambda: positions(client) == [last])


@pytest.mark.slow
@pytest.mark.in_every_sample
@pytest.mark.linux("/proc")
def test_copies_under_a_lock_miss_no_upload_when_they_and_the_leader_are_killed(receiver, tmp_path):
    receiver.status_for = lambda *_: time.sleep(0.05) or 200
    uploads = []
    with testing.cluster(3) as cluster, Client(cluster.servers) as client, ExitStack() as stack:
        servers = ("--servers", ",".join(cluster.servers))
        inner = program_command("fs", *servers, "notify", "b/", "--to", receiver.url)

        def start_copy(number):
            home = dict.fromkeys(("XDG_STATE_HOME", "XDG_CONFIG_HOME"), str(tmp_path / f"machine{number}"))
            arguments = (*servers, "lock", "--lease", "3", "notifier", *inner)
            copy = stack.enter_context(Command(tmp_path / f"{number}.log", *arguments, environment=home))
            stack.callback(kill, copy)
            return copy

        def kill(copy):
            with suppress(OSError), open(f"/proc/{copy.pid}/task/{copy.pid}/children") as children:
                for child in children.read().split():
                    os.kill(int(child), signal.SIGKILL)
            copy.kill()

        def upload():
            for _ in range(25):
                uploads.append(f"b/{len(uploads)}")
                client.write(uploads[-1], b"")

        active = start_copy(0)
        active.wait_for_output("posting the changes")
        for number in (1, 2):
            waiting = start_copy(number)
            upload()
            if number == 1:
                leader = cluster.leader()
                cluster.kill(leader)
                upload()
                cluster.restart(leader)
            kill(active)
            upload()
            active = waiting
            active.wait_for_output("posting the changes")
        wait_for(lambda: set(paths(receiver)) == set(uploads), lambda: active.output)
        last = max(map(version_in, receiver.accepted))
        wait_for(lambda: positions(client)[0] >= last, lambda: active.output)
        assert active.poll() is None

"""``bin/fs notify`` against real servers."""

import re
import socket
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath

import pytest
from botocore.exceptions import ClientError

from fileserver import testing
from fileserver.client import Client, name_of
from tests.runner import ROOT
from tests.support.processes import Process
from tests.support.programs import invoke, one_line
from tests.support.relay import Relay
from tests.support.s3_clients import s3_client
from tests.support.standalone import standalone_server
from tests.support.webhooks import CREATED, REMOVED, Receiver, notifying, object_in, position_in, wait_for


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster(history_bytes=1) as running:  # The history still keeps the last 1,000 changes.
        yield running


@pytest.fixture
def client(cluster):
    with Client(cluster.servers, name="anna") as connected:
        yield connected
        connected.delete_all("b/")


@pytest.fixture
def receiver():
    with Receiver() as running:
        yield running


@pytest.fixture
def state(tmp_path):
    return tmp_path / "state"


def overrun_history(client):
    for _ in range(3):
        with client.transaction() as transaction:
            for number in range(1000):
                transaction.write(f"other/{number}", b"x")


def fs(servers, *arguments):
    return invoke("fs", "--servers", ",".join(servers), *arguments)


def test_each_kind_of_change_has_its_event(cluster, client, receiver, state):
    client.write("b/before", b"")
    with notifying(state, cluster.servers, "b/", receiver.url):
        client.write("b/folder/", b"")
        client.write("bb/outside", b"")
        client.write("b/a", b"12345")
        client.touch("b/a", 100)
        client.append("b/a", b"6")
        client.patch("b/a", 1, b"x")
        client.truncate("b/a", 4)
        client.rename("b/a", "b/renamed")
        client.delete("b/renamed")
        client.write("b/brief", b"", expires_in_seconds=1)
        wait_for(lambda: not client.exists("b/brief"))
        client.write("b/last", b"")
        events = receiver.until("b/last")
    assert events == [
        *[(CREATED, "b/a")] * 4,
        *((CREATED, "b/renamed"), (REMOVED, "b/a"), (REMOVED, "b/renamed")),
        *((CREATED, "b/brief"), (REMOVED, "b/brief"), (CREATED, "b/last")),
    ]
    assert [object_in(each).get("size") for each in receiver.accepted[:2]] in ([5, 6], [5, None])
    assert receiver.accepted[0]["Records"][0]["userIdentity"] == {"principalId": "anna"}


def test_the_key_of_an_event_tells_lookalikes_apart(cluster, client, receiver, state):
    paths = ["alike/a b", "alike/a%20b"]
    assert fs(cluster.servers, "notify", "alike/", "--state", state, "--set-position", "now").returncode == 0
    for path in paths:
        client.write(PurePosixPath(path), path)
    with notifying(state, cluster.servers, "alike/", receiver.url):
        receiver.until(paths[-1])
    assert [client.read(name_of(event["Key"])).text for event in receiver.accepted] == paths
    assert [object_in(event)["key"] for event in receiver.accepted] == ["a+b", "a%2520b"]


def test_a_late_event_describes_its_own_version(cluster, client, receiver, state):
    client.keep("kept/", days=1)
    with s3_client(cluster.address(port="s3").port, "any", "key") as s3:
        s3.create_bucket(Bucket="kept")
        assert fs(cluster.servers, "notify", "kept/", "--state", state, "--set-position", "now").returncode == 0
        key = {"Bucket": "kept", "Key": "new/a b+é%20.jpg"}
        first = s3.put_object(**key, Body=b"first", ContentType="image/jpeg", Metadata={"taken-by": "anna"})
        s3.put_object_tagging(**key, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        s3.put_object(**key, Body=b"the second")
        marker = s3.delete_object(**key)
    written_by = datetime.now(UTC)
    client.write("kept/last", b"")
    with notifying(state, cluster.servers, "kept/", receiver.url):
        assert [name for name, _ in receiver.until("kept/last")] == [CREATED, CREATED, REMOVED, CREATED]
    created, _, removed, _ = receiver.accepted
    assert created["Key"] == "kept/new/a b+é%20.jpg"
    assert object_in(created) == {
        "key": "new%2Fa+b%2B%C3%A9%2520.jpg",
        "size": 5,
        "eTag": first["ETag"].strip('"'),
        "contentType": "image/jpeg",
        "userMetadata": {"content-type": "image/jpeg", "X-Amz-Meta-Taken-By": "anna"},
        "versionId": first["VersionId"],
        "sequencer": first["VersionId"][1:].upper(),
    }
    assert object_in(removed)["versionId"] == marker["VersionId"]
    for event in (created, removed):
        (record,) = event["Records"]
        assert record["s3"]["bucket"]["name"] == "kept"
        assert written_by - timedelta(minutes=1) < datetime.fromisoformat(record["eventTime"]) <= written_by


@pytest.mark.slow
def test_a_late_event_has_its_own_date_after_its_version_was_destroyed_or_restored(receiver, state):
    with testing.cluster() as cluster, s3_client(cluster.address(port="s3").port, "any", "key") as s3:
        s3.create_bucket(Bucket="kept")
        s3.put_bucket_versioning(Bucket="kept", VersioningConfiguration={"Status": "Enabled"})
        assert fs(cluster.servers, "notify", "kept/", "--state", state, "--set-position", "now").returncode == 0
        first = s3.put_object(Bucket="kept", Key="a", Body=b"first")
        second = s3.put_object(Bucket="kept", Key="a", Body=b"the second")
        too_late = datetime.now(UTC) + timedelta(seconds=2)  # The history has whole seconds.
        wait_for(lambda: datetime.now(UTC) > too_late)
        s3.delete_object(Bucket="kept", Key="a", VersionId=second["VersionId"])
        s3.put_object(Bucket="kept", Key="last", Body=b"")
        with notifying(state, cluster.servers, "kept/", receiver.url):
            receiver.until("kept/last")
    events = receiver.accepted[:3]
    assert [object_in(each)["size"] for each in events] == [5, 10, 5]
    assert [object_in(each).get("versionId") for each in events] == [first["VersionId"], None, first["VersionId"]]
    dates = [datetime.fromisoformat(each["Records"][0]["eventTime"]) for each in events]
    assert max(dates[:2]) < dates[2]


def test_purged_versions_keep_their_events_but_not_their_metadata(receiver, state):
    with testing.cluster() as cluster, Client(cluster.servers) as client:  # Its history keeps content.
        assert fs(cluster.servers, "notify", "b/", "--state", state, "--set-position", "now").returncode == 0
        client.write("b/leaked", b"secret", attributes={"owner": "anna"})
        client.delete("b/leaked")
        assert fs(cluster.servers, "purge", "b/leaked").returncode == 0
        client.write("b/last", b"")
        with notifying(state, cluster.servers, "b/", receiver.url):
            assert receiver.until("b/last") == [(CREATED, "b/leaked"), (REMOVED, "b/leaked"), (CREATED, "b/last")]
    assert object_in(receiver.accepted[0]).keys() == {"key", "size", "sequencer"}


def test_a_lock_is_reported_like_any_file(cluster, client, receiver, state):
    with notifying(state, cluster.servers, "b/", receiver.url):
        with client.lock("b/job"):
            pass
        client.write("b/last", b"")
        assert receiver.until("b/last") == [(CREATED, "b/job"), (REMOVED, "b/job"), (CREATED, "b/last")]


def test_a_server_that_runs_alone_is_not_taken_for_another_cluster(receiver, state):
    with (
        standalone_server() as address,
        Client(address) as client,
        notifying(state, [str(address)], "b/", receiver.url),
    ):
        client.write("b/a", b"")
        assert receiver.until("b/a") == [(CREATED, "b/a")]


def test_waiting_events_outlast_the_history_and_the_log_names_no_secret(cluster, client, receiver, state):
    receiver.answer(503)
    with notifying(state, cluster.servers, "b/", f"{receiver.url}?key=hush", "--suffix", ".jpg") as command:
        version = client.write("b/a.jpg", b"12345")
        command.wait_for_output(f"b/a.jpg (version {version}) is waiting for 127.0.0.1:")
        client.write("b/a.txt", b"")
        client.patch("b/a.jpg", 1, b"x")
        client.truncate("b/a.jpg", 4)
        client.copy("b/a.jpg", "b/copy.jpg")
        client.rename("b/a.jpg", "b/last.jpg")
        client.delete("b/copy.jpg")
        client.append("b/last.jpg", b"5")
        client.write("b/end.jpg", b"")
        overrun_history(client)
        assert position_in(state) < version
        receiver.answer(200)
        events = receiver.until("b/end.jpg")
    assert [path for name, path in events if name == REMOVED] == ["b/a.jpg", "b/copy.jpg"]
    assert [object_in(each).get("size") for each in receiver.accepted] == [5, 5, 4, 4, 4, None, None, 5, 0]
    assert "503" in command.output
    assert "hush" not in command.output + state.read_text()


def test_a_folder_that_is_deleted_at_once_outlasts_a_tiny_history(cluster, client, receiver, state):
    for first in (0, 700):
        with client.transaction() as transaction:
            for number in range(first, first + 700):
                transaction.write(f"b/{number}.{'txt' if number % 100 else 'jpg'}", b"x")
    with notifying(state, cluster.servers, "b/", receiver.url, "--suffix", ".jpg") as command:
        client.delete_all("b/")
        client.write("b/last.jpg", b"")
        assert [name for name, _ in receiver.until("b/last.jpg")] == [*[REMOVED] * 14, CREATED]
    assert "left the history" not in command.output


def test_after_a_gap_each_new_file_is_reported_by_version(cluster, client, receiver, state):
    with notifying(state, cluster.servers, "b/", receiver.url):
        client.write("b/old", b"")
        client.write("b/deleted", b"")
        receiver.until("b/deleted")
    position = position_in(state)
    client.delete("b/deleted")
    for name in "zayz":
        client.write(f"b/{name}", b"")
    overrun_history(client)
    with notifying(state, cluster.servers, "b/", receiver.url) as command:
        command.wait_for_output(f"warning: versions {position + 1} to ")
        client.write("b/last", b"")
        events = receiver.until("b/last")
        quiet = client.write("other/file", b"")
        wait_for(lambda: position_in(state) >= quiet)
    assert events == [(CREATED, f"b/{name}") for name in ("old", "deleted", "a", "y", "z", "last")]


def test_the_position_skips_an_event_or_reports_all_files(cluster, client, receiver, state):
    def set_position(position):
        return fs(cluster.servers, "notify", "b/", "--to", receiver.url, "--state", state, "--set-position", position)

    receiver.status_for = lambda event, _: 400 if event["Key"] == "b/poison" else 200
    with notifying(state, cluster.servers, "b/", receiver.url) as command:
        client.write("b/poison", b"")
        client.write("b/next", b"")
        command.wait_for_output("400 Bad Request")
        refused = set_position("now")
        assert (refused.returncode, "another command is using" in one_line(refused)) == (2, True)
    assert set_position(re.search(r"poison \(version (\d+)\)", command.output)[1]).returncode == 0
    with notifying(state, cluster.servers, "b/", receiver.url):
        assert receiver.until("b/next") == [(CREATED, "b/next")]
    assert "is only at version" in one_line(set_position(10**12))
    overrun_history(client)
    assert set_position(0).returncode == 0
    with Receiver() as other, notifying(state, cluster.servers, "b/", other.url):
        assert other.until("b/next") == [(CREATED, "b/poison"), (CREATED, "b/next")]


def test_another_cluster_is_refused_while_running_and_at_the_start(cluster, client, receiver, state):
    relay = Relay(cluster.address())
    with testing.cluster() as other, Client(other.servers) as writer:
        with notifying(state, [str(relay.address)], "b/", receiver.url) as command:
            version = client.write("b/ours", b"")
            receiver.until("b/ours")
            relay.lead_to(other.address())
            assert command.wait(60) == 2
        relay.close()
        saved = state.read_text()
        writer.write("b/theirs", b"")
        with notifying(state, other.servers, "b/", receiver.url) as again:
            assert again.wait(60) == 2
    assert "--set-position" in command.output
    assert "belongs to the cluster" in again.output
    assert "then start the command again" in again.output
    assert (state.read_text(), position_in(state)) == (saved, version)
    assert len(receiver.attempts) == 1


def test_a_narrowed_permission_stops_the_command_and_loses_nothing(receiver, state):
    with testing.cluster() as cluster, Client(cluster.servers, auth=cluster.operator) as admin:
        admin.users.add("root", admin=[""])
        admin.users.remove("anyone")
        login = {"QUINTET_USER": "hook", "QUINTET_TOKEN": admin.users.add("hook", read=["b/"])}
        with notifying(state, cluster.servers, "b/", receiver.url, environment=login) as command:
            admin.write("b/first", b"")
            receiver.until("b/first")
            admin.users.change("hook", read=["b/part/"])
            admin.write("b/hidden", b"")
            admin.delete("b/first")
            admin.write("b/part/last", b"")
            assert command.wait(60) == 2
        with notifying(state, cluster.servers, "b/", receiver.url, environment=login) as again:
            assert again.wait(60) == 2
        assert "can't read all of b/" in again.output
        with notifying(state, cluster.servers, "b/", receiver.url, environment=login | {"QUINTET_TOKEN": "x"}) as again:
            assert again.wait(60) == 2
        assert "the token is wrong" in again.output
        admin.users.change("hook", read=["b/"])
        with notifying(state, cluster.servers, "b/", receiver.url, environment=login):
            events = receiver.until("b/part/last")
    assert events == [(CREATED, "b/first"), (CREATED, "b/hidden"), (REMOVED, "b/first"), (CREATED, "b/part/last")]


def test_a_second_line_in_the_file_of_the_url_is_refused(cluster, tmp_path, monkeypatch):
    (tmp_path / "url").write_text("http://127.0.0.1:9/secret\n# The old receiver\n")
    monkeypatch.setenv("QUINTET_TO_URL_FILE", str(tmp_path / "url"))
    result = fs(cluster.servers, "notify", "b/", "--set-position", "now")
    assert (result.returncode, "secret" in one_line(result)) == (2, False)
    assert f"{tmp_path / 'url'}: the URL contains a line break" in one_line(result)


def test_the_command_outlasts_an_outage_of_the_cluster(receiver, state):
    with testing.cluster() as cluster, notifying(state, cluster.servers, "b/", receiver.url):
        for name in ("b/before", "b/after"):
            with Client(cluster.servers) as client:
                client.write(name, b"")
            cluster.kill()
            cluster.restart()
        assert receiver.until("b/after") == [(CREATED, "b/before"), (CREATED, "b/after")]


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        (("photos",), "a bucket and its slash"),
        (("s3://photos/",), "a bucket and its slash"),
        (("b/", "--suffix", "*.jpg"), "without a wildcard"),
        (("b/", "--suffix", ".jpg,.png"), "takes no list"),
        (("b/", "--to-ca", "ca.pem"), "https://"),
        (("b/", "--auth-file", "missing"), "--auth-file: missing"),
        (("b/", "--service"), "keeps its own state file"),
        (("b/", "--off", "--set-position", "0"), "only removes the record"),
        (("b/", "--parallel", "0"), "--parallel"),
        (("b/",), "isn't a state file"),
        (("b/", "--set-position", "0"), "isn't a state file"),
    ],
)
def test_mistakes_are_explained_and_change_no_file(cluster, receiver, state, arguments, advice):
    state.write_text("somebody's notes")
    done = fs(cluster.servers, "notify", *arguments, "--to", receiver.url, "--state", state)
    assert (done.returncode, state.read_text()) == (2, "somebody's notes")
    assert advice in done.stderr.decode()


def test_s3_names_the_command_instead_of_configuring_notifications(cluster, client):
    client.write("b/", b"")
    queue = {"QueueArn": "arn:minio:sqs::1:webhook", "Events": ["s3:ObjectCreated:*"]}
    with s3_client(cluster.address(port="s3").port, "any", "key") as s3, pytest.raises(ClientError, match="fs notify"):
        s3.put_bucket_notification_configuration(Bucket="b", NotificationConfiguration={"QueueConfigurations": [queue]})


def test_the_receiver_of_the_guide_ignores_a_repeated_event(cluster, client, state, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    program = re.search(r"(?s)```python\n(.*?)```", (ROOT / "docs/webhooks.md").read_text())[1]
    command = [sys.executable, "-c", program.replace("9000", str(port))]
    with Process(command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as example:
        with notifying(state, cluster.servers, "b/", f"http://127.0.0.1:{port}/"):
            earlier = state.read_text()
            client.write("b/a b", b"")
            assert example.stdout.readline() == f"{CREATED} b/a b\n"
            client.write(PurePosixPath("b/a%20b"), b"")
            assert example.stdout.readline() == f"{CREATED} b/a%20b\n"
            client.write("b/c//d", b"")
            assert example.stdout.readline() == f"{CREATED} b/c//d\n"
        state.write_text(earlier)
        with notifying(state, cluster.servers, "b/", f"http://127.0.0.1:{port}/"):
            client.delete("b/a b")
            assert example.stdout.readline() == f"{REMOVED} b/a b\n"
        example.terminate()

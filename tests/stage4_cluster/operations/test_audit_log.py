"""Every server's audit log has each change of rights, once, whatever else happens."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.commands import DeleteGovernedVersion, Proposal, SetLegalHold, SetObjectLock
from fileserver.model.keeping.kept import RetentionMode
from tests.support.clusters import MakeCluster, ProcessCluster, eventually, noise, run_program
from tests.support.gateway import Web
from tests.support.programs import invoke


def lines_of(cluster: ProcessCluster, server_id: int, pattern: str = "audit.log") -> list[dict[str, str]]:
    texts = [path.read_text() for path in cluster.place(server_id).glob(pattern)]
    return [json.loads(line) for text in texts for line in text.splitlines() if line.endswith("}")]


async def changes_until(cluster: ProcessCluster, server_id: int, name: str) -> list[dict[str, str]]:
    """Wait for the line about a name, and return all changes of rights."""

    async def look() -> list[dict[str, str]] | None:
        changes = [each for each in lines_of(cluster, server_id) if "entry" in each]
        return changes if any(each.get("name") == name for each in changes) else None

    return await eventually(f"server {server_id} has recorded {name}", look)


def client_of(cluster: ProcessCluster, server_id: int, **options) -> Client:
    return Client(f"127.0.0.1:{cluster.port(server_id)}", timeout_seconds=60, **options)


async def test_all_servers_say_who_changed_what(make_cluster: MakeCluster, monkeypatch) -> None:
    cluster = make_cluster(3, audit_log=True)
    await cluster.start()
    await cluster.same_everywhere()
    await cluster.stop(3)
    with client_of(cluster, 1) as client:
        token = client.users.add("root", admin=[""])
    with client_of(cluster, 1, auth=("root", token)) as root:
        secrets = [token, root.users.add("anna", write=["shop/"]), root.users.new_key("anna")]
        root.users.change("anna", requests_per_second=7)
        secrets.append(root.users.new_token("anna", keep_old_seconds=60))
        root.users.set_quota("shop/", files_max=5)
        root.keep("shop/")
        root.users.remove("anna")
    monkeypatch.setenv("QUINTET_TOKEN", token)
    fs = "fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "--user", "root"
    assert run_program(*fs, "users", "revoke", "--all", "--keys").returncode == 0
    assert run_program(*fs, "members", "add", "--no-vote", 7, "127.0.0.1:7").returncode == 0
    with client_of(cluster, 1, auth=("root", token)) as root:
        root.users.add("last", read=["a*"])
    made_before = datetime.now(UTC)

    await cluster.start(3)
    logs = [await changes_until(cluster, each, "last") for each in (1, 2, 3)]
    for log in logs:
        (members,) = (each for each in log if each["event"] == "members set")
        assert "127.0.0.1:7" in members["members"]
        log.remove(members)
    assert logs[0] == logs[1] == logs[2]
    assert datetime.fromisoformat(logs[2][-1]["time"]) < made_before
    requested = logs[2].pop(-2)
    assert (requested["event"], requested["user"], requested["address"]) == ("members requested", "root", "127.0.0.1")
    common = {"user": "root", "address": "127.0.0.1", "server": "1"}
    assert [{key: it for key, it in each.items() if key not in ("time", "entry")} for each in logs[2][1:-1]] == [
        common | each
        for each in (
            {"event": "user set", "name": "anna", "settings": "write shop/", "token": "set"},
            {"event": "key set", "name": "anna", "old_kept_seconds": "0"},
            {"event": "user set", "name": "anna", "settings": "write shop/\nrequests 7"},
            {"event": "user set", "name": "anna", "old_kept_seconds": "60", "token": "set"},
            {"event": "quota set", "name": "shop/", "bytes": "0", "files": "5"},
            {"event": "rule set", "name": "shop/", "state": "keeping", "limits": "0 0"},
            {"event": "user removed", "name": "anna"},
            {"event": "secrets revoked", "name": "*"},
        )
    ]
    assert not any(secret in str(lines_of(cluster, 3)) for secret in secrets)


@pytest.mark.slow
async def test_a_restart_repeats_nothing_and_writes_what_a_crash_has_lost(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, audit_log=True)
    await cluster.start()
    with client_of(cluster, 1) as client:
        for name in "abc":
            client.keep(f"{name}*")
    await cluster.stop(1)
    path = cluster.place(1) / "audit.log"
    path.write_bytes(path.read_bytes()[:-20])
    for name, expected in (("d", "abcd"), ("e", "abcde")):
        await cluster.start()
        with client_of(cluster, 1) as client:
            client.keep(f"{name}*")
        assert "".join(each["name"] for each in await changes_until(cluster, 1, name)) == expected
        await cluster.stop(1)


async def test_other_lines_push_out_no_change(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, audit_log=True, log_file_bytes=500)
    await cluster.start()
    with client_of(cluster, 1) as client:
        token = client.users.add("root", admin=[""])
    names = [f"user-{number}" for number in range(120)]  # More than other events get in a minute.
    for name in names:
        with client_of(cluster, 1, auth=("root", token)) as root:
            root.users.add(name, read=["a*"])
    await cluster.stop(1)
    for pattern in ("audit.log", "audit.log*"):
        assert [each["name"] for each in lines_of(cluster, 1, pattern) if "entry" in each] == ["root", *names]
    assert sum(each["event"] == "signed in" for each in lines_of(cluster, 1, "audit.log*")) < 50


async def test_every_server_keeps_the_lines_about_locks_and_purges(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, audit_log=True, log_file_bytes=200)
    await cluster.start()
    await cluster.same_everywhere()

    def operator_of(server_id: int) -> Client:
        token = (cluster.place(server_id) / "operator-token").read_text().strip()
        return client_of(cluster, server_id, auth=("operator", token))

    with operator_of(1) as client:
        client.keep("vault/")
        run(client.session.call(Proposal((SetObjectLock(b"vault/", int(RetentionMode.GOVERNANCE), 1),))))
        version = client.write("vault/a", "x")
        for is_held in (True, False):
            run(client.session.call(Proposal((SetLegalHold(b"vault/a", version, is_held),))))
        run(client.session.call(Proposal((DeleteGovernedVersion(b"vault/a", version),))))
        client.keep("vault/", days=1, lock=True)
        client.unlock("vault/")
        client.purge_all("vault/")
        for server_id in (1, 2, 3) * 30:  # These sign-ins rotate each log.
            with operator_of(server_id) as other:
                other.exists("vault/a")
        client.keep("last*")
    events = ["object lock set", "legal hold released", "governance bypassed", "rule locked", "unlocked"]
    for server_id in (1, 2, 3):
        changes = await changes_until(cluster, server_id, "last")
        assert [each["event"] for each in changes] == ["rule set", *events, "versions purged", "rule set"]
        assert (cluster.place(server_id) / "audit.log.1").exists()


async def test_a_server_says_which_entries_a_snapshot_has_replaced(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, audit_log=True, snapshot_log_bytes=1 << 16)
    await cluster.start()
    await cluster.same_everywhere()
    await cluster.stop(3)
    with client_of(cluster, 1) as client:
        client.keep("missed*")
        index = int((await changes_until(cluster, 1, "missed"))[-1]["entry"].split("/")[1])

        async def is_compacted() -> bool:
            for number in range(20):
                client.write("filler", noise(number, 50_000))
            return all(each["first_index"] > index for each in (await cluster.statuses([1, 2])).values())

        await eventually("the logs no longer have the rule", is_compacted)
        await cluster.start(3)
        await cluster.same_everywhere()
        client.keep("seen*")
    assert [each["name"] for each in await changes_until(cluster, 3, "seen")] == ["seen"]
    first, _, last = next(each for each in lines_of(cluster, 3) if "entries" in each)["entries"].split()
    assert int(first) <= index <= int(last)


@pytest.mark.slow
async def test_recover_is_recorded_once(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, audit_log=True)
    for name in "abc":
        await cluster.start()
        with client_of(cluster, 1) as client:
            client.keep(f"{name}*")
        changes = await changes_until(cluster, 1, name)
        await cluster.stop(1)
        if name == "a":
            assert run_program("fileserver", "recover", "--yes", cluster.place(1)).returncode == 0
    assert [each.get("name", each["event"]) for each in changes] == ["a", "cluster recovered", "b", "c"]
    assert changes[1]["predecessor"] == changes[0]["entry"].split("/")[0]


async def test_http_leaves_the_same_lines_as_the_command_and_no_secrets(make_cluster: MakeCluster, monkeypatch) -> None:
    cluster = make_cluster(1, audit_log=True, access_log=True)
    await cluster.start()
    with client_of(cluster, 1) as client:
        token = client.users.add("root", admin=[""])
    monkeypatch.setenv("QUINTET_TOKEN", token)
    web = Web(cluster.port(1) + 100, cluster.port(1))

    async def has_gateway() -> bool:
        return web("GET", "/rights").status == 200

    await eventually("the gateway answers", has_gateway)
    steps = [
        ("set NAME --write a/", "PUT", "", '{"write": ["a/"]}'),
        ("set NAME --read a/", "PUT", "", '{"read": ["a/"]}'),
        ("set NAME --read a/", "PUT", "", '{"read": ["a/"]}'),
        ("key NAME", "POST", "/key", None),
        ("token NAME", "POST", "/token", None),
        ("revoke NAME", "POST", "/revoke", None),
        ("remove NAME", "DELETE", "", None),
    ]
    secrets = []
    for command, method, action, body in steps:
        words = command.replace("NAME", "typed").split()
        assert (
            invoke("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "--user", "root", "users", *words).returncode == 0
        )
        answer = web(method, f"/users/sent{action}", body, Authorization=f"Bearer root.{token}")
        secrets += [answer.json[kind] for kind in ("token", "key") if answer.body and kind in answer.json]
    assert web("PUT", "/users/last", '{"read": []}', Authorization=f"Bearer root.{token}").status == 201

    log = await changes_until(cluster, 1, "last")
    typed, sent = (
        [
            {key: it for key, it in each.items() if key not in ("time", "entry", "name")}
            for each in log
            if each["name"] == name
        ]
        for name in ("typed", "sent")
    )
    assert sent == typed
    assert (len(sent), len(secrets)) == (len(steps), 3), "the repetition logs nothing, and revoking two events"
    await cluster.stop(1)
    logs = cluster.log(1) + "".join(path.read_text() for path in cluster.place(1).glob("*.log"))
    assert "/users/sent/key" in logs
    assert not [secret for secret in secrets if secret in logs]

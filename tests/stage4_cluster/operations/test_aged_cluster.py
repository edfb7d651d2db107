"""The operator's commands and the manual's procedures, through each server of a cluster with a past.

Building the cluster takes a while, so the tests share it. Each leaves the servers 2, 3 and 4 running. Those that
restart servers come last, since that changes how a server has come by its state.
"""

from __future__ import annotations

import json
import re
import shutil
import ssl
from base64 import b64encode
from contextlib import closing
from http.client import HTTPSConnection
from itertools import pairwise
from pathlib import Path

import pytest
import trio
from botocore.exceptions import ClientError

from fileserver import testing
from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.following import Standby
from fileserver.backup.standby.heartbeat import send_heartbeat
from fileserver.client import Client, VersionError
from fileserver.client.session import run
from tests.support.accounts import lines_without_uses, without_uses
from tests.support.aged_cluster import FILES, SERVERS, AgedCluster
from tests.support.clusters import MakeCluster, eventually
from tests.support.gateway import Answer
from tests.support.line_client import connected
from tests.support.s3_clients import s3_client
from tests.support.standbys import catch_up, files_of
from tests.support.webhooks import Command, Receiver

pytestmark = [pytest.mark.slow, pytest.mark.timeout(280)]
each_server = pytest.mark.parametrize("server", SERVERS.values(), ids=SERVERS.keys())
MEMBERS = tuple(SERVERS.values())
SPARE = 5


def others(server: int) -> list[int]:
    return [each for each in MEMBERS if each != server]


def lead_elsewhere(aged: AgedCluster, server: int) -> None:
    """Make a server a follower. Each of the three leads for one of the others."""
    aged.fs(server, f"leader --to {MEMBERS[MEMBERS.index(server) - 1]}")


def json_from(aged: AgedCluster, server: int, arguments: str) -> list[dict]:
    return [*map(json.loads, aged.fs(server, f"{arguments} --json").splitlines())]


async def test_the_servers_agree_on_the_last_change_of_members(aged: AgedCluster) -> None:
    statuses = await eventually("all servers answer", aged.statuses)
    (index,) = {each["members_index"] for each in statuses.values()}
    assert index > 0


@each_server
async def test_looking_at_the_cluster(aged: AgedCluster, server: int) -> None:
    assert aged.fs(server, f"leader --to {server}") == f"{server} {aged.address(server)}\n"
    lead_elsewhere(aged, server)
    shown = aged.fs(server, "status")
    assert [each for each in (1, *MEMBERS) if aged.address(each) in shown] == [*MEMBERS]
    assert "with votes of 2, 3, 4," in aged.fs(server, "members")
    assert "servers 2, 3, 4 hold the same files" in aged.fs(server, "verify")
    with closing(HTTPSConnection("127.0.0.1", aged.port(server) + 100, timeout=60, context=aged.tls)) as web:
        for path in ("/health", "/readyz", "/livez", "/status", "/metrics"):

            async def is_ok(path: str = path) -> bool:
                web.request("GET", path)
                response = web.getresponse()
                response.read()
                return response.status == 200

            await eventually(f"{path} answers", is_ok)


@each_server
async def test_users_and_limits(aged: AgedCluster, server: int, tmp_path: Path) -> None:
    token = tmp_path / "token"
    write = f"fs --user anna --token-file {token} write anna/{server}/"
    token.write_text(aged.fs(server, "users add anna --read anna/"))
    assert "permission" in aged.run(server, f"{write}a x").stderr
    aged.fs(server, "users change anna --write anna/ --requests 500")
    aged.fs(server, f"quota anna/{server}/ --bytes 10G --files 1")
    token.write_text(aged.fs(server, "users token anna"))
    assert aged.run(server, f"{write}a x").returncode == 0
    assert "quota" in aged.run(server, f"{write}b x").stderr
    assert aged.fs(server, "users key anna")
    aged.fs(server, "users remove anna")
    permission, secret = lines_without_uses(aged.fs(server, "users"))
    assert permission == "root admin ''"
    assert re.fullmatch(r"root token set [\d-]+T[\d:.]+Z", secret)


@each_server
async def test_undoing_a_mistake(aged: AgedCluster, server: int, tmp_path: Path) -> None:
    aged.fs(server, "keep shop/cache/ --days 0.5 --versions 3")
    assert "shop/cache/" in aged.fs(server, "keep")
    version = int(aged.fs(server, "--user root write shop/cache/secret x"))
    aged.fs(server, "--user root rm -r shop/")
    assert "shop/video" in aged.fs(server, "--user root log --name shop/ --client root")
    assert str(version) in aged.fs(server, "--user root versions shop/cache/secret")
    aged.fs(server, f"--user root get shop/ {tmp_path}/shop --at {version}")
    assert {name: (tmp_path / name).read_bytes() for name in FILES} == FILES
    aged.fs(server, f"--user root revert -r shop/ --at {version}")
    mistake = int(aged.fs(server, "--user root write shop/prices.json wrong"))
    aged.fs(server, "--user root rm shop/video")
    changes = json_from(aged, server, f"--user root log shop/ --since {mistake} --by root")
    assert [(each["what"], each["path"]) for each in changes] == [
        ("write", "shop/prices.json"),
        ("delete", "shop/video"),
    ]
    (deleted,) = json_from(aged, server, "--user root ls --deleted shop/")
    assert (deleted["path"], deleted["size"]) == ("shop/video", len(FILES["shop/video"]))
    versions = json_from(aged, server, "--user root versions shop/video")
    kept_bytes = sum(each["size"] for each in versions if each.get("kept"))
    (usage,) = json_from(aged, server, "--user root du --versions shop/video")
    assert usage["kept_bytes"] == kept_bytes > deleted["size"]
    aged.fs(server, f"--user root undo shop/ --since {mistake} --by root")
    with aged.client(server) as client:
        assert {name: client.read(name).content for name in FILES} == FILES
    aged.fs(server, "--user root rm shop/cache/secret")
    aged.fs(server, "purge shop/cache/secret")
    assert aged.run(server, f"fs --user root read shop/cache/secret --at {version}").returncode == 1
    aged.fs(server, "keep shop/cache/ --off")


@each_server
async def test_object_lock(aged: AgedCluster, server: int) -> None:
    bucket = f"vault-{server}"
    aged.fs(server, f"users add keeper --admin {bucket}/")
    key = aged.fs(server, "users key keeper").strip()
    with s3_client(aged.port(server) + 300, "keeper", key, aged.certificates / "ca.pem") as s3:
        s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
        default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
        s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=default)
        written = s3.put_object(Bucket=bucket, Key="k", ObjectLockLegalHoldStatus="ON")
        version = {"Bucket": bucket, "Key": "k", "VersionId": written["VersionId"]}
        with pytest.raises(ClientError, match="is protected"):
            s3.delete_object(**version, BypassGovernanceRetention=True)
        s3.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
        with pytest.raises(ClientError, match="is protected"):
            s3.delete_object(**version)
        assert "hold the same files" in aged.fs(server, "verify")
        s3.delete_object(**version, BypassGovernanceRetention=True)
        s3.delete_bucket(Bucket=bucket)
    aged.fs(server, "users remove keeper")


@each_server
async def test_locking_and_unlocking(aged: AgedCluster, server: int) -> None:
    aged.fs(server, "--user root keep vault/ --days 30 --lock")
    aged.fs(server, "--user root write vault/old/a x")
    aged.fs(server, "--user root rm vault/old/a")
    assert "would remove 0 versions" in aged.fs(server, "keep vault/ --days 40 --dry-run")
    assert "is protected" in aged.run(server, "fs purge -r vault/").stderr
    assert "only the operator" in aged.run(server, "fs --user root keep vault/ --unlock").stderr
    aged.fs(server, "--user operator keep vault/old/ --unlock")
    assert "vault/ for 30 days, locked except for vault/old/; holds 1 version" in aged.fs(server, "keep")
    aged.fs(server, "purge -r vault/old/")
    aged.fs(server, "--user operator keep vault/ --unlock")
    aged.fs(server, "keep vault/ --off")


@each_server
async def test_counters_and_deadlines(aged: AgedCluster, server: int) -> None:
    counter = f"shop/visits-{server}"
    with aged.client(server) as client:
        assert client.increment(counter, 5, expires_in_seconds=5000) == 5
        first = client.read(counter).version
        assert aged.fs(server, f"--user root incr {counter} --by -2") == "3\n"
        with pytest.raises(VersionError):
            client.touch(counter, 9000, version=first)
        client.touch(counter, 1000, version=client.read(counter).version)
        client.write(counter, b"7", keep_expiry=True)
        client.revert(counter, first)
    for each in MEMBERS:
        with aged.client(each) as client:
            file = client.read(counter)
        assert file.content == b"5"
        assert 500 < file.expires_in_seconds <= 1000
    aged.fs(server, f"--user root rm {counter}")


@each_server
async def test_a_folder_revert_leaves_expired_files_gone(aged: AgedCluster, server: int) -> None:
    folder = f"shop/sessions-{server}/"
    with aged.client(server) as client:
        client.write(f"{folder}deleted", b"x", expires_in_seconds=1000)
        version = client.write(f"{folder}expired", b"x", expires_in_seconds=1)

        async def has_expired() -> bool:
            return not client.exists(f"{folder}expired")

        await eventually("the file expires", has_expired)
        client.delete(f"{folder}deleted")
        client.revert_all(folder, version)
        assert not client.exists(f"{folder}expired")
        assert 500 < client.read(f"{folder}deleted").expires_in_seconds <= 1000
        client.delete(f"{folder}deleted")


@each_server
async def test_backup_restore_and_copy(aged: AgedCluster, server: int, make_cluster: MakeCluster) -> None:
    aged.fs(server, f"backup backup-{server}")
    aged.fs(server, f"restore --check backup-{server}")
    restored, copied = make_cluster(1), make_cluster(1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(restored.start)
        nursery.start_soon(copied.start)
    at_restored, at_copied = (f"127.0.0.1:{each.port(1)}" for each in (restored, copied))
    aged.fs(server, f"--servers {at_restored} restore backup-{server}")
    for query in ("list shop/", "read shop/prices.json", "users", "keep"):
        expected = aged.fs(server, f"--user root {query}")
        assert aged.fs(server, f"--user root --servers {at_restored} {query}") == expected
    aged.fs(server, f"--user root copy shop/ --to {at_copied}")
    assert aged.fs(server, f"--servers {at_copied} read shop/prices.json").encode() == FILES["shop/prices.json"]


@each_server
async def test_a_backup_counts_once_its_command_succeeds(aged: AgedCluster, server: int, tmp_path: Path) -> None:
    backup = f"backup --into {tmp_path}/nightly --then"
    before = (await aged.same_everywhere())["last_backup"]
    assert aged.run(server, f"fs {backup} false").returncode == 5
    assert (await aged.same_everywhere())["last_backup"] == before
    aged.fs(server, f"{backup} 'cp -R files/shop {tmp_path}'")
    assert (await aged.same_everywhere())["last_backup"] != before
    assert {name: (tmp_path / name).read_bytes() for name in FILES} == FILES


def over_https(aged: AgedCluster, server: int, line: str, body: str = "", **headers: str) -> Answer:
    """Send a request as ``root``. Underscores in the names of headers stand for hyphens."""
    fields = {name.replace("_", "-"): value for name, value in headers.items()}
    fields["Authorization"] = "Basic " + b64encode(f"root:{aged.token}".encode()).decode()
    method, path = line.split()
    with closing(HTTPSConnection("127.0.0.1", aged.port(server) + 100, timeout=60, context=aged.tls)) as web:
        web.request(method, path, body, fields)
        response = web.getresponse()
        return Answer(response.status, {name.lower(): value for name, value in response.getheaders()}, response.read())


@each_server
async def test_managing_a_user_over_https(aged: AgedCluster, server: int) -> None:
    assert over_https(aged, server, "PUT /users/app", '{"read": ["other/"]}').status == 201
    assert over_https(aged, others(server)[0], "PUT /users/app", '{"read": ["shop/"]}').status == 200
    listed = over_https(aged, server, "GET /users").json["users"]
    assert [*map(without_uses, listed)] == [*map(without_uses, json_from(aged, server, "users"))]
    issued = over_https(aged, server, "POST /users/app/key").json
    assert issued["endpoint"].startswith("https://127.0.0.1:")
    port = int(issued["endpoint"].rpartition(":")[2])
    with s3_client(port, issued["access_key"], issued["key"], aged.certificates / "ca.pem") as s3:
        assert s3.get_object(Bucket="shop", Key="prices.json")["Body"].read() == FILES["shop/prices.json"]
        assert over_https(aged, server, "POST /users/app/revoke").status == 204
        with pytest.raises(ClientError, match="InvalidAccessKeyId"):
            s3.get_object(Bucket="shop", Key="prices.json")
    assert over_https(aged, server, "POST /users/app/token").json["token"]
    assert over_https(aged, server, "DELETE /users/app").status == 204
    shop = next(each for each in over_https(aged, server, "GET /buckets").json["settings"] if each["prefix"] == "shop/")
    assert shop["versioned"]
    assert (
        "the retention rule for shop/ (30 days)" in aged.run(server, "fs --user root mv --dry-run shop/ store/").stderr
    )


@each_server
async def test_a_transaction_that_a_lock_fences(aged: AgedCluster, server: int) -> None:
    lock = over_https(aged, server, "POST /locks/shop/lock?expires_in=200")
    assert lock.status == 201
    assert over_https(aged, others(server)[0], "POST /locks/shop/lock?expires_in=200").status == 409
    token = json.loads(lock.body)["token"]
    steps = [{"do": "check", "path": "shop/lock", "version": token}]
    steps += [{"do": "copy", "path": name, "to": f"published-{server}/{name}"} for name in FILES]
    body = json.dumps({"steps": steps})
    assert over_https(aged, server, "POST /transaction", body).status == 200
    assert over_https(aged, server, f"DELETE /locks/shop/lock?token={token}").status == 204
    assert over_https(aged, server, "POST /transaction", body).status == 412
    with aged.client(server) as client:
        assert [file.content for file in client.read_all(f"published-{server}/")] == [*FILES.values()]
        assert FILES.items() <= {file.path: file.content for file in client.read_all("shop/")}.items()


@each_server
async def test_a_standby_is_listed_until_it_is_retired(aged: AgedCluster, server: int) -> None:
    with testing.cluster() as spare, Client(spare.servers) as target, aged.client(server) as source:
        pair = Pair(source.session, target.session, b"shop/", deletes=True)
        with closing(Standby(pair, print)) as standby:
            catch_up(standby, source)
            run(send_heartbeat(pair, standby, target.session.servers.addresses[0]))
        assert files_of(target, "shop/") == files_of(source, "shop/")
        (listed,) = (await aged.same_everywhere())["standbys"]
        assert listed["version"] >= source.stat("shop/video").version
        assert f"standby {listed['address']}" in aged.fs(others(server)[0], "status")
        aged.fs(server, f"members remove {listed['address']}")
        assert (await aged.same_everywhere())["standbys"] == []


@each_server
async def test_a_webhook_is_listed_until_it_is_turned_off(aged: AgedCluster, server: int, tmp_path: Path) -> None:
    with Receiver() as receiver:
        webhook = f"--user root notify shop/ --to {receiver.url}"
        aged.fs(others(server)[0], f"{webhook} --set-position 0")
        with Command(tmp_path / "log", *webhook.split(), environment=aged.variables_for(server, webhook)) as command:
            for name in FILES:
                receiver.until(name)
            command.terminate()
            assert command.wait(30) == 0, command.output
    (listed,) = (await aged.same_everywhere())["webhooks"]
    assert listed["version"] > 0
    assert f"webhook {listed['id']}" in aged.fs(others(server)[1], "status")
    aged.fs(server, f"{webhook} --off")
    assert (await aged.same_everywhere())["webhooks"] == []


async def test_replacing_the_authority_and_the_certificates(aged: AgedCluster, tmp_path: Path) -> None:
    aged.make_certificates(tmp_path)
    aged.fs(MEMBERS[0], f"certificates {tmp_path} --config cluster.json --client anna")
    trusted, authority = aged.certificates / "ca.pem", (tmp_path / "ca.pem").read_text()
    trusted.write_text(trusted.read_text() + authority)
    for file in await trio.Path(tmp_path).glob("server-*"):
        await file.replace(aged.certificates / file.name)

    async def are_in_use() -> bool:
        return all(
            ssl.get_server_certificate(("127.0.0.1", aged.port(each)))
            in (aged.certificates / f"server-{each}.pem").read_text()
            for each in MEMBERS
        )

    await eventually("the servers use the new certificates", are_in_use)
    trusted.write_text(authority)
    aged.tls = ssl.create_default_context(cafile=trusted)


@each_server
async def test_damaged_content_is_repaired(aged: AgedCluster, server: int) -> None:
    blobs = [*aged.place(server).glob(f"content/*-{len(FILES['shop/video'])}-*.blob")]
    assert blobs
    for blob in blobs:
        blob.unlink()
    aged.fs(server, "verify")

    async def is_repaired() -> bool:
        return all(blob.exists() for blob in blobs)

    await eventually("the content is back", is_repaired)


@each_server
async def test_adding_replacing_and_removing_servers(aged: AgedCluster, server: int) -> None:
    lead_elsewhere(aged, server)
    aged.fs(server, f"members add {SPARE} {aged.address(SPARE)}")
    aged.launch(SPARE)
    await aged.settle()
    aged.kill(SPARE)
    aged.fs(server, f"members replace {SPARE} {aged.address(SPARE + 1)}")
    aged.launch(SPARE + 1)
    await aged.settle()
    aged.expect_end(SPARE + 1)
    aged.fs(server, f"members remove {SPARE + 1}")
    assert await aged.exit_status(SPARE + 1) == 0
    for each in (SPARE, SPARE + 1):
        shutil.rmtree(aged.place(each))


@each_server
async def test_restricted_members(aged: AgedCluster, server: int) -> None:
    lead_elsewhere(aged, server)
    aged.fs(server, "--user root members restrict")
    addition = f"members add {SPARE} {aged.address(SPARE)} --no-vote"
    assert f"--user operator {addition}" in aged.run(server, f"fs --user root {addition}").stderr
    aged.fs(server, addition)
    aged.fs(server, f"members remove {SPARE}")
    aged.fs(server, "members restrict --off")
    await aged.settle()


@each_server
async def test_restarting_and_checking(aged: AgedCluster, server: int) -> None:
    await aged.stop(server)
    await aged.leader()
    assert ": intact;" in aged.run(server, f"fileserver check {aged.place(server)}").stdout
    refused = aged.run(server, f"fileserver recover --yes {aged.place(server)}")
    assert f"the cluster works without server {server}" in refused.stderr
    await aged.start(server)


@each_server
async def test_changing_an_address(aged: AgedCluster, server: int) -> None:
    for peer in (f"127.0.0.1:{aged.port(each) + 1000}" for each in (9, server)):
        await aged.stop(server)
        aged.configure(*MEMBERS)
        document = json.loads(aged.config_file.read_text())
        document["servers"][MEMBERS.index(server)]["peer"] = peer
        aged.config_file.write_text(json.dumps(document))
        await aged.start(server)

        async def is_known(peer: str = peer) -> bool:
            statuses = (await aged.statuses() or {}).values()
            return {each["servers"][MEMBERS.index(server)]["peer"] for each in statuses} == {peer}

        await eventually("all servers know the address", is_known)


async def test_changing_all_addresses(aged: AgedCluster, tmp_path: Path) -> None:
    """Only the peer ports change, so that the other tests find the servers. They move, swap and return."""
    shared = aged.config_file
    aged.configure(*MEMBERS)
    document = json.loads(shared.read_text())
    usual = document["servers"]
    moved = [each | {"peer": f"127.0.0.1:{aged.port(each['id'] + 5) + 1000}"} for each in usual]
    swapped = [each | {"peer": other["peer"]} for each, other in zip(usual, [*moved[1:], moved[0]], strict=True)]
    for old, new in pairwise((usual, moved, swapped, usual)):
        await aged.stop(*MEMBERS)
        for place, server in enumerate(MEMBERS):
            aged.config_file = tmp_path / f"cluster-{server}.json"
            own = [new[place]] if new is swapped else [*old[:place], new[place], *old[place + 1 :]]
            aged.config_file.write_text(json.dumps(document | {"servers": own if place else new}))
            aged.launch(server)
        aged.config_file = shared

        async def is_known(new: list[dict] = new) -> bool:
            lists = [status["servers"] for status in (await aged.statuses() or {}).values()]
            return [[each["peer"] for each in it] for it in lists] == [[each["peer"] for each in new]] * 3

        await eventually("all servers know the addresses", is_known)
        await aged.settle()


@each_server
async def test_stopping_all_servers(aged: AgedCluster, server: int) -> None:
    aged.fs(server, "--user root stop")
    assert [await aged.exit_status(each) for each in MEMBERS] == [0, 0, 0]
    await aged.start(*MEMBERS)


async def test_an_admin_can_stop_the_last_server_too(aged: AgedCluster) -> None:
    """That server needs the others to check the permission, although they have been told to stop."""
    leader = await aged.leader()
    for server in (*others(leader), leader):
        async with connected(aged.port(server), tls=aged.tls) as client:
            await client.send(f"auth root {aged.token}\r\nstop\r\n".encode())
            assert await client.replies(2) == [b"OK\r\n"] * 2
        await trio.sleep(0.2)  # As between distant machines.
    assert [await aged.exit_status(each) for each in MEMBERS] == [0, 0, 0]
    await aged.start(*MEMBERS)


async def test_idempotency_keys_reach_a_refilled_server(aged: AgedCluster) -> None:
    def order(server: int, key: int, body: str = "x") -> tuple[int, str | None]:
        answer = over_https(aged, server, "POST /files/shop/keyed?append", body, Idempotency_Key=str(key))
        return answer.status, answer.etag

    first = [order(server, key=server) for server in MEMBERS]
    await aged.shorten_logs()
    await aged.refill(await aged.follower())
    for server in MEMBERS:
        assert [order(server, key) for key in MEMBERS] == first
        assert order(server, key=server, body="other") == (422, None)
        with aged.client(server) as client:
            assert client.read("shop/keyed").content == b"xxx"


@each_server
async def test_replacing_a_disk(aged: AgedCluster, server: int) -> None:
    await aged.refill(server)


@each_server
async def test_a_majority_loses_its_disks(aged: AgedCluster, server: int) -> None:
    aged.configure(*MEMBERS)
    aged.kill(*MEMBERS)
    for each in others(server):
        shutil.rmtree(aged.place(each))
    await aged.start(*MEMBERS)


@each_server
async def test_recovering_from_a_lost_majority(aged: AgedCluster, server: int) -> None:
    aged.configure(*MEMBERS)
    aged.kill(*MEMBERS)
    done = aged.run(server, f"fileserver recover --yes {aged.place(server)}")
    assert done.returncode == 0, done.stderr
    await aged.start(server)
    for each in others(server):
        shutil.rmtree(aged.place(each))
    aged.fs(server, "members add " + " ".join(f"{each} {aged.address(each)}" for each in others(server)))
    aged.launch(*others(server))

"""Every front end shows the same fate, with every field that `Fate` declares."""

import asyncio
import json
import re
import socket
from datetime import UTC, datetime, timedelta
from urllib.request import urlopen

import pytest
from botocore.exceptions import ClientError

from fileserver.client import AsyncClient, Client
from fileserver.model.keeping.kept import FATE_FIELDS
from tests.support.programs import invoke, typed
from tests.support.s3_clients import s3_client
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

RETENTION = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": datetime(2140, 1, 1, tzinfo=UTC)}
LIFECYCLE = {"ID": "a", "Status": "Enabled", "Filter": {}, "Expiration": {"Date": "2141-01-01T00:00:00Z"}}
NAME = "vault/ledger"
EXPECTED = {
    "protected_until": "2140-01-01T00:00:00.000000Z",
    "protected_while_current": True,
    "legal_hold": True,
    "lifecycle_deletes_at": "2141-01-01T00:00:00.000000Z",
}
"""The fate of `NAME`, which has every field set."""


def s3_of(server):
    return s3_client(server.address(port="s3").port, "any", "any")


def fill(server):
    with s3_of(server) as s3, Client(server.servers) as client:
        s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
        s3.put_bucket_lifecycle_configuration(Bucket="vault", LifecycleConfiguration={"Rules": [LIFECYCLE]})
        client.keep("vault/", days=30, lock=True)
        s3.put_object(Bucket="vault", Key="ledger", Body=b"1", ObjectLockLegalHoldStatus="ON", **RETENTION)
        client.write("plain", "1")


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as started:
        fill(started)
        yield started


def get(server, path):
    with urlopen(server.url() + path) as response:
        return json.load(response)


def fs(server, *words):
    done = invoke("fs", "--servers", server.servers[0], *words)
    return (done.stdout + done.stderr).decode()


def fate_of(entry):
    return {field.name: entry[field.name] for field in FATE_FIELDS}


def test_the_line_protocol_shows_each_field(server):
    address = server.address()
    for verb in ("info", "dir", "versions"):
        with socket.create_connection((address.host, address.port)) as connection, connection.makefile("rb") as replies:
            connection.sendall(f"{verb} {NAME}\r\n".encode())
            replies.readline()
            assert fate_of(json.loads(replies.readline())) == EXPECTED


def test_both_python_clients_show_each_field(server):
    async def ask():
        async with AsyncClient(server.servers) as client:
            return [await client.info(NAME), *await client.dir(NAME), *await client.versions(NAME)]

    with Client(server.servers) as client:
        info = client.info(NAME)
        results = [info, *client.dir(NAME), *client.dir(NAME, at=info.version), *client.versions(NAME)]
    results += asyncio.run(ask())
    assert len(results) == 7
    expected = {key: value if value is True else datetime.fromisoformat(value) for key, value in EXPECTED.items()}
    for result in results:
        assert {field.name: getattr(result, field.name) for field in FATE_FIELDS} == expected


def test_bin_fs_shows_each_field(server):
    for command in ("info", "versions", "ls", "list"):
        assert fate_of(json.loads(fs(server, command, "--json", NAME))) == EXPECTED
        assert {*fate_of(json.loads(fs(server, command, "--json", "plain"))).values()} == {None, False}
    info = fs(server, "info", NAME)
    _, table = typed(b"", "fs", "--servers", server.servers[0], "versions", NAME)
    notes = fs(server, "versions", NAME)
    for field in FATE_FIELDS:
        assert re.search(rf"(?m)^fate +{field.label}{' 21.*' * field.is_date}$", info)
        for shown in (table, notes):
            assert field.label + " 21" * field.is_date in shown
    assert "fate" not in fs(server, "info", "plain")
    assert len(fs(server, "versions", "plain").split()) == 5


def test_piped_versions_have_five_words_as_released(server):
    with Client(server.servers) as client:
        numbers = [client.write("vault/busy", "1") for _ in range(12)]
    done = invoke("fs", "--servers", server.servers[0], "versions", "vault/busy")
    assert [len(line.split()) for line in done.stdout.splitlines()] == [5] * 12
    *notes, rest = done.stderr.decode().splitlines()
    assert [note.partition(": protected until ")[0] for note in notes] == [f"version {n}" for n in numbers[:1:-1]]
    assert rest.startswith("and 2 more")


def test_http_and_its_description_show_each_field(server):
    assert fate_of(*get(server, f"/files?prefix={NAME}")["files"]) == EXPECTED
    assert fate_of(*get(server, f"/versions/{NAME}")["versions"]) == EXPECTED
    assert {*fate_of(*get(server, "/files?prefix=plain")["files"]).values()} == {None, False}
    schemas = get(server, "/openapi.json")["components"]["schemas"]
    for title in ("FileEntry", "Version"):
        types = {key: schema["type"] for key, schema in fate_of(schemas[title]["properties"]).items()}
        assert types == {key: "boolean" if value is True else ["string", "null"] for key, value in EXPECTED.items()}


def test_results_are_equal_while_the_date_of_a_current_version_moves_on(server):
    with Client(server.servers) as client:
        client.write("vault/moving", "1")
        first, second = client.info("vault/moving"), client.info("vault/moving")
    assert first.modified + timedelta(days=30) <= first.protected_until < second.protected_until
    assert first == second


def test_refusals_name_the_date_that_is_shown(server):
    with s3_of(server) as s3, Client(server.servers) as client:
        soon = RETENTION | {"ObjectLockRetainUntilDate": datetime.now(UTC) + timedelta(days=1)}
        version = {"Bucket": "vault", "Key": "old"}
        version["VersionId"] = s3.put_object(**version, Body=b"1", **soon)["VersionId"]
        client.delete("vault/old")
        (deleted,) = get(server, "/deleted?prefix=vault/old")["files"]
        until = deleted["protected_until"]
        assert datetime.fromisoformat(until) == datetime.fromisoformat(deleted["replaced"]) + timedelta(days=30)
        assert f"must stay until {until}" in fs(server, "purge", "vault/old")
        with pytest.raises(ClientError, match=f"AccessDenied.*must stay until {until}"):
            s3.delete_object(**version)
        governance = {"Mode": "GOVERNANCE", "RetainUntilDate": datetime(2150, 1, 1, tzinfo=UTC)}
        for retention in ({}, governance):
            with pytest.raises(ClientError, match=r"AccessDenied.*retention until 2140-01-01"):
                s3.put_object_retention(Bucket="vault", Key="ledger", Retention=retention)


def test_the_public_learns_no_fate():
    with server_without_raft() as server:
        fill(server)
        statement = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:ListBucket"]}
        statement["Resource"] = ["arn:aws:s3:::vault", "arn:aws:s3:::vault/*"]
        with s3_of(server) as s3:
            s3.put_bucket_policy(Bucket="vault", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        with Client(server.servers) as client:
            token = client.users.add("root", admin=[""])
        with Client(server.servers, auth=("root", token)) as root, Client(server.servers) as anyone:
            root.users.remove("anyone")
            assert root.info(NAME).legal_hold
            for result in (anyone.info(NAME), *anyone.dir(NAME)):
                assert not any(getattr(result, field.name) for field in FATE_FIELDS)
        assert {*fate_of(*get(server, f"/files?prefix={NAME}")["files"]).values()} == {None, False}

"""The manual's procedure after a theft, on a cluster with a past. Afterwards, nothing that the thief has works."""

import json
import re
import shutil
import ssl
from contextlib import closing
from http.client import HTTPSConnection
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError as S3Error

from fileserver.client import Client, DeniedError, TlsFiles
from tests.support.aged_cluster import FILES, REFILLED, RESTARTED, UPGRADED
from tests.support.clusters import ROOT
from tests.support.s3_clients import s3_client

pytestmark = [pytest.mark.slow, pytest.mark.timeout(280)]
STOLEN, REMAINING = RESTARTED, (UPGRADED, REFILLED)
NAME = "shop/prices.json"


def procedure():
    """Return the commands that follow the replacement of the authority, which differs without ``init``."""
    section = (ROOT / "docs/setup.md").read_text().split("## After a machine was stolen")[1].split("\n## ")[0]
    lines = "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL)[-2:]).splitlines()
    return [line.removeprefix("sudo ") for line in lines]


def working_keys(aged, server, user, keys):
    return [key for key in keys if key_works(aged, server, user, key)]


def key_works(aged, server, user, key):
    with s3_client(aged.port(server) + 300, user, key, aged.certificates / "ca.pem") as s3:
        try:
            return s3.get_object(Bucket="shop", Key="prices.json")["Body"].read() == FILES[NAME]
        except S3Error as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 403  # noqa: PT017
            return False


def token_works(aged, server, user, token):
    tls = TlsFiles(ca=aged.certificates / "ca.pem")
    with Client(aged.address(server), tls=tls, auth=(user, token), timeout_seconds=60) as client:
        try:
            return client.read(NAME).content == FILES[NAME]
        except DeniedError:
            return False


def status_of_link(aged, link):
    url = urlsplit(link)
    with closing(HTTPSConnection(url.hostname, url.port, timeout=60, context=aged.tls)) as connection:
        connection.request("GET", f"{url.path}?{url.query}")
        return connection.getresponse().status


async def test_nothing_in_a_stolen_directory_or_an_old_backup_works_afterwards(aged, tmp_path):
    aged.fs(UPGRADED, "users add anna --write shop/")
    old_token = aged.fs(UPGRADED, "users token anna").strip()
    aged.fs(UPGRADED, "users key anna")
    aged.fs(UPGRADED, "users key anna --keep-old 3650d")
    token = aged.fs(UPGRADED, "users token anna --keep-old 3650d").strip()
    shared = aged.run(UPGRADED, f"fs --user root share {NAME}")
    assert "has created an S3 key" in shared.stderr
    assert "S3 key" not in aged.run(UPGRADED, f"fs --user root share {NAME}").stderr
    aged.fs(UPGRADED, f"backup --with-keys {tmp_path}/backup")
    newest_key = aged.fs(UPGRADED, "users key anna --keep-old 3650d").strip()  # Only the server's log has it.
    # The thief can act as the operator, and the admin notices nothing since the old token goes on working.
    planted = aged.fs(STOLEN, "users token root --keep-old 3650d").strip()
    await aged.same_everywhere()

    aged.kill(STOLEN)
    loot = shutil.copytree(aged.place(STOLEN), tmp_path / "loot")
    certificates = shutil.copytree(aged.certificates, tmp_path / "certificates")
    data = b"\n".join(path.read_bytes() for path in (tmp_path / "backup", *loot.rglob("*")) if path.is_file())
    keys = {newest_key, *(each.decode() for each in re.findall(rb"\b[0-9a-f]{40}\b", data))}
    hashes = {each.decode() for each in re.findall(rb"(?:[0-9a-f]{32} |\")([0-9a-f]{64})\b", data)}
    tokens = [("anna", old_token), ("root", planted), ("operator", (loot / "operator-token").read_text().strip())]
    tokens += [(user, each) for user in ("anna", "root") for each in hashes]

    await aged.leader()
    assert [len(working_keys(aged, UPGRADED, user, keys)) for user in ("anna", "root")] == [3, 1]
    assert token_works(aged, UPGRADED, "anna", old_token)
    assert status_of_link(aged, shared.stdout.strip()) == 200
    assert not any(each.encode() in data for each in (token, aged.token))

    await aged.stop(*REMAINING)
    shutil.rmtree(aged.certificates)
    aged.make_certificates(aged.certificates)
    aged.tls = ssl.create_default_context(cafile=aged.certificates / "ca.pem")
    await aged.start(*REMAINING)
    done = [aged.run(UPGRADED, line.removeprefix("quintet-").replace(" admin", " root")) for line in procedure()]
    assert [each.returncode for each in done] == [0] * 6, done
    aged.token = done[2].stdout.strip()
    assert "can pose as a server" in done[0].stderr

    assert not any(working_keys(aged, server, user, keys) for server in REMAINING for user in ("anna", "root"))
    assert not any(token_works(aged, REFILLED, *each) for each in tokens)
    assert status_of_link(aged, shared.stdout.strip()) == 403
    assert token_works(aged, REFILLED, "anna", token)
    assert token_works(aged, REFILLED, "root", aged.token)
    rows = [*map(json.loads, aged.fs(REFILLED, "users --json").splitlines())]
    assert [(row["name"], row["has_key"], row["old_secrets"]) for row in rows] == [
        ("anna", False, []),
        ("root", False, []),
    ]
    as_server = ssl.create_default_context(cafile=aged.certificates / "ca.pem")
    as_server.load_cert_chain(certificates / f"server-{UPGRADED}.pem", certificates / f"server-{UPGRADED}.key")
    peer = HTTPSConnection("127.0.0.1", aged.port(REFILLED) + 1000, timeout=60, context=as_server)
    with closing(peer), pytest.raises((ssl.SSLError, ConnectionResetError)):  # noqa: PT012
        peer.connect()
        peer.sock.recv(1)

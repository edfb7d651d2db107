"""The guides to undo, kept versions, backups and security work on a cluster from ``init``, with TLS and users."""

import re
import shlex
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from fileserver.client import Client, DeniedError
from tests.runner import ROOT
from tests.support.deployment.guides import Reader, examples
from tests.support.prepared_servers import Site

pytestmark = [pytest.mark.full, pytest.mark.timeout(280)]


@pytest.fixture
def reader(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.chdir(tmp_path)
    with Site(tmp_path) as site:
        yield Reader(site, tmp_path)


@pytest.mark.usefixtures("released_only")
def test_the_first_undo_needs_no_preparation(reader):
    reader.add_user("anna", "--write undo-demo/")
    reader.log_in("anna")
    (block,) = examples("undo.md", "Undoing a mistake")
    assert reader.follow(block)[-1] == "call the bank"


@pytest.mark.usefixtures("released_only")
def test_an_ordinary_user_follows_the_guide_to_undo(reader):
    reader.run("quintet-fs keep photos/ --days 30")
    for user in "anna", "cleanup":
        reader.add_user(user, "--write photos/")

    def change(user, *lines):
        reader.log_in(user)
        for line in lines:
            reader.run(f"quintet-fs {line}")

    change("anna", f"write photos/cat.jpg {'c' * 48_213}", f"write photos/index.html {'i' * 512}")
    change("cleanup", "rm photos/cat.jpg", "write photos/index.html ''", "write photos/cleanup.log done")
    change("anna", f"write photos/dog.jpg {'d' * 51_877}")
    for block in examples("undo.md", "A script has damaged a folder"):
        reader.follow(block)
    assert reader.run("quintet-fs read photos/index.html") == "i" * 512

    change("cleanup", "write photos/index.html ''")
    change("anna", "write photos/index.html edited")
    (refused,) = examples("undo.md", "Somebody has changed a file since")
    reader.follow(refused, status=3)
    assert reader.run("quintet-fs read photos/index.html") == "edited"


@pytest.mark.usefixtures("released_only")
def test_an_admin_and_an_ordinary_user_follow_the_guide_to_kept_versions(reader):
    def follow(heading, page="versions.md"):
        for block in examples(page, heading):
            reader.follow(block)

    for user in "anna", "deploy":
        reader.add_user(user, "--write shop/")
    follow("Kept versions")
    follow("Rules")

    reader.log_in("anna")
    reader.run("""quintet-fs write shop/prices.json '{"tea": 3}'""")
    reader.run("""quintet-fs write shop/prices.json '{"tea": 4}'""")
    reader.run("quintet-fs write shop/index.html welcome")
    reader.replacements |= {"'2026-05-04 09:00'": "1", "24h": "1"}
    follow("The past")
    assert Path("yesterday/prices.json").read_text() == '{"tea": 3}'
    follow("After a mistaken delete", "undo.md")
    reader.run("quintet-fs write shop/prices.json broken")
    reader.run("quintet-fs write shop/debug.log started")
    follow("Going back in time")

    reader.log_in("deploy")
    reader.replacements["1208"] = reader.run("quintet-fs write shop/prices.json scrambled").strip()
    reader.log_in("admin")
    follow("After a stolen key", "undo.md")
    assert reader.run("quintet-fs read shop/prices.json") == '{"tea": 4}'
    reader.run("quintet-fs write shop/settings password")
    reader.run("quintet-fs write shop/settings nothing")
    follow("Purging")


def test_the_guide_to_backups_leads_from_one_cluster_to_the_next(reader, tmp_path):
    reader.run("quintet-fs keep shop/ --days 30")
    reader.add_user("anna", "--write shop/ --write old-shop/")
    reader.run("quintet-fs quota shop/ --bytes 10G")
    (adding,) = examples("backups.md", "Who may make backups")
    reader.tokens["backup"] = reader.follow(adding)[0].strip()
    for name, content in ("prices.json", '{"tea": 3}'), ("prices.json", '{"tea": 4}'), ("index.html", "hello"):
        reader.run(f"quintet-fs write shop/{name} '{content}'")

    reader.log_in("backup")
    for block in examples("backups.md", "Making backups")[:2]:
        reader.follow(block)
    reader.log_in("anna")
    reader.run("quintet-fs rm -r shop/")
    deleted, aside, overwriting = examples("restoring.md", "Getting some files back")
    reader.follow(deleted)
    reader.run("quintet-fs write shop/prices.json wrong")
    reader.follow(aside + overwriting)
    for folder in "shop", "old-shop":
        assert reader.run(f"quintet-fs read {folder}/prices.json") == '{"tea": 4}'

    (tmp_path / "new").mkdir()
    with Site(tmp_path / "new") as site:
        successor = Reader(site, tmp_path)
        successor.follow(examples("restoring.md", "Restoring a cluster")[0])
        successor.tokens = reader.tokens
        successor.log_in("anna")
        assert successor.run("quintet-fs read shop/prices.json --at 1") == '{"tea": 3}'


def test_an_admin_and_an_ordinary_user_follow_the_guides_to_users_quotas_and_encryption(reader, monkeypatch):
    (adding,) = examples("security.md", "Users and permissions")
    token = reader.follow(adding)[0].strip()
    Path("token.txt").write_text("5d81674d4726de28d9347ab676ad06b2b4da313b")
    Path("key.txt").write_text("b4da313b5d81674d4726de28d9347ab676ad06b2")
    for heading in ("Users", "Making a folder public", "Provisioning users"):
        reader.follow(*examples("security.md", heading))
    for heading in ("Quotas and request limits", "Request limits"):
        reader.follow(*examples("quotas.md", heading))
    reader.run("quintet-fs write conf/greeting hello")
    reader.run("quintet-fs write public/greeting welcome")
    reader.run("quintet-fs logout")
    assert reader.run("quintet-fs --ca ca.pem --servers 10.0.0.1:8080 read public/greeting") == "welcome"

    with monkeypatch.context() as prompt:
        prompt.setenv("QUINTET_TOKEN", token)
        assert "conf/" in reader.follow(*examples("security.md", "Logging in"))[1]
    status, (curl, _), _ = examples("encryption.md", "Encryption")[0]
    reader.follow([status])
    curl = curl.replace("10.0.0.1:8180", f"127.0.0.1:{reader.server.port + 100}").replace("TOKEN", token)
    assert subprocess.run([*curl.split(), "--noproxy", "*"], capture_output=True, check=True).stdout == b"hello"

    (code,) = re.findall(r"(?s)```python\n(.*?)```", (ROOT / "docs/encryption.md").read_text())
    exec(code.replace("10.0.0.1:8080", reader.server.address), names := {"token": token})
    with names["client"] as client:
        assert client.read("conf/greeting").content == b"hello"


@pytest.mark.usefixtures("patient_clients")
def test_an_admin_follows_the_guide_to_people(reader):
    def follow(heading):
        return reader.follow(examples("people.md", heading)[0])

    def reads(token):
        with Client(reader.server.address, tls=reader.site.tls, auth=("anna", token)) as client, suppress(DeniedError):
            return client.read("docs/contract.pdf").content == b"signed"
        return False

    reader.run("quintet-fs write docs/contract.pdf signed")
    reader.add_user("bob", "--read docs/")
    reader.add_user("nightly", "--backup")
    sent = reader.tokens["anna"] = follow("Somebody joins")[0].strip()
    reader.log_in("anna")
    own = reader.follow(examples("people.md", "Somebody joins")[1])[0].strip()
    assert (reader.run("quintet-fs read docs/contract.pdf"), reads(sent)) == ("signed", False)

    reader.log_in("admin")
    for heading in ("A team needs another folder", "A contractor gets 90 days", "Somebody leaves"):
        follow(heading)
    assert "carla expires 2090-06-" in reader.run("quintet-fs users")
    new = follow("A laptop is stolen")[1].strip()
    Path("key.txt").write_text("b4da313b5d81674d4726de28d9347ab676ad06b2")
    newest = follow("Rotating tokens and keys")[0].strip()
    assert [*map(reads, (own, new, newest))] == [False, True, True]

    follow("Who can read this?")
    ((pipeline, _),) = examples("people.md", "Which keys are stale?")[0]
    listing, query = pipeline.replace("2027", "2999").split(" | ", 1)
    stale = subprocess.run(shlex.split(query), input=reader.run(listing), capture_output=True, text=True, check=True)
    assert stale.stdout == "anna\n"

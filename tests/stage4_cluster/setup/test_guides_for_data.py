"""The guides to undo, kept versions, backups and security work on a cluster from ``init``, with TLS and users."""

import re
import subprocess
from pathlib import Path

import pytest

from fileserver.client import DeniedError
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


def test_an_admin_and_an_ordinary_user_follow_the_guide_to_security(reader, monkeypatch):
    adding, listing, publishing, *_ = examples("security.md", "Users")
    token = reader.follow(adding)[0].strip()
    reader.follow(listing + publishing)
    for block in examples("security.md", "Limits"):
        reader.follow(block)
    Path("key.txt").write_text("b4da313b5d81674d4726de28d9347ab676ad06b2")
    reader.follow(examples("security.md", "Rotating tokens and keys")[0])
    reader.run("quintet-fs write conf/greeting hello")
    reader.run("quintet-fs write public/greeting welcome")
    reader.run("quintet-fs logout")
    assert reader.run("quintet-fs --ca ca.pem --servers 10.0.0.1:8080 read public/greeting") == "welcome"

    with monkeypatch.context() as prompt:
        prompt.setenv("QUINTET_TOKEN", token)  # The old token, in its grace period.
        assert "conf/" in reader.follow(examples("security.md", "Logging in")[0])[1]
    status, (curl, _), _ = examples("security.md", "Encryption")[0]
    reader.follow([status])
    curl = curl.replace("10.0.0.1:8180", f"127.0.0.1:{reader.server.port + 100}").replace("TOKEN", token)
    assert subprocess.run([*curl.split(), "--noproxy", "*"], capture_output=True, check=True).stdout == b"hello"

    (code,) = re.findall(r"(?s)```python\n(.*?)```", (ROOT / "docs/security.md").read_text())
    exec(code.replace("10.0.0.1:8080", reader.server.address), names := {"token": token})
    with names["client"] as client:
        assert client.read("conf/greeting").content == b"hello"
        reader.log_in("admin")
        reader.follow(examples("security.md", "Revoking")[0])
        with pytest.raises(DeniedError):
            client.read("conf/greeting")

"""``restore`` picks the right backup, and ``health`` repeats its advice until that has been followed."""

import json
import re
from hashlib import sha256

import pytest

from fileserver.testing import cluster
from tests.product.clusters import eventually
from tests.support.programs import invoke, typed


def options_for(servers):
    token = servers.directory / "server-1/operator-token"
    return "--servers", servers.servers[0], "--user", "operator", "--token-file", token


def fs(servers, *words, status=0):
    result = invoke("fs", *options_for(servers), *words)
    assert result.returncode == status, result.stderr
    return (result.stdout + result.stderr).decode()


def restore_on_a_terminal(servers, backup, answer):
    return typed(answer, "fs", *map(str, options_for(servers)), "restore", str(backup))[0]


def back_up(servers, directory, *, is_recorded=True):
    """Return a new backup, and what the job has printed. An unrecorded one is as 0.12.0 has written it."""
    said = fs(servers, "backup", "--into", directory, "--keep", "2")
    backup = (directory / "latest").resolve()
    if not is_recorded:
        text = re.sub(rb"(?m)^cluster .*\n", b"", (backup / "manifest").read_bytes()[:-65])
        (backup / "manifest").write_bytes(text + sha256(text).hexdigest().encode() + b"\n")
    return backup, said


@pytest.mark.parametrize("is_recorded", [True, False])
def test_after_a_restore_the_job_goes_on_and_spares_the_old_backups(tmp_path, is_recorded):
    latest = tmp_path / "latest"
    with cluster() as old, cluster() as new, cluster() as third:
        fs(old, "write", "shop/orders", "1")
        earlier = [back_up(old, tmp_path, is_recorded=is_recorded)[0] for _ in range(3)][1:]
        assert sorted(tmp_path.glob("2*")) == earlier
        fs(new, "restore", latest)
        later, said = zip(*(back_up(new, tmp_path) for _ in range(3)), strict=True)
        assert sorted(tmp_path.glob("2*")) == [*earlier, *later[1:]]
        assert all(str(path) in said[-1] for path in earlier)
        nightly = invoke("fs", *options_for(new), "backup", "--into", tmp_path, "--keep", "2", "--json")
        assert (json.loads(nightly.stdout)["others"], nightly.stderr) == ([*map(str, earlier)], b"")

        fs(new, "restore", latest, "--only", "shop/")
        assert "warning" not in fs(third, "restore", "--check", latest)
        assert f"{earlier[1]} is a backup of another cluster" in fs(third, "restore", latest, status=2)
        fs(third, "restore", *([latest, "--yes"] if is_recorded else [later[-1]]))
        assert fs(third, "read", "shop/orders") == "1"


def test_an_unrecorded_backup_stays_in_a_directory_that_two_clusters_share(tmp_path):
    with cluster() as one, cluster() as other:
        for servers in (one, other):
            fs(servers, "write", "a", "1")
        unrecorded, _ = back_up(one, tmp_path, is_recorded=False)
        foreign, _ = back_up(other, tmp_path)
        own = [back_up(one, tmp_path)[0] for _ in range(3)]
        assert {*tmp_path.glob("2*")} == {unrecorded, foreign, *own[1:]}


@pytest.mark.parametrize(
    ("present", "asks"), [("--read=inbox/", True), ("--write=inbox/a/", True), ("--write=", False)]
)
def test_a_script_needs_yes_to_let_anyone_do_more(tmp_path, present, asks):
    backup = tmp_path / "backup"
    with cluster() as old, cluster() as new:
        for servers, permission in ((old, "--write=inbox/"), (new, present)):
            fs(servers, "users", "add", "root", "--admin", "")
            fs(servers, "users", "remove", "anyone")
            fs(servers, "users", "add", "anyone", permission)
        fs(old, "write", "inbox/a", "1")
        fs(old, "backup", backup)
        fs(new, "restore", "--check", backup)
        if asks:
            assert "write inbox/" in fs(new, "restore", backup, status=2)
            fs(new, "read", "inbox/a", status=1)
        fs(new, "restore", backup, *["--yes"] * asks)
        assert "nothing was changed" in fs(new, "restore", backup)


def test_restoring_after_a_playbook_has_backed_up_a_rebuilt_cluster(tmp_path, monkeypatch):
    latest = tmp_path / "latest"
    with cluster() as old:
        fs(old, "users", "add", "root", "--admin", "")
        fs(old, "users", "add", "gallery", "--write", "photos/")
        fs(old, "users", "key", "gallery")
        for number in range(5):
            fs(old, "write", f"photos/{number}", "photo")
        fs(old, "backup", "--into", tmp_path)
    real = latest.resolve()
    with cluster() as rebuilt, cluster(backup_age_max=1) as new:
        fs(rebuilt, "keep", "photos/", "--days", "30")
        fs(rebuilt, "mkdir", "photos/")
        fs(rebuilt, "backup", "--into", tmp_path)
        refusal = fs(new, "restore", latest, "--yes", status=2)
        assert str(real) in refusal
        assert str(latest.resolve()) in refusal
        fs(rebuilt, "write", "photos/test", "1")
        fs(rebuilt, "backup", "--into", tmp_path)
        assert str(real) in fs(new, "restore", latest, status=2)
        assert restore_on_a_terminal(new, latest, b"\n") == 2

        advice = fs(new, "restore", real)
        assert "lacks the S3 keys of gallery:" in advice
        assert "--service" in advice
        eventually(lambda: "no backup since the restore" in fs(new, "health"), "no backup is missed")
        assert "need an S3 key: gallery" in fs(new, "health")
        assert b"gallery" not in invoke("fs", "--servers", new.servers[0], "health").stdout
        monkeypatch.setenv("QUINTET_DIR", str(new.directory))
        assert b"need an S3 key: gallery" in invoke("fs", "health").stdout, "the server's machine has the operator"
        fs(new, "users", "key", "gallery")
        fs(new, "backup", "--into", tmp_path)
        assert "restore" not in fs(new, "health")


def test_health_reports_a_job_whose_command_has_never_succeeded(tmp_path):
    with cluster(backup_age_max=1) as servers:
        fs(servers, "users", "add", "root", "--admin", "")
        fs(servers, "users", "add", "job", "--backup")
        fs(servers, "write", "a", "red")
        fs(servers, "backup", "--into", tmp_path, "--then", "false", status=5)
        waiting = "health", "--wait", "1m"
        eventually(lambda: "no backup has succeeded" in fs(servers, *waiting), "the failing job isn't reported")
        assert "problem: no backup has succeeded" in fs(servers, "health", status=4)
        fs(servers, "backup", "--into", tmp_path, "--then", "true")
        assert "no backup has succeeded" not in fs(servers, *waiting)

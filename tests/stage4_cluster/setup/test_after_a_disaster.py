"""``restore`` picks the right backup, and ``health`` repeats its advice until that has been followed."""

import os
import subprocess

from fileserver.testing import cluster
from tests.product.clusters import eventually
from tests.support.clusters import program_command
from tests.support.programs import invoke


def options_for(servers):
    token = servers.directory / "server-1/operator-token"
    return "--servers", servers.servers[0], "--user", "operator", "--token-file", token


def fs(servers, *words, status=0):
    result = invoke("fs", *options_for(servers), *words)
    assert result.returncode == status, result.stderr
    return (result.stdout + result.stderr).decode()


def restore_on_a_terminal(servers, backup, answer):
    ours, theirs = os.openpty()
    with open(ours, "wb", buffering=0) as keyboard, open(theirs, "rb") as terminal:
        keyboard.write(answer)
        command = program_command("fs", *options_for(servers), "restore", backup)
        return subprocess.run(command, stdin=terminal, timeout=60, check=False).returncode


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
        refusal = fs(new, "restore", latest, status=2)
        assert str(real) in refusal
        assert str(latest.resolve()) in refusal
        fs(rebuilt, "write", "photos/test", "1")
        fs(rebuilt, "backup", "--into", tmp_path)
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

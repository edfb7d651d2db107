"""``bin/fs backup --then`` and ``--json``."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
from pathlib import Path

import pytest

from fileserver.backup.series import locked_series
from fileserver.cli.fs_commands.jobs import _refuse_costly_retry
from fileserver.client import Client
from fileserver.config import Address
from tests.support.clusters import program_command, program_environment
from tests.support.processes import Process
from tests.support.programs import Run, invoke, one_line
from tests.support.standalone import standalone_server


def last_backup(server: Address) -> str | None:
    with Client([server]) as client:
        return client.status()["last_backup"]


def backups_in(directory: Path) -> int:
    return len([*directory.glob("2*")])


def test_a_backup_counts_only_if_its_command_succeeds(fs: Run, alone: Address, tmp_path: Path) -> None:
    fs("write", "a", "red")
    for command, why in {"exit 3 # hush": "exited with 3", "kill -9 $$": "killed by signal 9"}.items():
        done = fs("backup", "--into", tmp_path, "--keep", "1", "--then", command)
        assert (done.returncode, why in done.stderr.decode(), b"hush" in done.stderr) == (5, True, False)
        assert (last_backup(alone), backups_in(tmp_path)) == (None, 1)
        assert (tmp_path / "latest/files/a").read_text() == "red"
    done = fs("backup", "--into", tmp_path, "--then", "test . -ef ../latest && cp files/a sent")
    assert (done.returncode, done.stderr, (tmp_path / "latest/sent").read_text()) == (0, b"", "red")
    assert last_backup(alone)
    assert fs("restore", "--check", tmp_path / "latest").returncode == 0


@pytest.mark.parametrize("command", ["echo more >>files/a", "rm files/a", 'rm -r "$PWD"'])
def test_a_command_that_spoils_the_backup_fails_and_displaces_no_other(fs: Run, tmp_path: Path, command: str) -> None:
    fs("write", "a", "red")
    fs("backup", "--into", tmp_path)
    first = (tmp_path / "latest").resolve()
    fs("write", "a", "green")
    done = fs("backup", "--into", tmp_path, "--keep", "1", "--then", command)
    assert (done.returncode, b"has changed or removed 1 file" in done.stderr) == (5, True)
    assert (first / "files/a").read_text() == "red"
    assert fs("backup", "--into", tmp_path).returncode == 0
    assert (tmp_path / "latest/files/a").read_text() == "green"


@pytest.mark.parametrize("replaces_cluster", [False, True])
@pytest.mark.parametrize("folders", [(), ("bucket/", "bucket/inner/")])
def test_an_empty_backup_is_not_sent_but_counts(
    fs: Run, tmp_path: Path, folders: tuple[str, ...], replaces_cluster: bool
) -> None:
    if replaces_cluster:
        fs("write", "a", "red")
        fs("backup", "--into", tmp_path)
    with standalone_server() as new, Client([new]) as client:
        for folder in folders:
            client.keep(folder)
            client.write(folder, b"")
        done = invoke("fs", "--servers", str(new), "backup", "--into", tmp_path, "--then", "touch ../sent", "--json")
        assert last_backup(new)
    assert (done.returncode, b"wasn't run" in done.stderr, (tmp_path / "sent").exists()) == (0, True, False)
    assert "error" not in json.loads(done.stdout)


@pytest.mark.parametrize(("name", "content"), [("empty", b""), ("../odd", b"x"), ("folder/", b"x"), ("kept/a", b"x")])
def test_a_backup_with_anything_else_is_sent(
    fs: Run, alone: Address, tmp_path: Path, name: str, content: bytes
) -> None:
    with Client([alone]) as client:
        client.keep("kept/")
        client.write(name, content)
        client.delete_all("kept/")
    assert fs("backup", "--into", tmp_path, "--then", "touch ../sent").returncode == 0
    assert (tmp_path / "sent").exists()


def test_the_command_does_not_run_while_latest_is_an_old_copy(fs: Run, alone: Address, tmp_path: Path) -> None:
    fs("write", "a", "red")
    (tmp_path / "latest").mkdir()  # As after scp -r, which follows symbolic links.
    arguments = "backup", "--into", tmp_path, "--then", "touch ../sent"
    done = fs(*arguments)
    assert (done.returncode, b"move it away" in done.stderr) == (5, True)
    assert ((tmp_path / "sent").exists(), last_backup(alone)) == (False, None)
    (tmp_path / "latest").rename(tmp_path / "moved")
    assert (fs(*arguments).returncode, (tmp_path / "sent").exists()) == (0, True)


def test_the_command_gets_no_credentials(alone: Address, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Client([alone]) as client:
        client.write("a", b"red")
        token = client.users.add("root", admin=[""])
    variables = {"QUINTET_USER": "root", "QUINTET_TOKEN": token, "QUINTET_TO_TOKEN": token, "RESTIC_PASSWORD": "own"}
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert invoke("fs", "--servers", str(alone), "backup", "--into", tmp_path, "--then", "env >../env").returncode == 0
    seen = (tmp_path / "env").read_text()
    assert (token in seen, "QUINTET_USER" in seen, "RESTIC_PASSWORD=own" in seen) == (False, False, True)


def test_json_describes_a_backup_file(fs: Run, tmp_path: Path) -> None:
    version = int(fs("write", "a", "red").stdout)
    described = json.loads(fs("backup", tmp_path / "file", "--json").stdout)
    counts = {"files": 1, "size": 3, "users": 0, "quotas": 0, "lost": []}
    assert described == {"path": str(tmp_path / "file"), "version": version, **counts}
    assert "needs standard output" in fs("backup", "-", "--json").stderr.decode()


@pytest.mark.full
def test_json_is_not_mixed_with_the_commands_output(fs: Run, alone: Address, tmp_path: Path) -> None:
    fs("write", "a", "red")
    command = program_command("fs", "--servers", str(alone), "backup", "--into", str(tmp_path), "--json")
    done = subprocess.run(
        [*command, "--then", "echo sending; false"], env=program_environment(), capture_output=True, check=False
    )
    described = json.loads(done.stdout)
    assert (done.returncode, done.stderr.splitlines()[0]) == (5, b"sending")
    assert (described["new_bytes"], "exited with 1" in described["error"]) == (3, True)
    assert (tmp_path / "latest").samefile(described["path"])


@pytest.mark.full
@pytest.mark.linux("/proc")
def test_a_signal_stops_the_commands_children_and_unlocks_the_directory(
    fs: Run, alone: Address, tmp_path: Path
) -> None:
    fs("write", "a", "red")
    child = shlex.join(["sh", "-c", "echo started; exec sleep 600"])
    command = program_command("fs", "--servers", str(alone), "backup", "--into", str(tmp_path), "--then", f"{child}; :")
    with Process(command, env=program_environment(), stdout=subprocess.PIPE) as backup:
        backup.stdout.readline()
        assert "another backup" in one_line(fs("backup", "--into", tmp_path))
        os.kill(backup.pid, signal.SIGTERM)
        assert not backup.stdout.read()  # The pipe closes only once the child is gone.
        assert backup.wait() == -signal.SIGTERM
    with locked_series(tmp_path, print):
        assert (last_backup(alone), backups_in(tmp_path)) == (None, 1)


def test_retries_of_a_failed_job_do_not_displace_earlier_nights(fs: Run, tmp_path: Path) -> None:
    version = int(fs("write", "a", "red").stdout)
    fs("backup", "--into", tmp_path)
    (tmp_path / "latest").resolve().rename(tmp_path / "2020-01-01T020000Z")
    for total in 1, 2, 3:
        _refuse_costly_retry("unit", tmp_path, total, version)
        fs("backup", "--into", tmp_path, "--then", "false")
    with pytest.raises(SystemExit, match="2"):
        _refuse_costly_retry("unit", tmp_path, 4, version)
    _refuse_costly_retry("unit", tmp_path, 5, version)

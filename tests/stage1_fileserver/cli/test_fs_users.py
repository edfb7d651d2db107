"""``bin/fs users`` and ``bin/fs quota``, and signing in."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from fileserver.client import Client, DeniedError
from fileserver.client.session import run
from fileserver.config import Address
from fileserver.model.commands import Proposal, SetBucket, SetUser
from fileserver.model.s3.buckets import BucketSettings
from tests.support.accounts import lines_without_uses, without_uses
from tests.support.programs import Run, invoke, on_terminal, one_line
from tests.support.s3.versioning import wait_until
from tests.support.standalone import standalone_server


@pytest.fixture
def root(fs: Run, alone: Address) -> Iterator[str]:
    """The token of the first user. At the end, there are no users again."""
    done = fs("users", "add", "root", "--admin", "")
    assert done.returncode == 0
    assert not done.stderr
    token = done.stdout.decode().strip()
    yield token
    with Client([alone], auth=("root", token)) as client:
        client.users.remove_all()


@pytest.fixture
def fs_as(fs: Run, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Run ``bin/fs`` as a user: the first argument is the name, the second one the token."""

    def run(user: str | Path, token: str | Path, *arguments: str | Path) -> subprocess.CompletedProcess[bytes]:
        monkeypatch.setenv("QUINTET_TOKEN", str(token))
        return fs("--user", user, *arguments)

    return run  # type: ignore[return-value]


def test_the_first_user_is_an_admin(fs: Run) -> None:
    done = fs("users", "add", "anna", "--read", "conf/")
    assert (done.returncode, done.stdout) == (2, b"")
    assert one_line(done) == "the first user has to be an admin of all files: bin/fs users add anna --admin ''"
    assert fs("users").stdout == b""


@pytest.mark.full
def test_a_users_life(fs: Run, fs_as: Run, root: str, tmp_path: Path) -> None:
    fs_as("root", root, "write", "conf/app", "1")
    fs_as("root", root, "write", "secret", "1")
    anna = (
        fs_as("root", root, "users", "add", "anna", "--read", "conf/", "--write", "conf/anna*").stdout.decode().strip()
    )
    assert fs_as("root", root, "users", "remove", "anyone").returncode == 0
    listed = lines_without_uses(fs_as("root", root, "users").stdout.decode())
    undated = [line.partition(" set 2")[0] for line in listed]
    assert undated == [
        "anna read conf/",
        "anna write conf/anna*",
        "anna token",
        "anna token-set-by root",
        "root admin ''",
        "root token",
    ]
    assert fs("read", "conf/app").returncode == 2
    assert fs_as("anna", anna, "read", "conf/app").stdout == b"1"
    assert fs_as("anna", anna, "write", "conf/anna", "1").returncode == 0
    assert fs_as("anna", anna, "write", "conf/app", "2").returncode == 2
    assert [line.split()[0] for line in fs_as("anna", anna, "list").stdout.splitlines()] == [b"conf/anna", b"conf/app"]
    assert one_line(fs_as("anna", anna, "backup", tmp_path / "own")).startswith("this needs a permission")
    new = fs_as("root", root, "users", "token", "anna").stdout.decode().strip()
    assert one_line(fs_as("anna", anna, "list")) == "there is no such user, or the token is wrong"
    assert fs_as("anna", new, "read", "conf/app").stdout == b"1"
    changed = fs_as("root", root, "users", "change", "anna", "--read", "secret*")
    assert changed.returncode == 0
    assert b"removed from anna: --read conf/" in changed.stderr
    assert fs_as("anna", new, "read", "secret").stdout == b"1"
    assert fs_as("anna", new, "read", "conf/app").returncode == 2
    assert fs_as("root", root, "users", "remove", "anna").returncode == 0
    assert fs_as("anna", new, "read", "secret").returncode == 2


def test_only_somebody_who_is_not_signed_in_is_told_to_sign_in(fs: Run, fs_as: Run, root: str, tmp_path: Path) -> None:
    anna = fs_as("root", root, "users", "add", "anna", "--write", "anna/").stdout.decode().strip()
    fs_as("root", root, "users", "remove", "anyone")
    (tmp_path / "large").write_bytes(bytes(5 << 20))
    for command in (("write", "x", "1"), ("read", "x"), ("put", tmp_path / "large", "x")):
        assert one_line(fs_as("anna", anna, *command)).endswith("that you don't have: ask an admin for it")
    assert "sign in" in one_line(fs("write", "x", "1"))


def test_odd_users_neither_break_nor_disguise_the_list(fs_as: Run, root: str, alone: Address) -> None:
    with Client([alone], auth=("root", root)) as client:
        run(client.session.call(Proposal((SetUser("a\ufff9b".encode(), b"read " + b"x" * 5000, exists=False),))))
    assert b"x" * 5000 in fs_as("root", root, "users").stdout
    assert b"a\\ufff9b read xxx" in on_terminal(80, "fs", "--servers", str(alone), "--user", "root", "users").stdout


def test_anyone_can_come_back_and_leaves_public_files(fs: Run, fs_as: Run, root: str, alone: Address) -> None:
    def make_public(*permissions: tuple[bytes, bytes]) -> None:
        with Client([alone], auth=("root", root)) as client:
            for bucket in (b"b/", b"c/"):
                own = tuple(each for each in permissions if each[1].startswith(bucket))
                run(client.session.call(Proposal((SetBucket(bucket, -1, BucketSettings({}, own).encoded),))))

    make_public((b"get", b"b/public/"), (b"get", b"c/one/"), (b"get", b"c/two/"))
    done = fs_as("root", root, "users", "remove", "anyone")
    make_public()
    assert (done.returncode, b"b/public/ stays public" in done.stderr) == (0, True)
    assert b"c/one/ stays public, like 1 more in that bucket" in done.stderr
    done = fs_as("root", root, "users", "add", "anyone", "--write", "inbox/")
    assert (done.returncode, done.stdout) == (0, b"")
    assert fs("write", "inbox/a", "1").returncode == 0


def test_a_restored_cluster_is_as_protected_as_before(fs: Run, fs_as: Run, root: str, tmp_path: Path) -> None:
    fs_as("root", root, "write", "secret", "1")
    fs_as("root", root, "quota", "logs/", "--files", "1")
    fs_as("root", root, "users", "remove", "anyone")
    done = fs_as("root", root, "backup", tmp_path / "backup")
    assert b" bytes), 1 user, 1 quota at version " in done.stdout
    with standalone_server() as new:
        done = invoke("fs", "--servers", str(new), "restore", tmp_path / "backup")
        assert b"1 file, 1 user, 1 quota restored, as they were at version " in done.stdout
        assert invoke("fs", "--servers", str(new), "read", "secret").returncode == 2
        assert invoke("fs", "--servers", str(new), "--user", "root", "read", "secret").stdout == b"1"
        assert invoke("fs", "--servers", str(new), "--user", "root", "quota").stdout == b"logs/ 0 0 0 1\n"
    fs_as("root", root, "quota", "logs/", "--none")


def test_where_tokens_come_from(fs: Run, root: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "token"
    file.write_text(f"{root}\n")
    assert fs("--user", "root", "--token-file", file, "users").returncode == 0
    assert one_line(fs("--user", "root", "--token-file", tmp_path / "no", "users")).startswith("--token-file: ")
    assert one_line(fs("--user", "root", "users")).startswith("the token of root is missing: ")
    monkeypatch.setenv("QUINTET_USER", "root")
    monkeypatch.setenv("QUINTET_TOKEN_FILE", str(file))
    assert fs("users").returncode == 0
    monkeypatch.delenv("QUINTET_TOKEN_FILE")
    assert "operator-token" in one_line(fs("--user", "operator", "users"))


def test_quotas(fs: Run, alone: Address) -> None:
    assert fs("quota", "q/", "--bytes", "1K", "--files", "2").returncode == 0
    assert fs("write", "q/a", "1234").returncode == 0
    assert fs("quota").stdout == b"q/ 4 1024 1 2\n"
    assert on_terminal(80, "fs", "--servers", str(alone), "quota").stdout == b"q/ 4 of 1,024 bytes, 1 of 2 files\r\n"
    assert one_line(fs("write", "q/b", content=b"x" * 1021)).startswith("the quota for such files is used up")
    assert fs("quota", "q/", "--bytes", "2000").returncode == 0
    assert fs("quota").stdout == b"q/ 4 2000 1 2\n"
    assert one_line(fs("quota", "q/", "--bytes", "much")).startswith("--bytes: 'much' isn't a size such as 500M")
    assert fs("quota", "q/", "--none").returncode == 0
    assert fs("quota").stdout == b""


def test_the_client_library(alone: Address, root: str) -> None:
    with Client([alone], auth=("root", root)) as admin:
        token = admin.users.add("anna", read=["conf/"], requests_per_second=100)
        admin.users.remove("anyone")
        with Client([alone], auth=("anna", token)) as anna, Client([alone]) as stranger:
            assert [(user.name, user.read) for user in anna.users.list()] == [("anna", (b"conf/",))]
            for client in (anna, stranger):
                with pytest.raises(DeniedError):
                    client.write("conf/x", b"")
        with Client([alone], auth=lambda _: ("anna", "wrong")) as wrong, pytest.raises(DeniedError):
            wrong.list()


def test_a_star_does_not_remove_all_users(fs_as: Run, root: str) -> None:
    assert fs_as("root", root, "users", "remove", "*").returncode == 2
    assert b"root admin" in fs_as("root", root, "users").stdout


@pytest.mark.parametrize("name", ["\u0647\u200c\u0627", "\U0001f469\u200d\U0001f4bb", "\ue000", "\ufffd"])
def test_the_client_accepts_every_name_that_servers_do(fs_as: Run, root: str, name: str) -> None:
    token = fs_as("root", root, "users", "add", name, "--read", "").stdout.decode().strip()
    assert fs_as(name, token, "list").returncode == 0
    assert fs_as("root", root, "users", "remove", name).returncode == 0


def test_secrets_are_listed_without_their_values_and_revoked(fs_as: Run, root: str) -> None:
    def fs(*words: str) -> str:
        done = fs_as("root", root, "users", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout.decode().strip()

    def anna() -> dict:
        return without_uses(json.loads(fs("--json").splitlines()[0]))

    began = datetime.now(UTC) - timedelta(minutes=1)
    old, key = fs("add", "anna", "--read", "a/"), fs("key", "anna")
    new = fs("token", "anna", "--keep-old", "2h")
    listed, (overlap,) = anna(), anna()["old_secrets"]
    dates = [*map(datetime.fromisoformat, (overlap["set"], listed["key_set"], listed["token_set"], overlap["ends"]))]
    assert began < dates[0] <= dates[1] <= dates[2]
    assert abs(dates[3] - dates[2] - timedelta(hours=2)) < timedelta(minutes=1)
    assert (listed["has_key"], overlap["kind"], listed["join_tokens"]) == (True, "token", None)
    kinds = [line.split()[1] for line in fs().splitlines() if line.startswith("anna ")]
    assert kinds == ["read", "token", "token-set-by", "key", "key-set-by", "old-token"]
    assert not any(secret in fs() + fs("--json") for secret in (old, key, new))
    for words in ((), ("anna", "--all"), ("*",), ("",), ("nobody",)):
        assert fs_as("root", root, "users", "revoke", *words).returncode == 2
    assert fs_as("anna", old, "list").returncode == 0
    fs("revoke", "anna", "--keys")
    assert anna() == listed | {"has_key": False, "key_set": None, "key_set_by": None, "old_secrets": []}
    assert [fs_as("anna", token, "list").returncode for token in (old, new)] == [2, 0]


def test_a_restore_keeps_the_dates_and_says_whom_it_lets_in(fs_as: Run, root: str, tmp_path: Path) -> None:
    for words in (("add", "anna", "--admin", "a/"), ("add", "ben", "--read", "b/"), ("key", "anna")):
        assert fs_as("root", root, "users", *words).returncode == 0
    assert fs_as("root", root, "users", "add", "anyone", "--write", "").returncode == 0
    wait_until(lambda: b"root token-used " in fs_as("root", root, "users").stdout)
    assert fs_as("root", root, "backup", "--with-keys", tmp_path / "backup").returncode == 0
    with standalone_server() as new:
        said = invoke("fs", "--servers", str(new), "restore", tmp_path / "backup").stderr.decode()
        listed = invoke("fs", "--servers", str(new), "--user", "root", "users").stdout
    assert "the admins are now: anna (folder admin), root\n" in said
    assert "replaced after the backup work again" in said
    assert "anyone may: write ''\n" in said
    assert b"anna key set 2" in listed
    assert listed == fs_as("root", root, "users").stdout


@pytest.mark.parametrize("words", ["--bytes 1G", "--files 0", "--none", "q/ --bytes 1G --none"])
def test_quota_ignores_no_option(fs: Run, words: str) -> None:
    fs("quota", "q/", "--files", "2")
    assert fs("quota", *words.split()).returncode == 2
    assert fs("quota").stdout == b"q/ 0 0 0 2\n"

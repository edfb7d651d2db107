"""Tokens and keys that an admin has chosen, with ``--from``."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from random import Random

import pytest

from fileserver.client import BadRequestError, Client, DeniedError
from fileserver.client.access.chosen_secrets import check_secret
from fileserver.config import Address
from tests.support.programs import Run, one_line
from tests.support.without_raft import server_without_raft

ROOT, FIRST, SECOND = (Random(seed).randbytes(16).hex() for seed in range(3))


@pytest.fixture
def file(fs: Run, alone: Address, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A file with `FIRST`, as Windows would save it. ``bin/fs`` signs in as an admin, who was added twice."""
    for _ in range(2):
        done = fs("users", "add", "root", "--admin", "", "--from", "-", content=f"{ROOT}\n".encode())
        assert (done.returncode, done.stdout) == (0, b"")
    monkeypatch.setenv("QUINTET_USER", "root")
    monkeypatch.setenv("QUINTET_TOKEN", ROOT)
    (tmp_path / "secret").write_text(f"{FIRST}\r\n", "utf-8-sig")
    yield tmp_path / "secret"
    with Client([alone], auth=("root", ROOT)) as client:
        client.users.remove_all()


def test_provisioning_can_be_repeated(fs: Run, alone: Address, file: Path) -> None:
    add = "users", "add", "anna", "--write", "a/", "--from", file
    assert fs(*add).returncode == 0
    with Client([alone], auth=("anna", FIRST)) as anna:
        anna.write("a/1", b"")
        for arguments in (add, ("users", "token", "anna", "--from", file), ("users", "key", "anna", "--from", file)):
            done = fs(*arguments)
            assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")
        anna.write("a/1", b"")
        assert "with another token or other permissions" in one_line(fs(*add, "--backup"))

        file.write_text(SECOND)
        for _ in range(2):
            assert fs("users", "token", "anna", "--from", file, "--keep-old", "1h").returncode == 0
        anna.write("a/1", b"")
        assert fs("users", "token", "anna", "--from", file).returncode == 0
        with pytest.raises(DeniedError, match="token"):
            anna.read("a/1")


def test_a_limited_admin_of_a_folder_can_repeat_it_too(fs: Run, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    token = fs("users", "add", "anna", "--admin", "a/", "--requests", "900").stdout.decode()
    monkeypatch.setenv("QUINTET_USER", "anna")
    monkeypatch.setenv("QUINTET_TOKEN", token)
    add = "users", "add", "app", "--read", "a/", "--from", file
    assert [fs(*add, *more).returncode for more in ((), (), ("--requests", "900"))] == [0] * 3
    assert "with another token or other permissions" in one_line(fs(*add, "--requests", "5"))


def test_bad_files_change_nothing(fs: Run, file: Path) -> None:
    file.write_text("")
    for command in (("add", "anna"), ("token", "root"), ("key", "root")):
        assert "has 0 characters" in one_line(fs("users", *command, "--from", file))
    assert one_line(fs("users", "token", "root", "--from", file.with_name("none"))).endswith(
        "No such file or directory"
    )
    assert fs("users", "key", "root", "--none", "--keep-old", "1h").returncode == 2
    assert fs("users", "add", "anna", "--certificate", "--from", file).returncode == 2
    assert b"anna" not in fs("users").stdout


@pytest.mark.parametrize(
    "secret",
    [
        "hunter2",
        "x" * 40,
        "password" * 4,
        "changeme123" * 3,
        "abcdefghijklmnopqrstuvwxyz",
        "0123456789abcdef" * 2,
        f"{FIRST}\n{SECOND}",
        f"{FIRST}\N{EURO SIGN}",
        f"{FIRST}.{SECOND}",
        FIRST + SECOND * 4,
    ],
)
def test_weak_and_unusable_tokens_are_refused_without_being_shown(secret: str) -> None:
    with pytest.raises(BadRequestError, match="openssl rand") as refusal:
        check_secret(secret, is_key=False)
    assert secret not in str(refusal.value)


def test_random_secrets_are_accepted() -> None:
    for seed in range(2000):
        check_secret(Random(seed).randbytes(10 + seed % 20).hex(), is_key=False)
    check_secret(f"{FIRST}/+.:=", is_key=True)


@pytest.mark.usefixtures("file")
def test_a_token_from_standard_input_is_not_taken_for_content(fs: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUINTET_TOKEN")
    token = f"\ufeff{ROOT}\r\n".encode()
    assert fs("--token-file", "-", "write", "piped", "text", content=token).returncode == 0
    assert "standard input is closed" in one_line(fs("--token-file", "-", "write", "piped", content=token))
    assert fs("--token-file", "-", "read", "piped", content=token).stdout == b"text"


@pytest.mark.parametrize("kind", ["token", "key"])
def test_a_revoked_secret_is_refused_but_one_in_its_overlap_is_not(kind: str) -> None:
    first = "3f9a1c77b2e04d5f8a6b91c2d3e4f5a6b7c8d9e0"
    with server_without_raft() as server, Client(server.servers) as anonymous:
        anonymous.users.add("root", admin=[""], token=ROOT)
        with Client(server.servers, auth=("root", ROOT)) as root:
            root.users.add("anna", read=["a/"])
            replace = partial(getattr(root.users, f"new_{kind}"), "anna")
            replace(**{kind: first})
            replace(keep_old_seconds=3600)
            replace(**{kind: first})
            replace()
            with pytest.raises(BadRequestError, match=f"this {kind} of anna was revoked"):
                replace(**{kind: first})
            root.users.remove("anna")
            with pytest.raises(BadRequestError, match="was revoked"):
                root.users.add("anna", read=["a/"], token=first)

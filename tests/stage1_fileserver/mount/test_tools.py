"""git, rsync and tar, with one machine checking what the other has written."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.clusters import noise

pytestmark = pytest.mark.full


def run(directory: Path, *command: str | Path) -> str:
    if shutil.which(command[0]) is None:
        pytest.skip(f"{command[0]} isn't installed")
    settings = {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1", "PATH": os.environ["PATH"]}
    settings |= {f"GIT_{who}_{what}": "anna" for who in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")}
    done = subprocess.run(command, cwd=directory, env=settings, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    root = tmp_path / "tree"
    for number, size in enumerate((0, 1, 4096, 5000, 300_000, 20, 30, 40)):
        path = root / f"folder {number % 3}" / ("deep/er" if number % 2 else "") / f"filé-{number}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(noise(number, size))
        path.chmod((0o644, 0o755, 0o400)[number % 3])
        os.utime(path, ns=(0, 1_600_000_000_123_456_789 + number * 10**9))
    (root / "empty").mkdir(0o700)
    (root / "link").symlink_to("../outside")
    for directory, _, _ in os.walk(root):  # rsync doesn't set a time that is right to the second already.
        os.utime(directory, (0, 1_600_000_000))
    return root


def test_tar_restores_a_tree_exactly(a: Path, b: Path, tree: Path, tmp_path: Path) -> None:
    run(tree, "tar", "-c", "--format=posix", "-f", tmp_path / "tree.tar", ".")
    assert run(a, "tar", "-xpf", tmp_path / "tree.tar") == ""
    for place in (a, b):
        assert run(place, "tar", "--compare", "-f", tmp_path / "tree.tar") == ""
        assert run(place, "tar", "-cf", tmp_path / "again.tar", ".") == ""  # It would report times that move.


@pytest.mark.parametrize("option", ["--inplace", "--temp-dir={}/spare"])
def test_a_second_rsync_has_nothing_to_do(a: Path, b: Path, tree: Path, option: str) -> None:
    (a / "spare").mkdir()
    run(a, "rsync", "-a", option.format(a), f"{tree}/", "copy")
    compare = ("rsync", "-a", "--dry-run", "--checksum", "--itemize-changes", "--delete", f"{tree}/", "copy")
    assert run(b, *compare) == ""
    with (tree / "folder 1/filé-4").open("r+b") as file:
        file.write(b"changed")
    shutil.rmtree(tree / "folder 0")
    run(b, "rsync", "-a", "--no-whole-file", "--delete", option.format(b), f"{tree}/", "copy")
    assert run(b, *compare) == ""
    # Another machine's edit looks like a replacement, and so renews the time of the file's directory.
    assert run(a, *compare, "--omit-dir-times") == ""


def test_two_machines_take_turns_in_a_git_repository(a: Path, b: Path, tree: Path) -> None:
    for command in ("init -q -b main", "add .", "commit -qm first"):
        run(tree, "git", *command.split())
    run(a, "git", "clone", "-q", "--template=", f"file://{tree}", ".")
    assert run(b, "git", "status", "--porcelain") == ""
    for command in ("switch -qc other", "mv link renamed", "commit -qm second"):
        run(b, "git", *command.split())
    (a / "new").write_text("new")
    for command in ("switch -q main", "add new", "commit -qm third", "merge -q --no-edit other", "gc -q"):
        run(a, "git", *command.split())
    assert run(b, "git", "fsck", "--strict", "--no-dangling") == ""
    assert run(b, "git", "status", "--porcelain") == ""
    assert run(b, "git", "rev-list", "--count", "HEAD") == "4\n"

"""``bin/fs backup --into`` and ``restore`` of its directories, with in-memory servers."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from fileserver.backup.series import locked_series
from tests.support.ports import free_cluster
from tests.support.programs import Run, invoke, one_line
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full

LARGE = os.urandom(300_000)


def test_backups_share_content_and_can_be_opened_and_restored(fs: Run, tmp_path: Path) -> None:
    fs("write", "docs/large", content=LARGE)
    fs("write", "docs/small", "red")
    assert fs("backup", "--into", str(tmp_path)).returncode == 0
    first = (tmp_path / "latest").resolve()
    fs("write", "docs/small", "green")
    done = fs("backup", "--into", str(tmp_path), "--keep", "2")
    assert (done.returncode, done.stderr, done.stdout.endswith(b"; 5 bytes are new\n")) == (0, b"", True)
    assert (first / "files/docs/small").read_text() == "red"
    assert (first / "files/docs/large").samefile(tmp_path / "latest/files/docs/large")
    shutil.rmtree(first)
    with standalone_server() as new:
        assert invoke("fs", "--servers", str(new), "restore", str(tmp_path / "latest")).returncode == 0
        assert invoke("fs", "--servers", str(new), "read", "docs/large").stdout == LARGE
    assert "DIR/latest" in one_line(fs("restore", "--check", str(tmp_path)))
    assert "this is one backup" in one_line(fs("backup", "--into", str(tmp_path / "latest")))
    shutil.rmtree(tmp_path / "latest/files/docs")
    done = fs("restore", "--check", str(tmp_path / "latest"))
    assert (done.returncode, b"files/docs/large" in done.stderr, b"files/docs/small" in done.stderr) == (2, True, True)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
@pytest.mark.parametrize(("options", "owner"), [((), 1234), (("--with-keys",), 0)])
def test_root_adds_to_the_series_of_a_user(fs: Run, tmp_path: Path, options: tuple[str, ...], owner: int) -> None:
    def owners() -> set[int]:
        return {each.stat().st_uid for each in (tmp_path / "latest", *(tmp_path / "latest").rglob("*"))}

    os.chown(tmp_path, 1234, 1234)
    fs("write", "docs/small", "red")
    assert fs("backup", "--into", str(tmp_path)).returncode == 0
    assert owners() == {0}  # To own the directory is no permission to read the cluster.
    for each in tmp_path.rglob("*"):
        os.chown(each, 1234, 1234)
    fs("write", "docs/small", "green")
    done = fs("backup", "--into", str(tmp_path), *options)
    assert (done.returncode, owners(), b"belongs to the user 1234" in done.stderr) == (0, {owner}, bool(owner))


def test_a_backup_fails_if_latest_stays_an_earlier_one(fs: Run, tmp_path: Path) -> None:
    assert fs("backup", "--into", tmp_path / "a").returncode == 0
    shutil.copytree(tmp_path / "a", tmp_path / "b")  # This turns the link into a directory.
    assert fs("backup", "--into", tmp_path / "b").returncode == 5
    shutil.rmtree(tmp_path / "b/latest")
    assert fs("backup", "--into", tmp_path / "b").returncode == 0


def test_a_second_job_is_refused(fs: Run, tmp_path: Path) -> None:
    with locked_series(tmp_path, print):
        assert "another backup" in one_line(fs("backup", "--into", str(tmp_path)))
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize(
    "words",
    ["", "X --into X", "X --keep 1", "--into X --keep 0", "--into X --overwrite", "X --then true", "--into X --then="],
)
def test_options_that_do_not_fit_are_refused(fs: Run, tmp_path: Path, words: str) -> None:
    assert fs("backup", *words.replace("X", str(tmp_path / "x")).split()).returncode == 2
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize("into", ["existing", "existing/new/series"])
def test_a_failed_backup_removes_only_the_directories_that_it_created(tmp_path: Path, into: str) -> None:
    (tmp_path / "existing").mkdir()
    nobody = free_cluster(1).servers[0].client
    done = invoke("fs", "--servers", str(nobody), "--timeout", "0.2", "backup", "--into", tmp_path / into)
    assert done.returncode == 4
    assert [*tmp_path.rglob("*")] == [tmp_path / "existing"]

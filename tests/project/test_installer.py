"""The parts of ``bin/install`` that need no package index. ``test_installation.py`` runs all of it."""

import subprocess
from pathlib import Path

import pytest

from bin._install import LAB_PROGRAMS, name_of_release, remove_lab_links, remove_unused
from bin._make_environment import this_python
from tests.support.clusters import ROOT
from tests.support.processes import Process

pytestmark = [pytest.mark.full, pytest.mark.linux("bin/install")]


def environments(directory: Path, *names: str) -> list[Path]:
    for name in names:
        (directory / name).mkdir()
        (directory / name / "pyvenv.cfg").touch()
    return [directory / name for name in names]


def test_releases_stay_while_they_are_in_use(tmp_path: Path) -> None:
    """A server starts its gateway and imports modules long after its own start."""
    _old, in_use, previous, new = environments(tmp_path, *(f"0.{minor}.0-0123456789ab" for minor in range(5, 9)))
    command = [in_use / "bin/python", "-c", "echo; read -r line"]
    with Process(command, executable="sh", stdin=subprocess.PIPE, stdout=subprocess.PIPE) as running:
        running.stdout.readline()
        remove_unused(tmp_path, {previous, new})
    assert {*tmp_path.iterdir()} == {in_use, previous, new}


def test_only_releases_are_removed(tmp_path: Path) -> None:
    _ours, *theirs = environments(
        tmp_path, name_of_release(this_python()), "tools", "1.2.0", "0.5.0-0123456789ab.saved"
    )
    notes, link = tmp_path / "notes", tmp_path / "0.5.0-0123456789ab"
    notes.mkdir()
    link.symlink_to("tools")
    remove_unused(tmp_path, set())
    assert {*tmp_path.iterdir()} == {*theirs, notes, link}


@pytest.mark.parametrize("folder", ["bin", "opt/bin"])
def test_the_links_to_the_labs_programs_are_removed(tmp_path: Path, folder: str) -> None:
    prefix, on_path = tmp_path / "opt", tmp_path / folder
    (prefix / "bin").mkdir(parents=True)
    on_path.mkdir(exist_ok=True)
    for name in ("quintet-fs", *LAB_PROGRAMS):
        (prefix / "bin" / name).symlink_to(prefix / "current/bin" / name)
        if on_path != prefix / "bin":
            (on_path / name).symlink_to(prefix / "bin" / name)
    remove_lab_links(prefix, on_path)
    assert {*on_path.iterdir(), *(prefix / "bin").iterdir()} == {on_path / "quintet-fs", prefix / "bin/quintet-fs"}


def test_other_programs_with_the_labs_names_stay(tmp_path: Path) -> None:
    (tmp_path / "quintet-bench").symlink_to(ROOT / "bin/bench")
    (tmp_path / "quintet-simulate").symlink_to(tmp_path / "another-prefix/bin/quintet-simulate")
    (tmp_path / "quintet-torture").touch()
    remove_lab_links(tmp_path / "opt", tmp_path)
    assert sorted(path.name for path in tmp_path.iterdir()) == [*LAB_PROGRAMS]


@pytest.mark.parametrize("make", [Path.touch, Path.mkdir, lambda path: path.symlink_to("releases/2026-05-01")])
def test_the_prefix_of_another_program_is_refused(tmp_path: Path, make) -> None:
    make(tmp_path / "current")
    command = [ROOT / "bin/install", "--prefix", tmp_path, "--bin", tmp_path / "bin"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, [*tmp_path.iterdir()]) == (2, [tmp_path / "current"])
    assert "current doesn't lead to a release of Quintet; move it away" in done.stderr


@pytest.mark.parametrize(("prefix", "expected"), [("", "the path is empty"), ("file/opt", "Not a directory")])
def test_an_unusable_prefix(tmp_path: Path, prefix: str, expected: str) -> None:
    (tmp_path / "file").touch()
    command = [ROOT / "bin/install", "--prefix", prefix, "--bin", "bin"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert expected in done.stderr.splitlines()[-1]
    assert [path.name for path in tmp_path.iterdir()] == ["file"]

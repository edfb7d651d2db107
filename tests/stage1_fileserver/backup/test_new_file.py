"""Files that are complete or don't appear."""

from __future__ import annotations

import errno
import os
import stat
from contextlib import nullcontext
from pathlib import Path

import pytest

from fileserver.backup.new_file import new_file


def test_a_file_appears_when_it_is_complete(tmp_path: Path) -> None:
    path = tmp_path / "file"
    with new_file(path, replace=False) as file:
        file.write(b"x")
        assert not path.exists()
    assert path.read_bytes() == b"x"
    assert [*tmp_path.iterdir()] == [path]


@pytest.mark.parametrize("error", [OSError, KeyboardInterrupt])
def test_nothing_is_left_after_an_error(tmp_path: Path, error: type[BaseException]) -> None:
    with pytest.raises(error), new_file(tmp_path / "file", replace=False):
        raise error
    assert [*tmp_path.iterdir()] == []


def test_the_remains_of_a_killed_process_are_removed_but_not_those_of_a_running_one(tmp_path: Path) -> None:
    others = {"file.notes.part", "other.0123abcd.part"}
    for name in "file.0123abcd.part", *others:
        (tmp_path / name).write_bytes(b"x")
    with new_file(tmp_path / "file", replace=True) as slow:
        slow.write(b"slow")
        slow.flush()
        with new_file(tmp_path / "file", replace=True):
            pass
    assert {each.name for each in tmp_path.iterdir()} == {"file", *others}
    assert (tmp_path / "file").read_bytes() == b"slow"


def test_a_file_is_replaced_only_if_asked(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"old")
    with pytest.raises(FileExistsError, match="exists already"), new_file(path, replace=False):
        pass
    with pytest.raises(KeyboardInterrupt), new_file(path, replace=True):
        raise KeyboardInterrupt
    assert path.read_bytes() == b"old"
    with new_file(path, replace=True) as file:
        file.write(b"new")
    assert path.read_bytes() == b"new"


def test_a_file_that_appears_in_the_meantime_stays(tmp_path: Path) -> None:
    path = tmp_path / "file"
    with pytest.raises(FileExistsError), new_file(path, replace=False):
        path.write_bytes(b"other")
    assert path.read_bytes() == b"other"
    assert [*tmp_path.iterdir()] == [path]


@pytest.mark.parametrize("replace", [False, True])
def test_only_regular_files_are_replaced(tmp_path: Path, replace: bool) -> None:
    for path in (Path("/dev/null"), tmp_path):
        with pytest.raises(FileExistsError, match="isn't a regular file"), new_file(path, replace=replace):
            pass


def test_a_missing_directory_is_named(tmp_path: Path) -> None:
    path = tmp_path / "missing" / "file"
    with pytest.raises(FileNotFoundError) as caught, new_file(path, replace=False):
        pass
    assert caught.value.filename == str(path)


@pytest.mark.parametrize("number", [errno.EIO, errno.EROFS, errno.ESTALE, errno.EINVAL], ids=errno.errorcode.get)
def test_a_failed_flush_of_the_directory_is_an_error_unless_it_is_unsupported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    def flush(descriptor: int) -> None:
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fsync", flush)
    outcome = nullcontext() if number == errno.EINVAL else pytest.raises(OSError, match=os.strerror(number))
    with outcome, new_file(tmp_path / "file", replace=False):
        pass

"""Files that are complete or don't appear."""

from __future__ import annotations

import errno
import os
import stat
from contextlib import nullcontext
from pathlib import Path

import pytest

from fileserver.config import Address
from fileserver.host.durable_file import new_file, write_durably
from fileserver.local_cluster import login_file, registry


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
@pytest.mark.usefixtures("flushes_with_fsync")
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


AS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")


def rights(path: Path) -> tuple[int, int, int]:
    found = path.stat()
    return found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)


@pytest.mark.parametrize(
    ("old", "for_new_files", "expected"),
    [(0o600, 0o666, 0o600), (0o664, 0o644, 0o664), (0o640, 0o600, 0o640), (0o644, 0o600, 0o600)],
    ids=["private", "shared", "secret of a group", "exposed secret"],
)
def test_a_replaced_file_keeps_its_mode(tmp_path: Path, old: int, for_new_files: int, expected: int) -> None:
    (path := tmp_path / "file").touch()
    path.chmod(old)
    write_durably(path, "new", for_new_files)
    assert (path.read_text(), rights(path)[2]) == ("new", expected)


def test_another_group_does_not_get_the_rights_of_the_old_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_arguments: int) -> None:
        raise PermissionError

    (path := tmp_path / "file").touch()
    path.chmod(0o664)
    monkeypatch.setattr(os, "fchown", refuse)
    write_durably(path, "new")
    assert rights(path)[2] == 0o644


@AS_ROOT
@pytest.mark.parametrize(("directory_mode", "owner"), [(0o755, 4242), (0o1777, 0)], ids=["own", "planted"])
def test_a_replaced_file_keeps_its_owner_unless_anybody_could_have_made_it(
    tmp_path: Path, directory_mode: int, owner: int
) -> None:
    (directory := tmp_path / "directory").mkdir()
    directory.chmod(directory_mode)
    (path := directory / "file").touch(0o600)
    os.chown(path, 4242, 4242)
    write_durably(path, "new", 0o600)
    assert rights(path) == (owner, owner, 0o600)


@AS_ROOT
def test_what_root_creates_in_a_users_home_belongs_to_the_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (home := tmp_path / "home").mkdir()
    os.chown(home, 4242, 4242)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(home / ".config"))
    monkeypatch.setenv("XDG_STATE_HOME", str(home / ".local/state"))
    login_file.save(login_file.Login((Address("127.0.0.1", 1),)), "an authority")
    registry.remember(tmp_path, (), ())
    assert {*map(rights, (home / ".config/quintet").iterdir())} == {(4242, 4242, 0o600)}
    assert {rights(each) for each in home.rglob("*") if each.is_dir()} == {(4242, 4242, 0o700)}
    assert (home / ".local/state/quintet").is_dir()

"""Renaming and removing, above all while writes are unsaved or another machine does the same."""

from __future__ import annotations

import errno
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier, Event

import pytest

from fileserver.model.commands import BY_PREFIX_FILES_MAX
from fileserver.mount.listings import PAGE_FILES
from tests.support.mounts import error_of


def names_in(client, folder):
    return [each.name.decode().removeprefix(folder) for each in client.list(folder)]


@pytest.mark.full
def test_a_deleted_log_is_read_up_to_the_last_own_append(a, client, folder):
    (a / "log").write_bytes(b"first;")
    with (a / "log").open("rb", buffering=0) as reader, (a / "log").open("ab", buffering=0) as writer:
        writer.write(b"ours;")
        client.append(folder + "log", b"theirs;")
        writer.write(b"last;")
        client.delete(folder + "log")
        assert reader.read() == b"first;ours;theirs;last;"


@pytest.mark.full
def test_unsaved_writes_never_reach_the_file_that_has_replaced_theirs(a, client, folder):
    with open(a / "file", "wb", buffering=0) as old:
        old.write(b"old and longer")
        (a / "download").write_bytes(b"new")
        os.rename(a / "download", a / "file")
        old.write(b"!")
    assert client.read(f"{folder}file").content == b"new"


def test_a_removed_directory_does_not_come_back_with_a_late_save(a, client, folder):
    (a / "lock.tmp").mkdir()
    with open(a / "lock.tmp/owner", "wb", buffering=0) as file:
        file.write(b"unsaved")
        os.rename(a / "lock.tmp", a / "lock")
        shutil.rmtree(a / "lock")
    assert names_in(client, folder) == [""]


def test_a_rename_before_the_close_publishes_what_was_written(a, b):
    with open(a / "draft", "wb", buffering=0) as file:
        file.write(b"first")
        os.rename(a / "draft", a / "final")
        assert (b / "final").read_bytes() == b"first"
        file.write(b", second")
    assert os.listdir(b) == ["final"]
    assert (b / "final").read_bytes() == b"first, second"


def test_an_unlinked_file_works_until_it_is_closed(a, b):
    (b / "file").write_bytes(b"saved content")
    with open(a / "file", "r+b", buffering=0) as file:
        os.unlink(a / "file")
        (b / "file").write_bytes(b"another")
        file.truncate(5)
        os.fchmod(file.fileno(), 0o600)
        os.pwrite(file.fileno(), b"!", 6)
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        status = os.fstat(file.fileno())
        assert (file.read(), status.st_nlink, status.st_mode & 0o777) == (b"saved\0!", 0, 0o600)
    assert (a / "file").read_bytes() == b"another"


@pytest.mark.full
def test_a_name_that_is_replaced_all_the_time_can_always_be_opened(a, client, folder):
    client.write(f"{folder}current", b"0" * 10)
    done = Event()

    def replace():
        number = 0
        while not done.is_set():
            number += 1
            client.write(f"{folder}current", b"%010d" % number)

    with ThreadPoolExecutor() as threads:
        replacing = threads.submit(replace)
        try:
            numbers = [int((a / "current").read_bytes()) for _ in range(100)]
        finally:
            done.set()
        replacing.result()
    assert numbers == sorted(numbers)


@pytest.mark.full
def test_only_one_machine_wins_the_same_rename(a, b):
    jobs, barrier = [f"job-{number}" for number in range(30)], Barrier(2)
    for job in jobs:
        (a / job).touch()

    def claim(directory):
        won = []
        for job in jobs:
            (directory / job).stat()
            barrier.wait()
            try:
                os.rename(directory / job, directory / f"{job}.taken")
                won.append(job)
            except FileNotFoundError:
                pass
        return won

    with ThreadPoolExecutor() as threads:
        first, second = threads.map(claim, (a, b))
    assert sorted(first + second) == sorted(jobs)


def test_a_directory_without_a_marker_outlasts_its_last_file(a, b, client, folder):
    for name in ("one", "two"):
        client.write(f"{folder}photos/{name}", b"")
    before = (a / "photos").stat()
    os.unlink(a / "photos/one")
    assert names_in(client, folder) == ["", "photos/two"]
    os.rename(a / "photos/two", a / "two")
    assert os.listdir(b / "photos") == []
    after = (a / "photos").stat()
    assert (after.st_ino, after.st_mode) == (before.st_ino, before.st_mode)
    os.rmdir(b / "photos")
    assert names_in(client, folder) == ["", "two"]


def test_a_directory_hides_a_file_with_its_name_whatever_sorts_between_them(a, client, folder):
    for name in ("x", "x y", "x-1", "x.txt", "x/inside", "y", "y-1", "y-2", "y-3", "z%", "z%201", "z%202", "z%203"):
        client.write((folder + name).encode(), b"")
    assert [(a / name).is_dir() for name in ("x", "y")] == [True, False]
    assert (a / "z%").is_file()
    assert os.listdir(a).count("x") == 1


@pytest.mark.parametrize("between", [(), ("x-1",)])
def test_a_directory_hides_a_file_that_is_on_an_earlier_page(a, client, folder, between):
    first_page = [*(f"{number:04}" for number in range(PAGE_FILES - 1 - len(between))), "x", *between]
    with client.transaction() as batch:
        for leaf in first_page:
            batch.write(f"{folder}many/{leaf}", b"")
    client.write(f"{folder}many/x/inside", b"")
    with os.scandir(a / "many") as entries:
        assert sorted((each.name, each.is_dir()) for each in entries) == [(leaf, leaf == "x") for leaf in first_page]


@pytest.fixture
def leaves(client, folder):
    """The names in the directory ``old``, which has several pages and no marker."""
    leaves = [f"{number:04}" for number in range(2100)]
    for start in range(0, len(leaves), 700):
        with client.transaction() as batch:
            for leaf in leaves[start : start + 700]:
                batch.write(f"{folder}old/{leaf}", b"")
    return leaves


@pytest.mark.full
def test_a_listing_follows_a_rename_by_another_machine(a, b, leaves):
    (a / "old").chmod(0o700)
    with os.scandir(a / "old") as entries:
        first = next(entries)
        (b / "old").rename(b / "new")
        assert [each.name for each in (first, *entries)] == leaves


@pytest.mark.full
def test_a_listing_that_cannot_follow_a_rename_fails_instead_of_ending_early(a, b, leaves):
    with os.scandir(a / "old") as entries:
        next(entries)
        (b / "old").rename(b / "new")
        assert error_of(list, entries) == errno.ESTALE


@pytest.mark.full
def test_a_listing_ends_although_its_directory_keeps_changing(a, b, leaves):
    os.utime(b / "old")
    with ThreadPoolExecutor() as pool:
        listing = pool.submit(os.listdir, a / "old")
        while not listing.done():
            os.utime(b / "old")
    assert listing.result() == leaves


@pytest.mark.full
def test_too_many_files_are_left_to_mv(a, client, folder):
    for first in range(0, BY_PREFIX_FILES_MAX + 1, 1000):
        with client.transaction() as transaction:
            for number in range(first, min(first + 1000, BY_PREFIX_FILES_MAX + 1)):
                transaction.write(f"{folder}many/{number}", b"")
    assert error_of(os.rename, a / "many", a / "moved") == errno.EXDEV
    assert (os.listdir(a), len(os.listdir(a / "many"))) == (["many"], BY_PREFIX_FILES_MAX + 1)


@pytest.mark.parametrize(
    ("leaf", "number"), [("\udcff", errno.EILSEQ), ("x" * 256, errno.ENAMETOOLONG), ("x" * 255, errno.ENAMETOOLONG)]
)
def test_impossible_names_are_refused(a, leaf, number):
    deep = a.joinpath(*["d" * 255] * 3)
    deep.mkdir(parents=True)
    assert error_of((deep / leaf).touch) == number


@pytest.mark.full
def test_a_space_and_its_escape_are_different_folders(a, client, folder, make_mount):
    for path in "a b", "a%20b":
        (a / path).mkdir()
        (a / path / path).write_text(path)
    assert sorted(os.listdir(a)) == ["a b", "a%20b"]
    for typed, path in {"a b": "a b", "a%2520b": "a%20b"}.items():
        assert client.read(f"{folder}{path}/{path}").text == path
        assert os.listdir(make_mount(folder + typed).ready().path) == [path]

"""Renames that meet the cached names of another machine."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.mounts import until


def wins(old: Path) -> bool:
    try:
        old.rename(old.with_suffix(".taken"))
    except FileNotFoundError:
        return False
    return True


@pytest.mark.full
@pytest.mark.parametrize("is_directory", [True, False])
def test_exactly_one_machine_wins_a_rename(a: Path, b: Path, is_directory: bool) -> None:
    with ThreadPoolExecutor(2) as pool:
        for number in range(30):
            paths = [each / str(number) for each in (a, b)]
            (paths[0].mkdir if is_directory else paths[0].touch)()
            with ExitStack() as stack:
                for path in paths:
                    stack.callback(os.close, os.open(path, os.O_RDONLY))
                assert sum((pool.map if number % 2 else map)(wins, paths)) == 1
                os.close(os.open(paths[1].with_suffix(".taken"), os.O_RDONLY))


@pytest.mark.parametrize("waits", [True, False])
def test_a_working_directory_stays_usable_when_its_parent_is_renamed(a: Path, b: Path, waits: bool) -> None:
    (a / "old/inner").mkdir(parents=True)
    work = os.open(b / "old/inner", os.O_RDONLY)
    try:
        (a / "old").rename(a / "new")
        if waits:
            until(lambda: not (b / "old").exists())
        os.close(os.open("file", os.O_CREAT | os.O_WRONLY, dir_fd=work))
    finally:
        os.close(work)
    assert (a / "new/inner/file").exists()


@pytest.mark.parametrize(("is_link", "expected"), [(True, "new"), (False, "old")])
def test_a_replaced_link_leads_where_its_successor_does(a: Path, b: Path, is_link: bool, expected: str) -> None:
    (a / "current").symlink_to("old")
    cached = os.open(b / "current", os.O_PATH | os.O_NOFOLLOW)  # This stands for a name that the kernel still has.
    try:
        (Path.symlink_to if is_link else Path.write_text)(a / "next", "new")
        (a / "next").rename(a / "current")
        assert os.readlink("", dir_fd=cached) == expected
    finally:
        os.close(cached)

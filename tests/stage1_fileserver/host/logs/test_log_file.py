"""Logs rotate by themselves."""

from __future__ import annotations

import json
import logging
import os
from contextlib import closing
from pathlib import Path
from threading import Event

import pytest

from fileserver.host.logs import server_log
from fileserver.host.logs.json_log import JsonLog
from fileserver.host.logs.line_writer import LINES_MAX
from fileserver.host.logs.log_file import OLDER_FILES, LogFile
from tests.support.mounts import until


def contents_of(directory: Path) -> dict[str, str]:
    return {each.name: each.read_text() for each in directory.iterdir()}


def test_two_writers_lose_only_the_oldest_lines(tmp_path: Path) -> None:
    with closing(LogFile(tmp_path / "a.log", 3)) as one, closing(LogFile(tmp_path / "a.log", 3)) as other:
        for number, letter in enumerate(b"abcdefghijklmn"):
            os.write((one, other)[number % 2].descriptor(), bytes([letter]))
    assert contents_of(tmp_path) == {"a.log": "mn", "a.log.1": "jkl", "a.log.2": "ghi", f"a.log.{OLDER_FILES}": "def"}
    assert {each.stat().st_mode & 0o777 for each in tmp_path.iterdir()} == {0o600}


def test_another_program_may_move_or_empty_the_file(tmp_path: Path) -> None:
    path = tmp_path / "a.log"
    with closing(LogFile(path, 0)) as file:
        os.write(file.descriptor(), b"first")
        path.rename(tmp_path / "moved")
        os.write(file.descriptor(), b"second")
        os.truncate(path, 0)
        os.write(file.descriptor(), b"third")
    assert contents_of(tmp_path) == {"moved": "first", "a.log": "third"}


def test_a_link_stays_and_so_does_a_file_that_cannot_be_renamed(tmp_path: Path) -> None:
    (tmp_path / "link.log").symlink_to("elsewhere")
    (tmp_path / "stuck.log.2").touch()
    (tmp_path / "stuck.log.3").mkdir()
    for name in ("link.log", "stuck.log"):
        with closing(LogFile(tmp_path / name, 1)) as file:
            for _ in range(3):
                os.write(file.descriptor(), b"x")
        assert (tmp_path / name).read_text() == "xxx"


def test_lost_lines_are_reported_in_json(tmp_path: Path) -> None:
    log = JsonLog(LogFile(tmp_path / "a.log", 0))
    for _ in range(LINES_MAX + 5):
        log.write({})
    with log:
        until(lambda: (tmp_path / "a.log").exists() and (tmp_path / "a.log").stat().st_size)
    assert json.loads((tmp_path / "a.log").read_text().partition("\n")[0])["count"] == 5


def test_names_cannot_forge_lines_or_steer_a_terminal(tmp_path: Path) -> None:
    name = 'a\r\nlevel=error "\x1b[2J\x9b\u202e\u2028'
    with server_log.configure(tmp_path / "server.log", to_stderr=False, context={}):
        logging.warning("slow turn", extra={"path": name})
    with JsonLog(LogFile(tmp_path / "a.log", 0)) as log:
        log.write({"path": name})
    assert all(each.read_bytes().decode().removesuffix("\n").isprintable() for each in tmp_path.iterdir())


def is_change(line: str) -> bool:
    return "change" in line


def test_permanent_lines_pass_a_full_queue(tmp_path: Path) -> None:
    log = JsonLog(LogFile(path := tmp_path / "a.log", 0, is_change))
    for _ in range(LINES_MAX + 5):
        log.write({})
    log.write({"event": "change"})
    with log:
        until(lambda: path.exists() and "change" in path.read_text())


@pytest.mark.full
@pytest.mark.linux("/dev/full")
def test_permanent_lines_wait_for_room_on_the_disk(tmp_path: Path) -> None:
    (path := tmp_path / "a.log").symlink_to("/dev/full")
    has_tried = Event()

    class WatchedFile(LogFile):
        def descriptor(self) -> int:
            descriptor = super().descriptor()
            has_tried.set()
            return descriptor

    log = JsonLog(WatchedFile(path, 0, is_change))
    log.write({"event": "change"})
    log.write({"event": "noise"})
    with log:
        assert has_tried.wait(60)
        path.unlink()
        until(lambda: path.exists() and "lines lost" in path.read_text())
    assert [json.loads(line)["event"] for line in path.read_text().splitlines()] == ["change", "lines lost"]


def test_rotation_keeps_permanent_lines_and_privacy(tmp_path: Path) -> None:
    with closing(LogFile(tmp_path / "a.log", 10, is_change)) as file:
        for number in range(6):
            os.write(file.descriptor(), b"change %d\nnoise %d\n" % (number, number))
    kept = "".join(f"change {number}\n" for number in range(6))
    older = {f"a.log.{age}": f"noise {5 - age}\n" for age in (1, 2, 3)}
    assert contents_of(tmp_path) == {"a.log": f"{kept}noise 5\n", **older}
    assert {each.stat().st_mode & 0o777 for each in tmp_path.iterdir()} == {0o600}

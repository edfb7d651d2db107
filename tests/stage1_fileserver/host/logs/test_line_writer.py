"""Output that can't be written, or only later."""

import errno
import fcntl
import os
from pathlib import Path

import pytest

from fileserver.host.logs import line_writer
from fileserver.host.logs.line_writer import LineWriter

LOST = 'level=warning event="lines of this log were lost" count='


@pytest.mark.parametrize("is_blocking", [True, False])
@pytest.mark.parametrize("free_bytes", [0, 4096, 60_000])
@pytest.mark.linux("F_GETPIPE_SZ")
def test_a_pipe_that_nobody_reads_never_blocks(
    monkeypatch: pytest.MonkeyPatch, free_bytes: int, is_blocking: bool
) -> None:
    """A terminal paused by ^S behaves like this, too. The lines appear when it is read again."""
    monkeypatch.setattr(line_writer, "LAST_LINES_SECONDS", 0)
    reader, writer = os.pipe()
    filled = os.write(writer, bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ) - free_bytes))
    os.set_blocking(writer, is_blocking)
    lines = ["server 2 ended: \udcff", "long" * 50_000, "last"]
    with os.fdopen(reader, "rb") as shown:
        with LineWriter(writer, errors="surrogateescape") as output:
            for line in lines:
                output.write(line)
        assert shown.read(filled) == bytes(filled)
        assert [shown.readline() for _ in lines] == [line.encode(errors="surrogateescape") + b"\n" for line in lines]
    os.close(writer)


def test_the_number_of_waiting_lines_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(line_writer, "LAST_LINES_SECONDS", 0)
    reader, writer = os.pipe()
    with os.fdopen(reader, "r") as shown:
        with LineWriter(writer) as output:
            output.write("long" * 50_000)
            assert shown.read(4) == "long"  # So it has been taken from the queue.
            for number in range(line_writer.LINES_MAX + 5):
                output.write(str(number))
        lines = [shown.readline().rstrip() for _ in range(line_writer.LINES_MAX + 2)]
    assert lines[1:] == [LOST + "5", *map(str, range(line_writer.LINES_MAX))]
    os.close(writer)


def test_lines_that_cannot_be_written_are_counted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write = os.write
    attempts = []

    def disk_is_full_twice(descriptor: int, data: bytes) -> int:
        attempts.append(data)
        if len(attempts) <= 2:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, data)

    monkeypatch.setattr(os, "write", disk_is_full_twice)
    with (tmp_path / "log").open("w") as file, LineWriter(file.fileno()) as output:
        for line in ("first", "second", "third", "fourth"):
            output.write(line)
    assert (tmp_path / "log").read_text().splitlines() == [LOST + "2", "third", "fourth"]


def test_a_line_that_a_full_disk_has_cut_is_completed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write, rooms = os.write, [3, 0, 0]

    def fill_the_disk(descriptor: int, data: bytes) -> int:
        if not (room := rooms.pop(0) if rooms else len(data)):
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, data[:room])

    monkeypatch.setattr(os, "write", fill_the_disk)
    with (tmp_path / "log").open("w") as file, LineWriter(file.fileno()) as output:
        for line in ("first", "second", "third"):
            output.write(line)
    assert (tmp_path / "log").read_text().splitlines() == ["first", LOST + "1", "third"]

"""``bin/bench large-files``, with a few MiB."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest

from lab.bench.load.noise import Noise, WrongContent
from lab.bench.volatile_disk import volatile_disk
from tests.support.cli.bench import run_bench

SIZE_BYTES = 20 << 20


def test_noise_accepts_only_its_own_content() -> None:
    content = Noise("a", SIZE_BYTES).read(SIZE_BYTES + 1)
    expected = Noise("a", SIZE_BYTES)
    expected.write(content[:1000])
    with pytest.raises(WrongContent, match="a has 1,000 bytes instead of 20,971,520"):
        expected.check_end()
    expected.write(content[1000:])
    expected.check_end()
    changed = content[:-1] + bytes([content[-1] ^ 1])
    for wrong in (changed, content + b"x", content[16 << 20 :], Noise("b", SIZE_BYTES).read(SIZE_BYTES)):
        with pytest.raises(WrongContent, match="a differs"):
            Noise("a", SIZE_BYTES).write(wrong)


@pytest.fixture
def loop_devices(tmp_path_factory: pytest.TempPathFactory) -> None:
    try:
        with volatile_disk(tmp_path_factory.mktemp("probe"), 64 << 20):
            pass
    except OSError as error:
        pytest.skip(f"needs ext4 on a loop device: {error}")


@pytest.mark.usefixtures("loop_devices")
def test_a_power_cut_loses_only_what_was_not_flushed(tmp_path: Path) -> None:
    with volatile_disk(tmp_path, 64 << 20) as disk:
        with (disk.path / "file").open("wb", buffering=0) as file:
            file.write(b"flushed")
            os.fsync(file.fileno())
            file.write(b", and not flushed")
            disk.cut_power()
        disk.unmount()
        disk.mount()
        assert (disk.path / "file").read_bytes() == b"flushed"


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--power-cut"]], ids=["kill", "power cut"])
def test_content_survives_the_faults_and_no_file_remains(tmp_path: Path, options, request) -> None:
    if options:
        request.getfixturevalue("loop_devices")
    page, place = tmp_path / "page.md", tmp_path / "disk"
    place.mkdir()
    done = run_bench("large-files", "--gib", "0.02", "--memory-mib", "1", "--dir", place, "--write", page, *options)
    assert done.returncode == 0, done.stderr
    text = page.read_text()
    assert re.search(r"writing one file of 5 MiB \| [\d,]+ MiB/s, \d+\.\d\d of the limit", text)
    assert re.search(r"peak memory of each server \| [1-9]\d+, [1-9]\d+, [1-9]\d+ MiB", text)
    assert re.search(r"all \d+ files are intact, and the damage is repaired", text)
    assert not list(place.iterdir())

"""``bin/bench steps``: the steps that it times, and the program."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner

from fileserver.lab.bench.cases import WRITE_64
from fileserver.lab.bench.measurements.ceilings import measure_ceilings
from fileserver.lab.bench.measurements.steps import READ, WRITE, StepTimer
from fileserver.lab.cli import bench_steps
from fileserver.lab.cli.bench_steps import steps


def test_steps_have_times_for_writes_and_reads(tmp_path: Path) -> None:
    with StepTimer(3, tmp_path) as timer:
        for _ in range(3):
            timer.write()
            timer.read()
    medians = timer.medians_us()
    assert {kind for kind, _ in medians} == {WRITE, READ}
    assert all(wall_us > 0 for _, wall_us in medians.values())


def test_the_program_writes_its_tables_to_a_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """One case of the ceilings is enough here; all of them take half a minute."""
    monkeypatch.setattr(bench_steps, "measure_ceilings", partial(measure_ceilings, cases=[WRITE_64]))
    page = tmp_path / "page.md"
    done = CliRunner().invoke(steps, ["--passes", "2", "--secs", "0.1", "--write", str(page)])
    assert done.exit_code == 0, done.output
    text = page.read_text()
    assert "<!-- steps: begin -->" in text
    assert "<!-- ceilings: begin -->" in text
    assert "| write | parse |" in text
    assert "| write-64 |" in text

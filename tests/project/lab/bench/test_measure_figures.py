"""``tools/measure_figures``, on copies of the pages."""

import re
import shutil

import pytest
from click.testing import CliRunner

from fileserver import __version__
from lab.bench.published import BENCHMARKS
from lab.cli.measure_figures import PAGE, README, SIZING_PAGE, measure_figures
from tests.runner import ROOT
from tests.support.mounts import require_mounts

pytestmark = pytest.mark.linux("/proc")


@pytest.fixture(autouse=True)
def copied_pages(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    PAGE.parent.mkdir(parents=True)
    for page in (PAGE, README, SIZING_PAGE):
        shutil.copy(ROOT / page, page)


def without_sizes(page):
    return re.sub(r"<!-- sizes: begin.*sizes: end -->", "", page.read_text(), flags=re.DOTALL)


def split(page):
    """Return the generated part of a page, and the text around it."""
    before, generated, after = re.split(r"<!-- figures: \w+ -->", without_sizes(page))
    return generated, before + after


def rows_of(text):
    return [line for line in text.splitlines() if line.startswith("| ")]


@pytest.mark.timeout(280)
def test_every_figure_is_replaced_and_the_prose_stays():
    require_mounts()
    done = CliRunner().invoke(measure_figures, ["--fraction", "0.005"], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    for page in (PAGE, README, SIZING_PAGE):
        old, old_prose = split(ROOT / page)
        new, new_prose = split(page)
        assert new_prose == old_prose
        assert rows_of(new) != rows_of(old)
        assert len(rows_of(new)) == len(rows_of(old))
    table, _ = split(PAGE)
    headlines, _ = split(README)
    assert f"Quintet {__version__} " in table
    assert "| 5,000 files of 100 bytes |" in table
    assert [row for row in rows_of(headlines) if row not in table] == []


def test_the_sizing_table_can_be_measured_alone():
    done = CliRunner().invoke(measure_figures, ["--only-sizing", "--fraction", "0.002"], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    table, _ = split(SIZING_PAGE)
    assert "| 300 to 900 objects |" in table
    for page in (PAGE, README):
        assert without_sizes(page) == without_sizes(ROOT / page)
    (headline,) = [row for row in rows_of(README.read_text()) if row.startswith("| 4 KiB, on disk |")]
    assert headline in table


@pytest.mark.usefixtures("new_processes")
def test_servers_that_cannot_start_fail_the_run_and_leave_the_pages_alone(monkeypatch, tmp_path):
    monkeypatch.setattr("sys.executable", str(tmp_path / "missing-python"))
    done = CliRunner().invoke(measure_figures, ["--fraction", "0.005"], catch_exceptions=False)
    assert done.exit_code == 1
    assert [name for name in BENCHMARKS if f"FAILED: {name}: " not in done.output] == []
    for page in (PAGE, README, SIZING_PAGE):
        assert page.read_text() == (ROOT / page).read_text()

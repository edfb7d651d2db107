"""The plugin for pytest that decides which tests a run has, in which order, and in how many processes.

Each test belongs to one *tier*, and a run has all tiers up to some limit. The nearest marker decides: that of the test,
its class, its file, or one of its folders. A folder is marked like a file, by ``pytestmark`` in its ``conftest.py``.
CONTRIBUTING.md says what belongs in each tier.
"""

from __future__ import annotations

import random
import re
from collections.abc import Collection, Iterable, Iterator
from functools import cache
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from xdist.remote import Producer
    from xdist.scheduler import Scheduling

CORE, QUICK, FULL, SLOW, EVIDENCE = range(5)
TIERS = {"core": CORE, "quick": QUICK, "full": FULL, "slow": SLOW, "evidence": EVIDENCE}
"""The tier that each marker stands for. A test without any of them is in ``QUICK``."""
LIMITS = {"core": CORE, "quick": QUICK, "full": FULL, "all": EVIDENCE}
"""The values of ``--tier``."""
SAMPLES = 16
"""The samples into which the tiers after ``FULL`` are divided."""
WORKERS = 4
"""More than the two processors of a small machine, because many tests wait for servers."""
_RARE_MARKERS = frozenset({"computing", "alone", "evidence"})
"""Steps select these markers, which most files lack. ``covered`` isn't among them, as imports add to the coverage."""
_MARKER = r"\bmark\.(\w+)"
_TESTS = Path(__file__).resolve().parent


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("quintet")
    group.addoption(
        "--tier",
        choices=LIMITS,
        help="run the tests up to this tier (default: quick; full with -k or -m; all if a path is named)",
    )
    group.addoption(
        "--sample",
        type=int,
        metavar="NUMBER",
        help=f"run only one in {SAMPLES} of the slow tests and the evidence; numbers take turns",
    )
    group.addoption("--shuffle", type=int, metavar="SEED", help="run the files, and their tests, in random order")


def names_paths(config: pytest.Config) -> bool:
    """Whether the run is for particular files or folders, which includes running pytest in one of those folders."""
    return not all(_TESTS.is_relative_to((config.invocation_params.dir / each).resolve()) for each in config.args)


def limit_of(config: pytest.Config) -> int:
    """Return the last tier of a run."""
    option = config.option
    if option.tier or names_paths(config):
        return LIMITS[option.tier or "all"]
    if option.keyword or option.markexpr:
        return max([FULL, *(TIERS.get(word, FULL) for word in re.findall(r"\w+", option.markexpr))])
    return QUICK


def _repeated(config: pytest.Config) -> Collection[str]:
    """Return the tests that ``--lf`` asks for, whatever their tier."""
    return config.cache.get("cache/lastfailed", ()) if config.getoption("lf", False) else ()


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Iterator[None]:
    """Run whole tiers in parallel."""
    option = config.option
    if config.pluginmanager.hasplugin("xdist") and not hasattr(config, "workerinput"):
        if option.usepdb or option.trace or option.capture == "no":  # Workers have no terminal.
            option.numprocesses = 0
        elif option.numprocesses is None and not names_paths(config):
            option.numprocesses = WORKERS
        if option.numprocesses and option.dist == "no":
            option.dist, option.loadscopereorder = "loadfile", False
    return (yield)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> Scheduling | None:
    """Keep the tests of a file on one worker, as they may share a cluster, unless the file is marked ``spread``."""
    from xdist.scheduler import LoadFileScheduling  # noqa: PLC0415 - the tests also run without xdist

    class Scheduler(LoadFileScheduling):
        def _split_scope(self, nodeid: str) -> str:
            file = nodeid.partition("::")[0]
            return nodeid if _is_spread(config.rootpath / file) else file

    return Scheduler(config, log) if config.option.dist == "loadfile" else None


@cache
def _is_spread(file: Path) -> bool:
    """Return whether a file is marked ``spread``. The process that distributes the tests doesn't import them."""
    return file.is_file() and "spread" in _markers_of_file(file.read_text())


def _markers_of_file(text: str) -> list[str]:
    """Return the markers in a module's ``pytestmark``."""
    return re.findall(_MARKER, "".join(re.findall(r"(?ms)^pytestmark = .*?^\S", text)))


def _marks_of_folder(config: pytest.Config, folder: Path) -> list[pytest.MarkDecorator]:
    marks = getattr(config.pluginmanager.get_plugin(str(folder / "conftest.py")), "pytestmark", [])
    return marks if isinstance(marks, list) else [marks]


def _nearest_tier(levels: Iterable[Iterable[str]]) -> int:
    """Return the tier for the names of the markers at each level, from the test outwards."""
    for names in levels:
        if tiers := [TIERS[name] for name in names if name in TIERS]:
            return max(tiers)
    return QUICK


def tier_of(item: pytest.Item) -> int:
    """Return the tier of a test."""
    return _nearest_tier([mark.name for mark in node.own_markers] for node in item.iter_parents())


@cache
def _first_tier_in(config: pytest.Config, file: Path) -> int:
    """Return the first tier that a file may have tests of, judging by its text."""
    text = file.read_text()
    of_file = _markers_of_file(text)
    of_folders = ([mark.name for mark in _marks_of_folder(config, each)] for each in file.parents)
    mentioned = (TIERS.get(name, EVIDENCE) for name in re.findall(_MARKER, text))
    return min([_nearest_tier([of_file, *of_folders]), *mentioned])


@cache
def _markers_in(config: pytest.Config, file: Path) -> set[str]:
    """Return the markers that a file's tests may have, judging by its text."""
    return {*re.findall(_MARKER, file.read_text()), *_markers_of_folders(config, file)}


def _markers_of_folders(config: pytest.Config, file: Path) -> set[str]:
    return {mark.name for each in file.parents for mark in _marks_of_folder(config, each)}


def _selection(expression: str) -> tuple[str | None, set[str]]:
    """Return the marker that a step's ``-m`` requires, and those that it excludes. Other expressions yield neither."""
    match = re.fullmatch(r"(\w+)|(?:(\w+) and )?not \((\w+(?: or \w+)*)\)", expression)
    if match is None:
        return None, set()
    return match[1] or match[2], set(match[3].split(" or ") if match[3] else ())


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Don't import files that have only later tiers or the wrong markers. Each worker would spend seconds."""
    if not collection_path.match("test_*.py") or _repeated(config):
        return None
    wanted, unwanted = _selection(config.option.markexpr)
    if wanted in _RARE_MARKERS and wanted not in _markers_in(config, collection_path):
        return True
    if unwanted & _markers_of_folders(config, collection_path):
        return True
    return _first_tier_in(config, collection_path) > limit_of(config) or None


def pytest_itemcollected(item: pytest.Item) -> None:
    """Let ``-m core`` and ``-m quick`` find all tests of those tiers."""
    tier = tier_of(item)
    if tier <= QUICK:
        item.add_marker("core" if tier == CORE else "quick")


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Iterator[None]:
    """Give a folder the markers of its ``conftest.py``, which has been loaded only when the folder is collected."""
    report = yield
    if isinstance(collector, pytest.Directory):
        for mark in _marks_of_folder(collector.config, collector.path):
            collector.add_marker(mark)
    return report


@pytest.hookimpl(specname="pytest_collection_modifyitems", tryfirst=True)
def pytest_refuse_hidden_markers(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Check all tests, before ``-m`` deselects any, for markers that `pytest_ignore_collect` would miss."""
    for item in items:
        for mark in item.iter_markers():
            if mark.name in _RARE_MARKERS and mark.name not in _markers_in(config, item.path):
                advice = f"write its marker as pytest.mark.{mark.name}"
                raise pytest.UsageError(f"{item.nodeid} would be left out of its step: {advice}")


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest) -> Iterator[None]:
    """Refuse a fixture that the tests of a ``spread`` file would share, since each worker would have its own."""
    value = yield
    if fixturedef.scope in ("class", "module") and _is_spread(request.path):
        pytest.fail(f"the tests of this file share {fixturedef.argname}: remove the marker spread", pytrace=False)
    return value


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if hidden := [item.nodeid for item in items if tier_of(item) < _first_tier_in(config, item.path)]:
        raise pytest.UsageError(f"{hidden[0]} would be left out of its tier: write its marker as pytest.mark.NAME")
    limit, repeated = limit_of(config), _repeated(config)
    left_out = {item for item in items if tier_of(item) > limit and item.nodeid not in repeated}
    if config.option.sample is not None:
        left_out |= _outside_of_sample(items, config.option.sample)
    config.hook.pytest_deselected(items=[item for item in items if item in left_out])
    items[:] = [item for item in items if item not in left_out]
    if config.option.shuffle is not None:
        items[:] = _shuffled(items, random.Random(config.option.shuffle))


def _outside_of_sample(items: list[pytest.Item], sample: int) -> set[pytest.Item]:
    """Return the tests that a sample skips. Neighbours cost about the same, so counting off gives even samples."""
    rotating = [item for item in items if tier_of(item) > FULL and not item.get_closest_marker("in_every_sample")]
    return {item for number, item in enumerate(rotating) if (number - sample) % SAMPLES}


def _shuffled(items: list[pytest.Item], dice: random.Random) -> list[pytest.Item]:
    files = [[*tests] for _, tests in groupby(items, key=lambda item: item.path)]
    for each in (files, *files):
        dice.shuffle(each)
    return [item for tests in files for item in tests]

"""The plugin for pytest that decides which tests a run has, in which order, and in how many processes.

Each test belongs to one *tier*, and a run has all tiers up to some limit. The nearest marker decides: that of the test,
its class, its file, or one of its folders. A folder is marked like a file, by ``pytestmark`` in its ``conftest.py``.
CONTRIBUTING.md says what belongs in each tier.
"""

from __future__ import annotations

import random
import re
from collections.abc import Iterable, Iterator
from itertools import groupby
from pathlib import Path

import pytest

CORE, QUICK, FULL, SLOW, EVIDENCE = range(5)
TIERS = {"core": CORE, "assignment": CORE, "quick": QUICK, "full": FULL, "slow": SLOW, "evidence": EVIDENCE}
"""The tier that each marker stands for. A test without any of them is in ``QUICK``."""
LIMITS = {"core": CORE, "quick": QUICK, "full": FULL, "all": EVIDENCE}
"""The values of ``--tier``."""
SAMPLES = 8
"""The samples into which the evidence is divided."""
WORKERS = 4
"""More than the two processors of a small machine, because many tests wait for servers."""
_TESTS = Path(__file__).resolve().parent


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("quintet")
    group.addoption(
        "--tier",
        choices=LIMITS,
        help="run the tests up to this tier (default: quick, or all if tests are chosen by path, -k, -m or --lf)",
    )
    group.addoption(
        "--sample",
        type=int,
        metavar="NUMBER",
        help=f"run only one in {SAMPLES} of the long tests of the evidence; consecutive numbers take turns",
    )
    group.addoption("--shuffle", type=int, metavar="SEED", help="run the files, and their tests, in random order")


def is_chosen_by_hand(config: pytest.Config) -> bool:
    """Whether the command line asks for particular tests. Leaving some out, as with ``-k "not mount"``, doesn't."""
    option, here = config.option, config.invocation_params.dir
    names_paths = not all(_TESTS.is_relative_to((here / each).resolve()) for each in config.args)
    matches = any(each and not each.startswith("not ") for each in (option.keyword, option.markexpr))
    return names_paths or matches or config.getoption("lf", False)


def limit_of(config: pytest.Config) -> int:
    """Return the last tier of a run."""
    return LIMITS[config.option.tier or ("all" if is_chosen_by_hand(config) else "quick")]


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Iterator[None]:
    """Run whole tiers in parallel. The tests of one file stay together, as they may share a cluster."""
    option = config.option
    if config.pluginmanager.hasplugin("xdist") and not hasattr(config, "workerinput"):
        is_interactive = option.usepdb or option.trace or option.capture == "no"
        if option.numprocesses is None and not is_interactive and not is_chosen_by_hand(config):
            option.numprocesses = WORKERS
        if option.numprocesses and option.dist == "no":
            option.dist, option.loadscopereorder = "loadfile", False
    return (yield)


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


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Don't import a file whose text shows that it has only later tiers. Each worker would spend seconds on those."""
    if not collection_path.match("test_*.py") or limit_of(config) == EVIDENCE:
        return None
    text, marker = collection_path.read_text(), r"\bmark\.(\w+)"
    of_file = re.findall(marker, "".join(re.findall(r"(?ms)^pytestmark = .*?^\S", text)))
    of_folders = ([mark.name for mark in _marks_of_folder(config, each)] for each in collection_path.parents)
    possible = [
        _nearest_tier([of_file, *of_folders]),
        *(TIERS.get(name, EVIDENCE) for name in re.findall(marker, text)),
    ]
    return min(possible) > limit_of(config) or None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Iterator[None]:
    """Give a folder the markers of its ``conftest.py``, which has been loaded only when the folder is collected."""
    report = yield
    if isinstance(collector, pytest.Directory):
        for mark in _marks_of_folder(collector.config, collector.path):
            collector.add_marker(mark)
    return report


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    limit = limit_of(config)
    left_out = {item for item in items if tier_of(item) > limit}
    if config.option.sample is not None:
        # Neighbours cost about the same, so taking every nth test gives samples of similar length.
        long = [item for item in items if tier_of(item) > FULL and item.get_closest_marker("evidence")]
        left_out |= {item for number, item in enumerate(long) if (number - config.option.sample) % SAMPLES}
    config.hook.pytest_deselected(items=[item for item in items if item in left_out])
    items[:] = [item for item in items if item not in left_out]
    if config.option.shuffle is not None:
        items[:] = _shuffled(items, random.Random(config.option.shuffle))


def _shuffled(items: list[pytest.Item], dice: random.Random) -> list[pytest.Item]:
    files = [[*tests] for _, tests in groupby(items, key=lambda item: item.path)]
    for each in (files, *files):
        dice.shuffle(each)
    return [item for tests in files for item in tests]

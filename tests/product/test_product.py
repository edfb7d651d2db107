"""The test of the whole product. The package's docstring says how it works.

By default it follows the plan, and adds a few random examples. Environment variables change that:

* ``PRODUCT_SECONDS``: skip the plan, and run random examples for this long
* ``PRODUCT_SEED``: a number, or ``new``
* ``PRODUCT_SUBJECTS``: only these modules of ``steps/``, such as ``locks,past``. Random examples include their costly
  steps only if you add ``costly``.
* ``PRODUCT_SHORTEN_SECONDS``: how long to shorten an example that has failed
"""

import os
import secrets
import time
from collections.abc import Callable

import pytest

from tests.product.catalogue import STEPS
from tests.product.plan import Visit, meetings_in
from tests.product.reports import Report
from tests.product.search import Failure, Search
from tests.product.situations import SITUATIONS
from tests.product.world import World
from tests.support.effort import slow
from tests.support.mounts import require_mounts, why_no_mounts

SECONDS = float(os.environ.get("PRODUCT_SECONDS") or 0)
FOCUS = os.environ.get("PRODUCT_SUBJECTS", "").replace(",", " ").split()
SHORTEN_SECONDS = float(os.environ.get("PRODUCT_SHORTEN_SECONDS") or 60)
QUICK_SITUATIONS = ("ordinary-file",)
RANDOM_EXAMPLES = 8

pytestmark = pytest.mark.timeout(SECONDS + SHORTEN_SECONDS + 1800)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with World(tmp_path_factory.mktemp("world")) as world:
        yield world


@pytest.fixture
def seed():
    chosen = os.environ.get("PRODUCT_SEED") or "1"
    return secrets.randbelow(10**9) if chosen == "new" else int(chosen)


def check(search: Search, seed: int, find_failure: Callable[[], Failure | None]) -> str:
    """Fail with a shortened example if a promise is broken. Otherwise return a summary."""
    report = Report(seed)
    with report.saving_errors():
        failure = find_failure()
        seconds = time.monotonic() - search.started_at
        summary = f"seed {seed}: {search.examples} examples, {len(search.done)} steps, {seconds:.0f} s"
        if failure:
            # Shortening may be interrupted, or arrive at a different complaint.
            report.add(f"{summary}, before shortening\n{failure}")
            shorter = search.shorten(failure, SHORTEN_SECONDS)
            lengths = f"shortened from {len(failure.calls)} to {len(shorter.calls)} steps"
            pytest.fail(f"{summary}, {lengths}\n{shorter}\nThis report is saved in {report.path}", pytrace=False)
    return summary


@pytest.mark.skipif(SECONDS > 0, reason="PRODUCT_SECONDS asks for random examples only")
@pytest.mark.parametrize("title", [each if each in QUICK_SITUATIONS else slow(each) for each in SITUATIONS])
def test_each_step_keeps_its_promises_in_the_situation(world, seed, title):
    if title.endswith("open-database"):
        require_mounts()
    meetings = [each for each in meetings_in(title, seed) if not FOCUS or STEPS[each.call.step].subject in FOCUS]
    if os.geteuid() != 0:  # Only root can mount a small disk.
        meetings = [each for each in meetings if each.call.step != "fill_disk"]
    search = Search(world)
    visit = Visit(search, SITUATIONS[title], meetings)
    check(search, seed, visit.run)
    if not why_no_mounts():  # Without FUSE, many steps are skipped.
        assert visit.missed() == [], f"with seed {seed}, these were skipped or refused; see situations.py"


@pytest.mark.slow
def test_random_examples_keep_the_promises(world, seed, capsys):
    search = Search(world)
    limit = {"seconds": SECONDS} if SECONDS else {"count": RANDOM_EXAMPLES}
    summary = check(search, seed, lambda: search.explore(seed, FOCUS, **limit))
    if SECONDS:
        with capsys.disabled():
            print("", summary, *(f"known, at {at} s: {it}" for it, at in search.known.items()), sep="\n")  # noqa: T201

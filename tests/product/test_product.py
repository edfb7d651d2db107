"""The random test of the whole product. The package's docstring says how it works.

By default it makes a tour of the cheapest steps, which is the same in each run. Environment variables choose a search:

* ``PRODUCT_SECONDS``: run random examples for this long, also with faults and changes of members
* ``PRODUCT_SEED``: a number, or ``new``
* ``PRODUCT_SUBJECTS``: only these modules of ``steps/``, such as ``locks,past``; add ``costly`` for all of their steps
* ``PRODUCT_SHORTEN_SECONDS``: how long to shorten an example that has failed
"""

import os
import secrets
import time

import pytest

from tests.product.reports import Report
from tests.product.search import TOUR, Search
from tests.product.world import World
from tests.support.mounts import why_no_mounts

SECONDS = float(os.environ.get("PRODUCT_SECONDS") or 0)
FOCUS = os.environ.get("PRODUCT_SUBJECTS", "").replace(",", " ").split()
SHORTEN_SECONDS = float(os.environ.get("PRODUCT_SHORTEN_SECONDS") or 60)


@pytest.mark.timeout(SECONDS + SHORTEN_SECONDS + 900)
def test_the_product_keeps_its_promises(tmp_path, capsys):
    chosen = os.environ.get("PRODUCT_SEED") or "1"
    seed, started_at = secrets.randbelow(10**9) if chosen == "new" else int(chosen), time.monotonic()
    report = Report(seed)
    with report.saving_errors(), World(tmp_path) as world:
        search = Search(world)
        failure = search.explore(seed, SECONDS, FOCUS) if SECONDS else search.tour(seed)
        summary = (
            f"seed {seed}: {search.examples} examples, {len(search.done)} steps, {time.monotonic() - started_at:.0f} s"
        )
        if SECONDS:
            with capsys.disabled():
                print("", summary, *(f"known, at {at} s: {it}" for it, at in search.known.items()), sep="\n")  # noqa: T201
        if failure:
            # Shortening may be interrupted, or arrive at a different complaint.
            report.add(f"{summary}, before shortening\n{failure}")
            shorter = search.shorten(failure, SHORTEN_SECONDS)
            lengths = f"shortened from {len(failure.calls)} to {len(shorter.calls)} steps"
            pytest.fail(f"{summary}, {lengths}\n{shorter}\nThis report is saved in {report.path}", pytrace=False)
    if not SECONDS and not why_no_mounts():
        assert TOUR.keys() == {each.step for each in search.done}
        assert {command for step in TOUR.values() for command in step.runs} - world.commands_run == set()

"""What an application relies on. Each check looks at the journals and the files, and holds however slow the machine is.

`Application.await_recovery` checks the rest after each fault: windows reset, and settings and addresses arrive.
"""

from collections import Counter

from tests.stage4_cluster.recipes.worker import LIMIT, SLOTS, WINDOW_SECONDS


def check_counter(app):
    acknowledged = len(app.seen("counter"))
    total = int(app.client.read("visits").content)
    attempted = len(app.seen("counting"))
    assert acknowledged <= total <= attempted, "an event wasn't counted once"


def check_limiter(app):
    assert max(Counter(app.seen("allowed")).values(), default=0) <= LIMIT, "a request exceeded the limit"
    requests = app.seen("limiter")
    for start, _ in requests:
        # A period that is shorter than a window touches at most two of them.
        period_end = start + 0.9 * WINDOW_SECONDS
        admitted = sum(start <= began and ended < period_end for began, ended in requests)
        assert admitted <= 2 * LIMIT, "a request exceeded the limit of a short window"


def check_session(app):
    acknowledged = app.seen("session")
    cart = app.recipes.load_session(app.client, app.tokens["lasting"])
    assert set(acknowledged) <= set(cart), "a change of a session was lost"
    assert len(cart) == len(set(cart)), "a change of a session was repeated"


def check_configuration(app):
    for name in app.names:
        views = app.seen("settings", name)
        assert [view for view in views if view not in app.published] == [], "a worker saw mixed settings"
        releases = [view["release"] for view in views]
        assert releases == sorted(releases), "the settings went back in time"


def check_singleton(app):
    numbers = [int(line) for line in app.client.read("invoices").content.split()]
    assert numbers == list(range(len(numbers))), "a deposed leader wrote"


def check_fencing(app):
    acknowledged = app.seen("booked")
    entries = app.client.read("ledger").content.decode().split()
    assert set(acknowledged) <= set(entries), "a former holder overwrote an entry"
    assert len(entries) == len(set(entries)), "a fenced write was repeated"


def check_semaphore(app):
    assert most_holders(app.seen("held")) <= SLOTS, "the semaphore admitted too many"


def most_holders(periods):
    """Return the largest number of periods that overlap."""
    return max((sum(began <= instant < ended for began, ended in periods) for instant, _ in periods), default=0)


def check_queue(app):
    writes = Counter(change.path for change in app.client.log("results/"))
    assert [path for path, count in writes.items() if count > 1] == [], "a result was recorded twice"


def check_all(app):
    """Check what must hold at any time."""
    check_counter(app)
    check_limiter(app)
    check_session(app)
    check_configuration(app)
    check_singleton(app)
    check_fencing(app)
    check_semaphore(app)
    check_queue(app)


def check_final_state(app):
    """Check that all jobs are done, and that everything temporary expires once the workers are dead."""
    recorded = {change.path for change in app.client.log("results/")}
    for job in app.seen("submitted"):
        assert f"results/{job}" in recorded, "a job was lost"
        assert app.client.read(f"results/{job}").content.decode() == job.upper()
    assert app.client.read("invoices").content
    assert app.seen("booked")
    lasting = app.recipes.session_file(app.tokens["lasting"])
    prefixes = ("sessions/", "services/", "semaphores/", "leaders/", "locks/")
    app.wait_until(
        "all leases and abandoned sessions expire",
        lambda: [file.path for prefix in prefixes for file in app.client.list(prefix)] == [lasting],
    )

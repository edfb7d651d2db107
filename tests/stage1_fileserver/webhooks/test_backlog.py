"""Which events wait, and which position is safe."""

from random import Random

from fileserver.client.results import Change, ListedFile
from fileserver.webhooks.backlog import CREATED, REMOVED, WAITING_MAX, Backlog, Filter


def summary(events):
    return [(each.version, each.kind, each.name) for each in events]


def test_the_position_never_passes_a_waiting_event_and_advances_while_the_prefix_is_quiet():
    backlog = Backlog(3, Filter())
    backlog.add(backlog.events_in([Change(7, "write", b"b/x"), Change(8, "expire", b"b/x")], 0), 12)
    positions = [backlog.position]
    while len(backlog):
        backlog.accept(backlog.take(0))
        positions.append(backlog.position)
    backlog.add([], 20)
    assert [*positions, backlog.position] == [6, 7, 12, 20]


def test_only_a_write_tells_the_whole_size():
    changes = [Change(1, "write", b"b/x", size_bytes=5), Change(2, "append", b"b/x", size_bytes=1)]
    assert [each.size_bytes for each in Backlog(0, Filter()).events_in(changes, 0)] == [5, None]


def test_filters_apply_to_paths_and_never_accept_a_folder():
    names = (b"b/a%20b.jpg", b"b/b.jpg", b"b/c.png", b"b/d.png/", b"b/e.PNG")
    changes = [Change(1, what, name) for what in ("write", "delete") for name in names]
    events = Backlog(0, Filter((b" b.jpg", b".png", b"/"), REMOVED)).events_in(changes, 0)
    assert summary(events) == [(1, REMOVED, b"b/a%20b.jpg"), (1, REMOVED, b"b/c.png")]


def test_a_gap_has_the_files_between_the_received_changes_and_the_new_watch_by_version():
    backlog = Backlog(2, Filter())
    backlog.add(backlog.events_in([Change(4, "write", b"b/waiting")], 0), 5)
    versions = {b"b/a": 9, b"b/b": 10, b"b/c": 6, b"b/d": 5, b"b/folder/": 7, b"b/waiting": 4}
    files = [ListedFile(name, version, 1, 0) for name, version in versions.items()]
    assert summary(backlog.events_in_gap(files, 9, 0)) == [(6, CREATED, b"b/c"), (9, CREATED, b"b/a")]


def test_a_hundred_thousand_events_fit():
    backlog = Backlog(0, Filter())
    (event,) = backlog.events_in([Change(1, "write", b"b/x")], 0)
    backlog.add((event._replace(version=version) for version in range(1, 100_001)), 100_000)
    assert not backlog.is_full
    backlog.add([event._replace(version=WAITING_MAX + 1)], WAITING_MAX + 1)
    assert backlog.is_full


def backlog_of(names, **options):
    backlog = Backlog(0, Filter(), **options)
    changes = [Change(version, "write", b"b/%b" % name.encode()) for version, name in enumerate(names, 1)]
    backlog.add(backlog.events_in(changes, 0), len(changes))
    return backlog


def test_by_default_a_refused_event_holds_up_all_others_and_is_retried_within_a_minute():
    backlog = backlog_of("ab")
    now = 0
    for _ in range(20):
        event = backlog.take(now)
        assert (event.version, backlog.take(now)) == (1, None)
        backlog.postpone(event, now)
        assert backlog.take(now) is None
        assert backlog.retry_at < now + 30
        now = backlog.retry_at


def test_in_parallel_a_refused_event_holds_up_only_its_file_and_delivered_events_are_forgotten():
    backlog = backlog_of("aabcb", is_per_file=True)
    backlog.postpone(backlog.take(0), 0)
    delivered = []
    while event := backlog.take(0):
        backlog.accept(event)
        delivered.append(event.version)
    assert (delivered, backlog.position, len(backlog)) == ([3, 4, 5], 0, 2)


def test_retries_and_new_events_take_turns():
    backlog = backlog_of("abcd", is_per_file=True)
    for _ in range(2):
        backlog.postpone(backlog.take(0), 0)
    assert [backlog.take(now).version for now in (1, 2, 3, 4)] == [1, 3, 2, 4]


def test_in_any_interleaving_files_stay_in_order_and_the_position_is_safe():
    rng = Random(1)
    names = rng.choices("abcdef", k=300)
    backlog = backlog_of(names, is_per_file=True)
    undelivered = set(range(1, len(names) + 1))
    posting = []
    for now in range(5000):
        if event := backlog.take(now):
            assert event.version == min(each for each in undelivered if names[each - 1] == names[event.version - 1])
            posting.append(event)
        if posting and rng.random() < 0.5:
            event = posting.pop(rng.randrange(len(posting)))
            if rng.random() < 0.3:
                backlog.postpone(event, now)
            else:
                backlog.accept(event)
                undelivered.remove(event.version)
        assert backlog.position == min(undelivered, default=len(names) + 1) - 1
    assert not undelivered

"""Which events wait, and which position is safe."""

from fileserver.client.results import Change, ListedFile
from fileserver.webhooks.backlog import CREATED, REMOVED, WAITING_MAX, Backlog, Filter


def summary(events):
    return [(each.version, each.kind, each.name) for each in events]


def test_the_position_never_passes_a_waiting_event_and_advances_while_the_prefix_is_quiet():
    backlog = Backlog(3, Filter())
    backlog.add(backlog.events_in([Change(7, "write", b"b/x"), Change(8, "expire", b"b/x")], 0), 12)
    positions = [backlog.position]
    while len(backlog):
        backlog.remove_oldest()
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
    backlog.add([event] * 100_000, 1)
    assert not backlog.is_full
    backlog.add([event] * WAITING_MAX, 1)
    assert backlog.is_full

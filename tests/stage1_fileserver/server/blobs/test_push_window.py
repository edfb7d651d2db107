"""How much a server is sent without a request."""

from __future__ import annotations

from fileserver.server.blobs.push_window import PATIENCE_US, PUSHED_BLOB_BYTES_MAX, WINDOW_BYTES_MAX, PushWindow

SIZE = 200_000


def window_after_pull(duration_us: int) -> PushWindow:
    window = PushWindow()
    window.begin("pulled", SIZE, -duration_us, is_pushed=False)
    assert not window.is_pushing("pulled", 0)
    window.acknowledge("pulled", 0)
    return window


def fill(window: PushWindow, now_us: int = 0) -> int:
    count = 0
    while window.has_room(SIZE, now_us):
        window.begin(count, SIZE, now_us, is_pushed=True)
        count += 1
    return count


def test_the_window_follows_the_measured_rate() -> None:
    assert fill(PushWindow()) == 0
    assert fill(window_after_pull(PATIENCE_US)) == 0
    assert fill(window_after_pull(PATIENCE_US // 4)) == 3
    assert fill(window_after_pull(0)) == WINDOW_BYTES_MAX // SIZE


def test_large_blobs_are_never_pushed() -> None:
    window = window_after_pull(0)
    assert window.has_room(PUSHED_BLOB_BYTES_MAX, 0)
    assert not window.has_room(PUSHED_BLOB_BYTES_MAX + 1, 0)


def test_lost_pushes_close_the_window_but_leak_none_of_it() -> None:
    window = window_after_pull(0)
    count = fill(window)
    assert window.is_pushing(0, PATIENCE_US - 1)
    assert not window.is_pushing(0, PATIENCE_US)
    assert fill(window, PATIENCE_US) == 0
    window.begin("pulled", SIZE, PATIENCE_US, is_pushed=False)
    window.acknowledge("pulled", PATIENCE_US)
    assert fill(window, PATIENCE_US) == count


def test_a_repeated_acknowledgement_counts_once() -> None:
    window = window_after_pull(0)
    fill(window)
    window.rename(0, "id")
    for key in ("id", "id", 0):
        window.acknowledge(key, 0)
    assert window.has_room(SIZE, 0)
    assert not window.has_room(2 * SIZE, 0)

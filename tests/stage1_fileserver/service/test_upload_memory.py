"""How clients that send large files share the memory."""

from __future__ import annotations

from fileserver.model.errors import Error
from fileserver.service.upload_memory import SLOW_BYTES_PER_SECOND, UploadMemory


class Sender:
    """Notes what it is told."""

    def __init__(self) -> None:
        self.is_resumed = False

    def resume_upload(self) -> None:
        self.is_resumed = True

    def end_with(self, error: Error) -> None:
        raise AssertionError(error)


def full_memory() -> tuple[UploadMemory, Sender]:
    """Memory for 100 bytes, all of it taken by one file that is still arriving."""
    memory, first = UploadMemory(100), Sender()
    assert memory.admit(first, 100)
    return memory, first


def test_only_what_has_arrived_counts() -> None:
    memory = UploadMemory(100)
    silent, first, second = Sender(), Sender(), Sender()
    assert memory.admit(silent, 0)
    assert memory.admit(first, 60)
    assert memory.admit(first, 90)
    assert memory.admit(second, 9)
    assert not memory.admit(second, 10)
    assert not memory.admit(silent, 0)
    assert memory.admit(first, 1000), "it has come furthest"


def test_when_one_has_finished_the_one_that_has_come_furthest_goes_on() -> None:
    memory, first = full_memory()
    second, third = Sender(), Sender()
    assert not memory.admit(second, 100)
    assert not memory.admit(third, 120)
    memory.leave(first)
    assert third.is_resumed
    assert not second.is_resumed
    memory.leave(third)
    assert second.is_resumed


def test_all_go_on_when_there_is_memory() -> None:
    memory, first = full_memory()
    others = [Sender() for _ in range(3)]
    assert not any(memory.admit(other, 10) for other in others)
    memory.leave(first)
    assert all(other.is_resumed for other in others)


def test_a_paused_sender_may_leave() -> None:
    memory, first = full_memory()
    gone, last = Sender(), Sender()
    assert not memory.admit(gone, 100)
    assert not memory.admit(last, 40)
    memory.leave(gone)
    assert gone.is_resumed, "nothing else would end its pause, and it may have more requests"
    assert not last.is_resumed
    memory.leave(first)
    assert last.is_resumed


def test_complete_files_take_memory_until_they_are_released() -> None:
    memory = UploadMemory(100)
    memory.take(100)
    first, second = Sender(), Sender()
    assert memory.admit(first, 10)
    assert not memory.admit(second, 10)
    memory.release(100)
    assert second.is_resumed
    assert memory.admit(second, 50)


def test_a_slow_sender_is_found_once_others_wait_for_it() -> None:
    memory, slow = full_memory()
    assert memory.too_slow(0, 10) is None
    assert memory.too_slow(1000, 10) is None
    waiting = Sender()
    assert not memory.admit(waiting, 10)
    assert memory.too_slow(2000, 10) is None
    assert memory.too_slow(2009, 10) is None
    assert memory.too_slow(2010, 10) is slow
    memory.leave(slow)
    assert memory.too_slow(2012, 10) is None


def test_a_sender_that_is_fast_enough_may_go_on() -> None:
    memory, first = full_memory()
    assert not memory.admit(Sender(), 10)
    for second in range(100):
        assert memory.admit(first, 100 + second * SLOW_BYTES_PER_SECOND)
        assert memory.too_slow(second, 1) is None
    assert memory.too_slow(102, 1) is first

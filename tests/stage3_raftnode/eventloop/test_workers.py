"""Worker threads, and how they share a link and the GIL with the loop."""

import selectors
import threading
from contextlib import closing
from functools import partial

import pytest

from raftnode.eventloop import workers as module
from raftnode.eventloop.workers import Worker, Workers

PATIENCE_SECONDS = 60


@pytest.fixture
def workers():
    with closing(Workers()) as made:
        yield made


@pytest.fixture
def worker(workers):
    made = Worker(workers)
    assert made.start()
    yield made
    made.stop()


def test_a_bug_in_a_job_is_raised_in_the_loop(workers, worker):
    worker.submit(lambda: 1 / 0)
    with selectors.DefaultSelector() as selector:
        selector.register(workers, selectors.EVENT_READ)
        assert selector.select(PATIENCE_SECONDS)
    with pytest.raises(ZeroDivisionError):
        workers.run_callbacks()


@pytest.mark.parametrize("wait", [Worker.let_catch_up, Worker.stop])
def test_the_loop_waits_for_a_step_only_if_it_is_overdue_or_the_last(worker, monkeypatch, wait):
    monkeypatch.setattr(module, "_PAUSE_SECONDS_MAX", PATIENCE_SECONDS)
    begun, may_end = threading.Event(), threading.Event()
    ended = []

    def step():
        begun.set()
        ended.append(may_end.wait(PATIENCE_SECONDS / 2))

    worker.submit(partial(worker.step, step))
    assert begun.wait(PATIENCE_SECONDS)
    worker.let_catch_up()
    may_end.set()
    wait(worker)
    assert ended == [True]


def test_a_stopped_worker_stays_stopped(workers, worker):
    worker.stop()
    assert not worker.start()
    assert not workers.running
    with pytest.raises(ConnectionAbortedError):
        worker.step(pytest.fail, "its link may be closed")

"""A server counts as busy while it runs or waits for a CPU."""

from __future__ import annotations

from raftnode.eventloop.clock import BusyClock


def test_time_in_the_run_queue_counts_and_is_kept_while_the_statistics_are_unreadable(tmp_path):
    statistics = tmp_path / "schedstat"
    clock = BusyClock(str(statistics))
    cpu_us = clock.total_us()
    statistics.write_text("1 60000000000 3\n")
    busy_us = clock.total_us()
    assert busy_us >= cpu_us + 60_000_000
    statistics.write_text("2 120000000000 4\n")
    assert clock.total_us() >= busy_us + 60_000_000
    busy_us = clock.total_us()
    statistics.write_text("")
    statistics.unlink()
    assert clock.total_us() >= busy_us

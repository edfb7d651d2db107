"""When a process gives memory back."""

from __future__ import annotations

from fileserver.host.process.bursts import Bursts, Load


def test_a_burst_ends_once_and_its_cleanup_starts_no_other() -> None:
    clocks = {"wall": 0.0, "cpu": 0.0}
    bursts = Bursts(lambda: clocks["wall"], lambda: clocks["cpu"])
    loads = []
    for cpu_seconds in (0.01, 0.5, 0.9, 0.01, 0.01, 0.01):
        clocks["wall"] += 1
        clocks["cpu"] += cpu_seconds
        loads.append(bursts.look())
        if loads[-1] is Load.BURST_ENDED:
            clocks["cpu"] += 0.2
            bursts.skip()
    assert loads == [Load.IDLE, Load.BUSY, Load.BUSY, Load.BURST_ENDED, Load.IDLE, Load.IDLE]

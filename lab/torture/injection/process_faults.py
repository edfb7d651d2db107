"""Faults of processes: killed, paused, restarted, or run with a wrong clock or a slow disk."""

from __future__ import annotations

import datetime
import re
import secrets
import signal
from collections.abc import Awaitable, Callable, Collection

import trio

from fileserver.platforms.inspection import process_state
from lab.torture.injection.faults import EVIDENCE_SECONDS, FaultFailed, Run
from lab.torture.injection.plan import Fault

CLOCK_ERROR_SECONDS = 2.0
"""How far a server's clock may be from the expected time, because checking it takes a moment."""
LOOK_SECONDS = 0.02
_TIMESTAMP = re.compile(r"timestamp=(\S+)")


async def kill(run: Run, fault: Fault, servers: tuple[int, ...]) -> str:
    """Send SIGKILL, and start the servers again when the fault's time is over."""
    pids = [run.servers.pid(server) for server in servers]
    statuses = await run.servers.end(servers, signal.SIGKILL)
    wrong = [status for status in statuses if status != -signal.SIGKILL]
    await trio.sleep(fault.duration_us / 1e6)
    run.servers.launch(*servers)
    if wrong:
        raise FaultFailed(f"servers {_names(servers)} ended with {statuses}")
    for server in servers:
        await run.until_back(server)
    return f"servers {_names(servers)}: processes {', '.join(map(str, pids))} killed and gone, back again"


async def pause(run: Run, fault: Fault, servers: tuple[int, ...]) -> str:
    """Send SIGSTOP, and SIGCONT when the fault's time is over."""
    for server in servers:
        run.servers.pause(server)
    try:
        await _until_state(run, servers, is_stopped=True)
        await trio.sleep(fault.duration_us / 1e6)
        is_still = all(process_state(run.servers.pid(server)) == "T" for server in servers)
    finally:
        for server in servers:
            run.servers.resume(server)
    if not is_still:
        raise FaultFailed("a paused process continued by itself")
    await _until_state(run, servers, is_stopped=False)
    return f"servers {_names(servers)}: in state T for {fault.duration_us / 1e6:.1f} s"


async def _until_state(run: Run, servers: tuple[int, ...], *, is_stopped: bool) -> None:
    async def is_so(server: int) -> bool:
        return (process_state(run.servers.pid(server)) == "T") is is_stopped

    await _until_all(servers, is_so, "having stopped" if is_stopped else "going on")


async def restart(run: Run, fault: Fault, servers: tuple[int, ...]) -> str:
    """Restart servers one after the other with SIGTERM, so that a leader hands over."""
    leader = await run.servers.current_leader()
    said = []
    for server in servers:
        began_at = trio.current_time()
        (status,) = await run.servers.end((server,), signal.SIGTERM)
        said.append(f"server {server} stopped in {trio.current_time() - began_at:.1f} s")
        if server == leader:
            said.append(f"it led; now server {await run.servers.current_leader() or '?'} does")
        await trio.sleep(min(fault.duration_us / 1e6, 1.0))
        run.servers.launch(server)
        if status != 0:
            raise FaultFailed(f"server {server} ended with {status} instead of stopping")
        await run.until_back(server)
    return ", ".join(said)


async def clock(run: Run, fault: Fault, servers: tuple[int, ...]) -> str:
    """Change the wall clocks of running servers until the fault's time is over."""
    offset_seconds = fault.amount_us / 1e6
    for server in servers:
        run.servers.controls[server].set_clock(fault.amount_us)
    ends_at = trio.current_time() + fault.duration_us / 1e6
    try:
        await _until_all(servers, lambda server: _has_shifted(run, server, offset_seconds), "a wrong clock")
        await trio.sleep_until(ends_at)
    finally:
        for server in servers:
            run.servers.controls[server].set_clock(0)
    return f"servers {_names(servers)}: their logs are dated {offset_seconds:+.0f} s"


async def _has_shifted(run: Run, server: int, offset_seconds: float) -> bool:
    """Return whether a server's log has the expected time. Garbage on its peer port makes it log something."""
    size = run.servers.log_size(server)
    address = run.network.addresses(server).peer
    with trio.move_on_after(1):
        try:
            async with await trio.open_tcp_stream(address.host, address.port) as stream:
                await stream.send_all(b"\xff" + secrets.token_bytes(3) + b"\x00\x00" + bytes(32))
                await stream.receive_some(1)
        except (OSError, trio.BrokenResourceError):
            pass  # The server is supposed to close the connection.
    now = datetime.datetime.now(datetime.UTC)
    dates = _TIMESTAMP.findall(run.servers.log(server, size))
    if not dates:
        return False
    shift = (datetime.datetime.fromisoformat(dates[-1]) - now).total_seconds()
    return abs(shift - offset_seconds) < CLOCK_ERROR_SECONDS


async def slow_flush(run: Run, fault: Fault, servers: tuple[int, ...]) -> str:
    """Delay each flush until the fault's time is over."""
    before = {server: run.servers.controls[server].slowed_count() for server in servers}
    for server in servers:
        run.servers.controls[server].set_flush_delay(fault.amount_us)
    ends_at = trio.current_time() + fault.duration_us / 1e6

    async def was_slowed(server: int) -> bool:
        return run.servers.controls[server].slowed_count() > before[server]

    try:
        await _until_all(servers, was_slowed, "a slow flush")
        await trio.sleep_until(ends_at)
    finally:
        for server in servers:
            run.servers.controls[server].set_flush_delay(0)
    counts = [run.servers.controls[server].slowed_count() - before[server] for server in servers]
    return f"servers {_names(servers)}: {sum(counts)} flushes took {fault.amount_us / 1000:.0f} ms more"


async def _until_all(servers: Collection[int], look: Callable[[int], Awaitable[bool]], what: str) -> None:
    """Check each server until ``look`` is true for all of them."""
    left = list(servers)
    with trio.move_on_after(EVIDENCE_SECONDS):
        while left:
            left = [server for server in left if not await look(server)]
            if left:
                await trio.sleep(LOOK_SECONDS)
        return
    raise FaultFailed(f"no sign of {what} at server {_names(left)}")


def _names(servers: Collection[int]) -> str:
    return ", ".join(map(str, servers))

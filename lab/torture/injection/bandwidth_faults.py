"""Narrow and lossy links, over which uploads and catch-ups still have to complete."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import cycle
from random import Random

import trio

from lab.replies import Reply
from lab.torture.injection.faults import FaultFailed, Run
from lab.torture.injection.plan import Fault
from lab.torture.network.impairments import CUT, Impairment

_UPLOAD_BYTES = 1_500_000
_ENTRY_BYTES = 100_000
"""Small enough to go through the log."""
_ENTRIES_MAX = 40
"""Enough that a server which misses them needs a snapshot."""
_TRANSFER_SECONDS = 180.0
"""Other faults may interrupt a transfer several times."""
_PAUSE_SECONDS = 0.1


async def bandwidth(run: Run, fault: Fault, servers: tuple[int, ...]) -> str:
    """Limit a server's links until a large file has crossed them. For a catch-up, let the server fall behind first."""
    (server,) = servers
    others = [each for each in fault.order if each != server]
    links = [link for other in others for link in ((server, other), (other, server))]
    random = Random(str(fault))
    name = b"narrow/%d" % fault.number
    content = random.randbytes(_UPLOAD_BYTES)
    writers, readers = (others, [server]) if fault.is_catch_up else ([server], others)
    narrow = Impairment(bytes_per_second=fault.bytes_per_second, loss=fault.loss)
    before_bytes = sum(run.network.traffic(link).throttled_bytes for link in links)
    try:
        if fault.is_catch_up:
            run.network.impose(fault.number, dict.fromkeys(links, CUT))
            with trio.move_on_after(fault.duration_us / 1e6):
                for _ in range(random.randint(1, _ENTRIES_MAX)):
                    await _insist(run, others, _write(b"narrow/entry", random.randbytes(_ENTRY_BYTES)), b"OK")
        run.network.impose(fault.number, dict.fromkeys(links, narrow))
        began_at = trio.current_time()
        await _insist(run, writers, _write(name, content), b"OK")
        reply = await _insist(run, readers, b"read " + name, b"CONTENTS")
        seconds = trio.current_time() - began_at
    finally:
        run.network.lift(fault.number)
    if reply.content != content:
        raise FaultFailed(f"the content of {name.decode()} differs from what was written")
    throttled_bytes = sum(run.network.traffic(link).throttled_bytes for link in links) - before_bytes
    if throttled_bytes < len(content):
        raise FaultFailed(f"only {throttled_bytes} bytes have crossed the links of server {server}")
    await _insist(run, others, b"delete " + name, b"OK", b"ERR_FILE_NOT_FOUND")
    quality = f"{fault.bytes_per_second * 8 / 1e6:.0f} Mbit/s with {fault.loss:.0%} loss"
    return f"server {server} at {quality}: {throttled_bytes / 1e6:.1f} MB in {seconds:.1f} s"


def _write(name: bytes, content: bytes) -> bytes:
    return b"write %b %d\r\n%b" % (name, len(content), content)


async def _insist(run: Run, servers: Sequence[int], request: bytes, *accepted: bytes) -> Reply:
    """Send a request to the servers in turn, until a reply begins with an accepted word."""
    with trio.move_on_after(_TRANSFER_SECONDS):
        for server in cycle(servers):
            reply = await run.ask(server, request, _TRANSFER_SECONDS)
            if reply.word in accepted:
                return reply
            await trio.sleep(_PAUSE_SECONDS)
    line = request.partition(b"\r\n")[0].decode()
    raise FaultFailed(f"`{line}` doesn't succeed on servers {servers} within {_TRANSFER_SECONDS:.0f} s")

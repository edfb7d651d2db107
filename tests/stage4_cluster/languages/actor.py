"""Perform one action of test_scenarios.py with the Python client, and print its outcome.

The arguments are the action, a path, the caller's deadline in seconds (0 for none), and the servers. Closing standard
input cancels the wait for a lock.
"""

# ruff: noqa: T201 - the test reads the output

import asyncio
import logging
import os
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from fileserver.client import (
    AsyncClient,
    BadRequestError,
    ClientError,
    LockHeldError,
    LockLostError,
    NoSuchFileError,
    TlsFiles,
)

action, path, deadline, *servers = sys.argv[1:]
seconds = float(deadline) or None


async def read(client):
    return (await client.read(path)).text


async def burst(client):
    for _ in range(20):
        await asyncio.gather(*(client.read(path) for _ in range(16)))


async def watch(client):
    async with client.watch(path, after=0) as changes:
        async for change in changes:
            print(change.what)


async def take_turn(client):
    async with client.lock(path, lease_seconds=600, wait_seconds=seconds) as held:
        await record_turn(client, held)


async def record_turn(client, held):
    async with client.transaction(lock=held) as changes:
        changes.append(f"turns/{path}", "python ")


async def lock(client):
    def cancel_at_end_of_input():
        os.read(0, 1)
        loop.call_soon_threadsafe(turn.cancel)

    loop = asyncio.get_running_loop()
    turn = asyncio.create_task(take_turn(client))
    threading.Thread(target=cancel_at_end_of_input, daemon=True).start()
    await turn


async def overstay(client):
    await hold(client, lease_seconds=600)


async def hold(client, lease_seconds=15):
    async with client.lock(path, lease_seconds=lease_seconds) as held:
        print("holding")
        await asyncio.to_thread(sys.stdin.read)
        await record_turn(client, held)


async def overwrite(client):
    async with client.lock(path) as held, client.transaction(lock=held) as changes:
        changes.write(path, "data")


async def update(client):
    async with client.lock(path):
        await client.update(path, lambda _: "data")


async def misspell(client):
    await client.write(path, "", expires=5)


async def contend(client):
    async def compete(number):
        turns = 0
        await asyncio.sleep(number / 15)
        while time.monotonic() < end:
            with suppress(LockHeldError):
                async with client.lock(path, lease_seconds=600, wait_seconds=2):
                    await asyncio.sleep(0.1)
                turns += 1
        return turns

    end = time.monotonic() + seconds
    return str(sum(await asyncio.gather(*map(compete, range(30)))))


class ExitOnWarning(logging.Handler):
    """Treats a warning as the outcome. Python's client rereads its CA file, so it warns where the others give up."""

    def emit(self, record):
        if "no server is trusted" in record.msg:
            print("error:", record.getMessage(), flush=True)
            os._exit(0)


async def main():
    logging.getLogger("fileserver.client").addHandler(ExitOnWarning())
    tls = TlsFiles(ca=Path(os.environ["SSL_CERT_FILE"])) if servers[0].startswith("https") else None
    addresses = [server.partition("://")[2] for server in servers]
    timeout_seconds = seconds if seconds and action == "read" else 30
    try:
        async with AsyncClient(addresses, tls=tls, timeout_seconds=timeout_seconds) as client:
            print(await globals()[action](client) or "done")
    except asyncio.CancelledError:
        print("cancelled")
    except LockHeldError as error:
        print(f"error: {error}" if isinstance(error, BadRequestError) else "timed out")
    except LockLostError:
        print("lost")
    except NoSuchFileError:
        print("missing")
    except (ClientError, TypeError) as error:
        print("error:", error)


if __name__ == "__main__":
    asyncio.run(main())

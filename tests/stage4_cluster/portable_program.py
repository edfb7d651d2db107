"""A program that uses all of a client while the leader is killed; ``test_client_failover.py`` runs it.

Without the words ``async`` and ``await``, it is a blocking program. ``together`` runs functions in tasks or threads.
"""

import io
from functools import partial

import pytest

from fileserver.client import NoSuchFileError, VersionError

WORKERS = 4
ROUNDS = 5
"""How many rounds each worker makes before the leader is killed, at least, and afterwards."""
LARGE = bytes(range(256)) * 2000


async def use_every_operation(client, folder):
    name = f"{folder}file"
    first = await client.cas(name, 0, "a", expires_in_seconds=3600)
    second = await client.append(name, b"b")
    assert (await client.read(name)).content == b"ab"
    assert (await client.read(name, version=first)).content == b"a"
    with pytest.raises(VersionError) as refused:
        await client.cas(name, first, "late")
    assert refused.value.version == second
    assert await client.touch(name, 0) == second
    assert (await client.stat(name)).expires_in_seconds == 0
    third = await client.write(name, io.BytesIO(LARGE))
    await client.read_into(name, copy := io.BytesIO())
    assert copy.getvalue() == LARGE
    assert [(file.text_name, file.version) for file in await client.list(folder)] == [(name, third)]
    assert [file.size_bytes async for file in client.scan(folder)] == [len(LARGE)]
    assert [change.version for change in await client.log(folder, since=first)][-1] == third
    await client.delete(name, third)
    with pytest.raises(NoSuchFileError):
        await client.stat(name)
    assert (await client.status())["id"] in (1, 2, 3)


def increment(content):
    return str(int(content or 0) + 1)


async def main(client, folder, together, kill_leader):
    rounds = [0] * WORKERS
    last_rounds = [float("inf")] * WORKERS
    acknowledged, seen = [], []

    async def work(worker):
        while rounds[worker] < last_rounds[worker]:
            acknowledged.append(await client.append(f"{folder}watched/tally", str(worker)))
            async with client.transaction() as changes:
                changes.append(f"{folder}watched/left", "x")
                changes.append(f"{folder}watched/right", "x")
            acknowledged.extend([changes.version - 1, changes.version])
            await client.update(f"{folder}counter", increment)
            rounds[worker] += 1

    async def work_on_files():
        while rounds[0] < last_rounds[0]:
            await use_every_operation(client, f"{folder}files/")
        await use_every_operation(client, f"{folder}files/")

    async def interfere(watch):
        try:
            async for change in watch:
                seen.append(change.version)
                if min(rounds) >= ROUNDS:
                    break
            await kill_leader()
        finally:
            last_rounds[:] = [each + ROUNDS for each in rounds]

    async with client.watch(f"{folder}watched/") as watch:
        await together(partial(interfere, watch), work_on_files, *(partial(work, each) for each in range(WORKERS)))
        end = await client.write(f"{folder}watched/end", "")
        async for change in watch:
            if change.version == end:
                break
            seen.append(change.version)

    # Each change was made once, and reported once.
    tally = (await client.read(f"{folder}watched/tally")).content.decode()
    assert [tally.count(str(worker)) for worker in range(WORKERS)] == rounds
    assert int((await client.read(f"{folder}counter")).content) == sum(rounds)
    for side in ("left", "right"):
        assert (await client.stat(f"{folder}watched/{side}")).size_bytes == sum(rounds)
    assert seen == sorted(acknowledged)

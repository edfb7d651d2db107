"""A program that uses all of a client while the leader is killed; ``test_client_failover.py`` runs it.

Without the words ``async`` and ``await``, it is a blocking program. ``together`` runs functions in tasks or threads.
"""

import io
from functools import partial

import pytest

from fileserver.client import Leader, NoSuchFileError, VersionError

WRITERS = 3
ROUNDS = 3
"""How many rounds each worker makes before the leader is killed, at least, and afterwards."""
LEASE_SECONDS = 60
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


async def increment_unsafely(client, name):
    await client.write(name, increment((await client.read(name)).content))


async def main(client, folder, together, kill_leader):
    acknowledged, seen, lock_versions, terms = [], [], [], []

    async def work(worker):
        acknowledged.append(await client.append(f"{folder}watched/tally", str(worker)))
        async with client.transaction() as changes:
            changes.append(f"{folder}watched/left", "x")
            changes.append(f"{folder}watched/right", "x")
        acknowledged.extend([changes.version - 1, changes.version])
        await client.update(f"{folder}counter", increment)
        assert await mirror.wait_for_version(changes.version)
        files = mirror.snapshot()
        assert files[f"{folder}watched/left"] == files[f"{folder}watched/right"]

    async def work_under_lock(_worker):
        async with client.lock(f"{folder}lock", lease_seconds=LEASE_SECONDS) as lock:
            lock_versions.append(lock.version)
            await increment_unsafely(client, f"{folder}locked")

    async def work_as_leader(worker):
        async with client.election(f"{folder}election", str(worker), lease_seconds=LEASE_SECONDS) as term:
            terms.append(Leader(value=str(worker).encode(), version=term.version))
            assert await client.leader(f"{folder}election") == terms[-1]
            await increment_unsafely(client, f"{folder}led")

    async def work_on_files(_worker):
        await use_every_operation(client, f"{folder}files/")

    async def repeat(job, worker):
        while rounds[worker] < last_rounds[worker]:
            await job(worker)
            rounds[worker] += 1

    async def interfere(watch):
        try:
            async for change in watch:
                seen.append(change.version)
                if min(rounds) >= ROUNDS:
                    break
            await kill_leader()
        finally:
            last_rounds[:] = [each + ROUNDS for each in rounds]

    jobs = [*[work] * WRITERS, work_under_lock, work_under_lock, work_as_leader, work_as_leader, work_on_files]
    rounds = [0] * len(jobs)
    last_rounds = [float("inf")] * len(jobs)
    for name in ("locked", "led"):
        await client.write(f"{folder}{name}", "0")
    async with client.watch(f"{folder}watched/") as watch, client.mirror(f"{folder}watched/") as mirror:
        await together(partial(interfere, watch), *(partial(repeat, job, worker) for worker, job in enumerate(jobs)))
        end = await client.write(f"{folder}watched/end", "")
        async for change in watch:
            if change.version == end:
                break
            assert change.ends_transaction != change.name.endswith(b"left")
            seen.append(change.version)
        assert await mirror.wait_for_version(end)

    # Each change was made once, and reported once.
    writes = rounds[:WRITERS]
    tally = (await client.read(f"{folder}watched/tally")).content
    assert [tally.count(b"%d" % worker) for worker in range(WRITERS)] == writes
    sides = {f"{folder}watched/{side}": b"x" * sum(writes) for side in ("left", "right")}
    assert dict(mirror) == {**sides, f"{folder}watched/tally": tally, f"{folder}watched/end": b""}
    assert seen == sorted(acknowledged)
    for name, count in (("counter", sum(writes)), ("locked", len(lock_versions)), ("led", len(terms))):
        assert int((await client.read(f"{folder}{name}")).content) == count
    for tokens in (lock_versions, [term.version for term in terms]):
        assert tokens == sorted({*tokens})
    # Nobody holds or waits for anything.
    assert [file.text_name for file in await client.list(f"{folder}lock")] == [f"{folder}locked"]
    assert not await client.list(f"{folder}election")

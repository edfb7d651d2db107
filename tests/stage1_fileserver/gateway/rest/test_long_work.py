"""Work in the gateway's thread ends with its request."""

from __future__ import annotations

import asyncio
from threading import Event
from types import SimpleNamespace

from fileserver.gateway.rest.long_work import in_thread


def test_cancelled_work_sends_nothing_more() -> None:
    requests, may_go_on, has_begun, has_ended = [], Event(), asyncio.Event(), Event()

    async def call(request):
        requests.append(request)
        has_begun.set()

    async def work(session):
        await session.call("before")
        may_go_on.wait(30)
        try:
            await session.call("after")
        finally:
            has_ended.set()

    async def main():
        session = SimpleNamespace(call=call)
        task = asyncio.create_task(in_thread(work, session))
        await has_begun.wait()
        task.cancel()
        await asyncio.wait([task])
        may_go_on.set()
        assert await asyncio.to_thread(has_ended.wait, 30)
        await in_thread(lambda it: it.call("next"), session)

    asyncio.run(main())
    assert requests == ["before", "next"]

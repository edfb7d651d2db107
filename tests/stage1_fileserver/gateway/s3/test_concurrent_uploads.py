"""The server gets a client's uploads at the same time, so that they can share rounds and flushes."""

import asyncio

from fileserver.client.core import retries
from fileserver.gateway.s3.app import s3_upstreams
from fileserver.gateway.upstreams import Principal
from fileserver.model.commands import Delete, Write
from tests.support.s3.scripted_upstream import CONFIG, OK, connecting_to

UPLOADS = 16
CONTENT = (b"." * 999 + b"\n") * 200


def test_uploads_wait_neither_for_each_other_nor_delay_small_changes(monkeypatch):
    # On a busy machine, the gateway would otherwise probe the silent script and drop connections to retry.
    monkeypatch.setattr(retries, "PATIENCE_SECONDS", 60.0)

    async def main():
        servers = []
        arrivals = asyncio.Queue()

        def reply_to(line):
            if b"bucket/upload" in line:
                arrivals.put_nowait(asyncio.current_task())
                return None
            return None if line.startswith((b".", b"\r")) else OK

        upstreams = s3_upstreams(CONFIG, connecting_to(reply_to, servers))
        writes = [Write(b"bucket/upload-%d" % number, CONTENT) for number in range(UPLOADS)]
        uploads = [asyncio.ensure_future(upstreams.open(Principal()).change(write)) for write in writes]
        async with asyncio.timeout(60):
            connections = {await arrivals.get() for _ in uploads}
            await upstreams.open(Principal()).change(Delete(b"bucket/small"))
        assert len(connections) == UPLOADS
        assert not any(upload.done() for upload in uploads)
        for upload in uploads:
            upload.cancel()
        await asyncio.wait(uploads)
        upstreams.close()
        await asyncio.gather(*servers)

    asyncio.run(main())

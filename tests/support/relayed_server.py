"""An in-memory server for `tests.support.gateway`. Its argument is the maximum file size, and it prints its port."""

import sys
from functools import partial

import trio

from fileserver.server.alone import serve_alone
from fileserver.server.frontends.limits import Limits
from fileserver.server.frontends.line import LineConversation


def _begin_relayed(self, *arguments, begin=LineConversation.__init__):
    begin(self, *arguments)
    self.is_relayed = True  # The gateway of the tests uses the port instead of private connections.


async def _serve(max_file_bytes: int) -> None:
    async with trio.open_nursery() as nursery:
        port = await nursery.start(partial(serve_alone, port=0, limits=Limits(max_file_bytes=max_file_bytes)))
        print(port, flush=True)  # noqa: T201


if __name__ == "__main__":
    LineConversation.__init__ = _begin_relayed
    trio.run(_serve, int(sys.argv[1]))

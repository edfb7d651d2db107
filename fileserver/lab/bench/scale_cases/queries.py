"""The longest turn that expensive queries cause in a standalone server without sockets, in processor time."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from typing import Final

from fileserver.lab.bench.scale_cases import Row, Run
from fileserver.model.files import MAX_FILE_BYTES_DEFAULT
from fileserver.server.alone import AloneBackend
from fileserver.server.frontends.line import LineConversation
from fileserver.server.service.accounting.slow_turns import SLOW_TURN_US
from fileserver.server.service.scheduler import processor_us
from fileserver.server.service.service import Service

_FILES: Final = 100_000
_RULES: Final = 9_000


class _Server:
    def __init__(self) -> None:
        self.backend: Final = AloneBackend(processor_us, lambda: None)
        self._service: Final = Service(self.backend, processor_us, lambda: None)
        self._client: Final = LineConversation(self._service, lambda: None, "", MAX_FILE_BYTES_DEFAULT)

    def longest_turn_us(self, requests: str) -> int:
        """Execute requests, and drop their replies."""
        service = self._service
        client = self._client
        longest_us = 0
        began_us = processor_us()
        service.begin_pass()
        client.receive(requests.encode())
        service.end_pass()
        while not client.is_idle:
            self.backend.turn()
            service.turn()
            client.output.sent(client.output.unsent_bytes)
            longest_us = max(longest_us, processor_us() - began_us)
            began_us = processor_us()
        return longest_us


def measure(run: Run) -> Iterator[Row]:
    """Write files under rules and delete half of them. Then send each query three times without waiting."""
    server = _Server()
    files = run.scaled(_FILES)
    rules = run.scaled(_RULES)
    server.longest_turn_us("keep 1 0 0 s/\n" + "".join(f"keep 1 0 0 s/{number}/\n" for number in range(rules)))
    server.longest_turn_us("".join(f"write s/{number:06} 1\nx\n" for number in range(files)))
    server.longest_turn_us("".join(f"delete s/{number:06}\n" for number in range(files // 2)))
    gc.freeze()  # As a server does when collections get slow.
    now = server.backend.store.version
    for query in (
        "list s/",
        "rules",
        "versions s/000000",
        "info-replaced s/none",
        "all-versions 1000",
        f"past {now} 3 0 s/ s/",
        f"instant {now} 0 1 s/",
    ):
        turn_us = server.longest_turn_us(f"{query}\n" * 3)
        what = f"longest turn of `{query.split()[0]}`, with {files:,} files and {rules:,} rules"
        yield Row(what, f"{turn_us / 1000:.0f} ms", f"{SLOW_TURN_US // 1000} ms", turn_us <= SLOW_TURN_US)

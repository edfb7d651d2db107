"""The longest turn that expensive queries cause in a standalone server without sockets, in processor time."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from typing import Final

from fileserver.lab.bench.in_process import InProcessServer
from fileserver.lab.bench.scale_cases import Row, Run
from fileserver.server.service.accounting.slow_turns import SLOW_TURN_US

_FILES: Final = 100_000
_RULES: Final = 9_000


def measure(run: Run) -> Iterator[Row]:
    """Write files under rules and delete half of them. Then send each query three times without waiting."""
    server = InProcessServer()
    files = run.scaled(_FILES)
    rules = run.scaled(_RULES)
    server.execute("keep 1 0 0 s/\n" + "".join(f"keep 1 0 0 s/{number}/\n" for number in range(rules)))
    server.execute("".join(f"write s/{number:06} 1\nx\n" for number in range(files)))
    server.execute("".join(f"delete s/{number:06}\n" for number in range(files // 2)))
    gc.freeze()  # As a server does when collections get slow.
    now = server.store.version
    for query in (
        "list s/",
        "rules",
        "versions s/000000",
        "info-replaced s/none",
        "all-versions 1000",
        f"past {now} 3 0 s/ s/",
        f"instant {now} 0 1 s/",
    ):
        # A search for a name that never existed is the longest, and ends with an error.
        turn_us = server.execute(f"{query}\n" * 3, may_fail=query.endswith("/none")).longest_turn_us
        what = f"longest turn of `{query.split()[0]}`, with {files:,} files and {rules:,} rules"
        yield Row(what, f"{turn_us / 1000:.0f} ms", f"{SLOW_TURN_US // 1000} ms", turn_us <= SLOW_TURN_US)

"""Compares the gateway's CPU time for small S3 requests with ordinary and temporary keys. Run it as a program::

    .venv/bin/python -m tests.stage6_speed.temporary_key_benchmark [OTHER_CHECKOUT]

With another checkout, such as that of the last release, it also measures ordinary keys there. The cases take turns,
and each ratio is the median of those within a round.
"""

import sys
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import cycle, islice
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from botocore.credentials import Credentials

from lab.bench.cpu import cpu_us
from tests.stage6_speed.signed_load import CONTENT, Gateway, running_gateway

ROUNDS = 25
REQUESTS = 300
"""With this many keys in turn, each has left the gateway's caches before it is used again."""


def measure(gateway: Gateway, keys: Sequence[Credentials], method: str) -> float:
    """Return the microseconds of CPU time per request."""
    body = CONTENT if method == "PUT" else b""
    before_us = cpu_us([gateway.pid])
    for key in islice(cycle(keys), REQUESTS):
        gateway.send(key, method, body)
    return (cpu_us([gateway.pid]) - before_us) / REQUESTS


def compare(method: str, cases: dict[str, tuple[Gateway, Sequence[Credentials]]]) -> None:
    """Print the cost of each case, and its ratio to the first."""
    rounds = [[measure(*case, method) for case in cases.values()] for _ in range(ROUNDS)]
    for column, title in enumerate(cases):
        microseconds = median(each[column] for each in rounds)
        ratio = median(each[column] / each[0] for each in rounds)
        print(f"{method} {title:<36}{microseconds:5.0f} us {ratio:5.2f}", flush=True)  # noqa: T201


def main() -> None:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(TemporaryDirectory()))
        gateway = stack.enter_context(running_gateway(directory / "this"))
        cases = {"ordinary key": (gateway, [gateway.key])}
        if len(sys.argv) > 1:
            other = stack.enter_context(running_gateway(directory / "other", Path(sys.argv[1]).resolve()))
            cases["ordinary key, other checkout"] = other, [other.key]
        keys = [gateway.temporary_key(number) for number in range(REQUESTS)]
        cases["temporary key"] = gateway, keys[:1]
        compare("GET", cases | {"temporary key, first use": (gateway, keys)})
        compare("PUT", cases)


if __name__ == "__main__":
    main()

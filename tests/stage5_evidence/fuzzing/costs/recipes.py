"""Recipes: one line that says how to build a state, and what to measure in it.

    N=1000; keep 1 0 0; write d/0 <4000>; N* patch d/0 {n}00 <1>; 50! copy-version d/0 1 e/0

Semicolons separate the steps, and the last step is measured. ``50*`` sends a step 50 times without waiting, ``50!``
does so in one transaction, and ``&`` joins requests that repeat together. ``{n}`` counts the repetitions from 1, and
``{now}`` is the store's version before the step. ``<4000>`` is that many random bytes, and ``<tags>`` is one of the
`DOCUMENTS`. The steps in `JOBS` are what a server does by itself; ``month`` lets that much time pass first, so that
versions fall due. `web` has the steps for S3 and HTTP.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from random import Random
from typing import Final, NamedTuple

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.keeping.lifecycle import LIFECYCLE_RULES_MAX
from fileserver.model.locks.file_locks import SPANS_MAX
from tests.stage5_evidence.fuzzing.costs.web import WebRequest, is_web

JOBS: Final = ("idle", "month", "snapshot", "install")
DOCUMENTS: Final[dict[str, Callable[[int], bytes]]] = {
    "attributes": lambda _: b'{"note":"%b"}' % (b"v" * 8000),
    "bucket": lambda _: b'{"public":[["get","d/0"]]}',
    "parts": lambda size: b" ".join(b"%d" % (n + 1) for n in range(size)),
    "rules": lambda size: b"".join(
        b'{"id":"r%d","prefix":"%d","days":30}\n' % (n, n) for n in range(min(size, LIFECYCLE_RULES_MAX))
    ),
    "spans": lambda size: b",".join(b"s%d-%d" % (3 * n, 3 * n + 1) for n in range(min(size, SPANS_MAX))),
    "tags": lambda _: b"k=v",
    "user": lambda _: b"admin \ntoken salt " + hash_token(b"salt", b"secret"),
}
"""Contents with a syntax of their own, by the recipe's size."""
_CONTENT: Final = re.compile(r"<(\w+)>")
_REPETITION: Final = re.compile(r"(N|\d+)([*!]) (.*)")


class Recipe(NamedTuple):
    """Steps, and the size that ``N`` stands for."""

    size: int
    steps: tuple[str, ...]

    def __str__(self) -> str:
        return "; ".join((f"N={self.size}", *self.steps))

    @classmethod
    def parse(cls, text: str) -> Recipe:
        """Read a printed recipe. Raises ValueError."""
        size, *steps = (part.strip() for part in text.split(";"))
        if not re.fullmatch(r"N=\d+", size) or not steps or not all(steps):
            raise ValueError("a recipe is a size and steps, such as 'N=100; N* write d/{n} <1>; list'")
        for name in _CONTENT.findall(text):
            if not name.isdecimal() and name not in DOCUMENTS:
                raise ValueError(f"<{name}> must be a number of bytes or one of {', '.join(DOCUMENTS)}")
        for step in filter(is_web, map(single, steps)):
            WebRequest.parse(step, 0)
        return cls(int(size[2:]), tuple(steps))

    def ending_in(self, step: str) -> Recipe:
        """Return a recipe that measures another step in the same state."""
        return Recipe(self.size, (*self.steps[:-1], step))


def _parts(step: str) -> tuple[str, ...]:
    """Return the count of a step, its sign, and what is repeated."""
    return match.groups() if (match := _REPETITION.fullmatch(step)) else ("1", "*", step)


def single(step: str) -> str:
    """Return a step without its repetition."""
    return _parts(step)[2]


def repeated(step: str, size: int, version: int) -> Iterator[str]:
    """Yield the requests of a step as text."""
    count, _, body = _parts(step)
    for number in range(1, 1 + (size if count == "N" else int(count))):
        yield from body.replace("{n}", str(number)).replace("{now}", str(version)).split(" & ")


def encode(step: str, size: int, version: int, random: Random) -> Iterator[bytes]:
    """Yield the requests of a step of the line protocol."""
    count, mode, _ = _parts(step)
    items = 2 if count == "N" else size  # Otherwise the requests would grow with the square of the size.
    if mode == "!":
        yield b"begin\r\n"
    for line in repeated(step, size, version):
        if found := _CONTENT.search(line):
            content = DOCUMENTS[found[1]](items) if found[1] in DOCUMENTS else random.randbytes(int(found[1]))
            yield b"%b\r\n%b\r\n" % (line.replace(found[0], str(len(content))).encode(), content)
        else:
            yield line.encode() + b"\r\n"
    if mode == "!":
        yield b"commit\r\n"

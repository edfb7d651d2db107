"""Requests that build on their own results. Each is harmless, but a series can make a state in which the next is not.

A sequence prepares some files, takes one step, and then repeats another. All steps use the same few names.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from itertools import product
from random import Random
from typing import Final

from fileserver.model.commands import TRANSACTION_COMMANDS_MAX
from fileserver.model.content.contents import PIECE_BYTES
from tests.stage5_evidence.fuzzing.server.templates import MAX_FILE_BYTES, TEXT

_SMALL_FILES: Final = 2000
_MANY_ATTRIBUTES: Final = json.dumps({f"{number:04}": "" for number in range(2000)}).encode()
_REPEATS: Final = 18
"""Enough to double one byte to the largest file."""


def _change(line: bytes, content: bytes) -> bytes:
    return b"%b %d\r\n%b\r\n" % (line, len(content), content)


def _joined(source: bytes, size: int, copies: int) -> bytes:
    """Return the requests that make ``s/f`` from copies of the beginning of a file."""
    parts = range(1, copies + 1)
    copying = b"".join(b"upload-copy %b * 0 %d s/f u %d\r\n" % (source, size, part) for part in parts)
    completing = _change(b"upload-complete s/f u %d" % copies, b" ".join(b"%d" % part for part in parts))
    return b"upload-abort s/f u\r\nupload-begin s/f u\r\n" + copying + completing


_STEPS: Final[tuple[Callable[[Random], bytes], ...]] = (
    lambda _: _joined(b"s/f", MAX_FILE_BYTES // 2, 2),
    lambda random: _change(b"append s/f", random.choice((b"x", bytes(200), TEXT[:200]))),
    lambda random: _change(b"patch s/f %d" % random.randrange(MAX_FILE_BYTES), random.choice((b"", TEXT[:200]))),
    lambda random: b"truncate s/f %d\r\n" % random.randrange(MAX_FILE_BYTES),
    lambda _: b"copy s/f s/d/0\r\nrename s/d/0 s/f\r\n",
    lambda _: (
        _change(b"attributes", _MANY_ATTRIBUTES) + b"copy s/f s/f\r\n" + b"copy s/f s/d/1\r\nrename s/d/1 s/f\r\n" * 20
    ),
    lambda _: b"rename-all s/d/ s/d/d/\r\n",
    lambda _: b"delete-all s/d/\r\n",
    lambda random: b"check-%b s/d/\r\n" % random.choice((b"none", b"some")),
)


def sequences(random: Random) -> Iterator[bytes]:
    """Yield each pair of steps, as separate requests and in a transaction."""
    for first, repeated, is_transaction in product(_STEPS, _STEPS, (False, True)):
        content = random.choice((bytes(MAX_FILE_BYTES), TEXT, random.randbytes(PIECE_BYTES + 1)))
        files = b"".join(_change(b"write s/d/%d" % number, b"") for number in range(_SMALL_FILES))
        begin = b"delete-all s/\r\n" + files + _change(b"write s/large", content) + _joined(b"s/large", 1, 1)
        if first is _STEPS[0]:  # One doubling would change next to nothing.
            begin += first(random) * _REPEATS
        step = repeated(random)
        if is_transaction:
            body = b"" if first is _STEPS[0] else first(random)
            body += step * ((TRANSACTION_COMMANDS_MAX - 2) // step.count(b"\r\n"))
            yield begin + b"begin\r\n%bcommit\r\ndelete-all s/\r\n" % body
        else:
            yield begin + first(random) + step * _REPEATS + b"delete-all s/\r\n"

"""Record batches and a snapshot with the code of a release, for test_released_formats.py.

Run it in a checkout of that release::

    PYTHONPATH=. python /path/to/make_released_formats.py formats-2aa1b7c.cbor.xz

The file holds the batches, each with its time, and the chunks of the snapshot that a store makes after them. Releases
with transactions also record a second log that uses all their commands, with the results and state hash of each batch.
"""

import lzma
import sys
from importlib import import_module
from importlib.util import find_spec
from io import BytesIO
from pathlib import Path

import cbor2

SECOND_US = 1_000_000
PIECE = 128 * 1024
WRITE, CAS, DELETE, APPEND, TOUCH, PART, DROP = range(1, 8)
BATCHES = [
    (1, [(WRITE, b"plain", 0, 0, b"one"), (WRITE, b"empty", 0, 0, b""), (WRITE, b"swapped", 0, 0, b"old")]),
    (2, [(WRITE, b"expired", 0, 1, b"x"), (WRITE, b"expires", 0, 60, b"two"), (CAS, b"swapped", 3, 0, b"new")]),
    (4, [(APPEND, b"plain", 99, -1, b"+more"), (TOUCH, b"swapped", 0, 30, b""), (DELETE, b"empty", -1, 0, b"")]),
    (4, [(PART, b"", 1, 0, b"1" * PIECE), (PART, b"", 1, 0, b"2" * PIECE), (PART, b"", 1, 0, b"3")]),
    (5, [(WRITE, b"long", 0, 0, 1), (PART, b"", 2, 0, b"unfinished"), (PART, b"", 3, 0, b"x"), (DROP, b"", 3, 0, b"")]),
    (6, [(WRITE, b"text/%02d" % number, 0, 0, b"Many similar contents. " * 20) for number in range(30)]),
]


ONCE, IMPORT, IMPORT_FILE, IMPORT_END, BY, CHECK, TOGETHER, FLAGS = range(8, 16)
EXTEND, PREPEND, ADD, FETCH, FLUSH, SET_USER, REMOVE_USER, SET_QUOTA, CHECKPOINT = range(32, 41)
ALL_FLAGS = 2**34 - 1
ROOT, ANNA = (BY, b"root", -1, 0, b""), (BY, b"anna", -1, 0, b"")
FIRST = 10**12 + 10
ALL_COMMANDS = [
    [(IMPORT, b"backup", 9, 0, b""), (IMPORT_FILE, b"old", 3, 900, b"7"), (FLAGS, b"old", 5, 0, b"")],
    [
        (ONCE, b"job", 1, 0, b""),
        (TOGETHER, b"", 0, 0, b""),
        (WRITE, b"a", 0, 0, b""),
        (IMPORT_END, b"backup", 0, 0, b""),
    ],
    [(ONCE, b"job", 1, 0, b""), (WRITE, b"a", 0, 0, b"1"), (ONCE, b"job", 2, 0, b""), (WRITE, b"b", 0, 0, b"2")],
    [(ONCE, b"job", 1, 0, b""), (WRITE, b"a", 0, 0, b"1"), (ONCE, b"new", 2, 0, b""), (WRITE, b"b", 0, 0, b"2")],
    [(BY, b"tom", 0, 0, b""), (CAS, b"a", FIRST, 3, b"x"), (FLAGS, b"a", 6, 0, b""), (CAS, b"a", 0, 0, b"")],
    [(EXTEND, b"a", -1, 9, b"y"), (PREPEND, b"a", -1, 9, b"w"), (FLAGS, b"a", 0, 3, b""), (PREPEND, b"a", -1, 3, b"v")],
    [
        (EXTEND, b"old", 3, 9, b""),
        (FLAGS, b"old", 2**33, 4, b""),
        (ADD, b"old", -1, -1, b"+5"),
        (ADD, b"a", -1, 0, b"+1"),
    ],
    [(FETCH, b"old", -1, 50, b""), (FLAGS, b"old", 8, ALL_FLAGS, b""), (FETCH, b"b", -1, -2, b"")],
    [(TOGETHER, b"", 3, 0, b"onetwo"), (WRITE, b"c", 0, 0, 3), (CHECK, b"d", 0, 0, b""), (APPEND, b"c", 9, -1, 3)],
    [(PART, b"", 1, 0, b"staged"), (TOGETHER, b"", 2, 0, 1), (TOUCH, b"c", 0, 70, b""), (CAS, b"d", 0, 0, 6)],
    [
        (SET_QUOTA, b"c", 7, 1, b""),
        (APPEND, b"c", 99, 0, b"more"),
        (CHECKPOINT, b"now", 0, 0, b""),
        (FLUSH, b"", 3, 0, b""),
    ],
    [
        (SET_USER, b"root", 0, 0, b"admin "),
        ROOT,
        (SET_USER, b"anna", 0, 0, b"read "),
        ROOT,
        (REMOVE_USER, b"anyone", 0, 0, b""),
    ],
    [ROOT, (SET_USER, b"anna", -1, 0, b"write c"), ANNA, (ONCE, b"job", 1, 0, b""), (WRITE, b"c", 0, 0, b"mine")],
    [
        ANNA,
        (ONCE, b"job", 2, 0, b""),
        (TOGETHER, b"", 2, 0, b""),
        (DELETE, b"c", 1, 0, b""),
        (DELETE, b"d", -1, 0, b""),
    ],
    [(ONCE, b"stranger", 1, 0, b""), (WRITE, b"a", 0, 0, b""), (ONCE, b"other", 1, 0, b""), (TOGETHER, b"", 0, 0, b"")],
]

RELEASES = [("fileserver.store.formats.batches", "fileserver.store.store"), ("fileserver.batches", "fileserver.store")]
"""Where releases have `encode_batch` and `Store`; the latest first."""


def is_there(module: str) -> bool:
    """Return whether this release has the module."""
    try:
        return find_spec(module) is not None
    except ModuleNotFoundError:  # Not even its package.
        return False


def main(path: Path) -> None:
    """Apply the batches and save everything."""
    encoder, stores = next(names for names in RELEASES if is_there(names[0]))
    encode_batch, store = import_module(encoder).encode_batch, import_module(stores).Store()
    batches = []
    for seconds, commands in BATCHES:
        payload = encode_batch([field for command in commands for field in command])
        store.apply(seconds * SECOND_US, 1, BytesIO(payload))
        batches.append((seconds * SECOND_US, payload))
    recording = {"batches": batches, "snapshot": list(store.snapshot())}
    if (encoder, stores) == RELEASES[0]:
        store, steps = import_module(stores).Store(), []
        for seconds, commands in enumerate(ALL_COMMANDS):
            payload = encode_batch([field for command in commands for field in command])
            results = cbor2.dumps(list(store.apply(seconds * SECOND_US, 1, BytesIO(payload))))
            steps.append((seconds * SECOND_US, payload, results, store.state_hash(), list(store.snapshot())))
        recording["steps"] = steps
    path.write_bytes(lzma.compress(cbor2.dumps(recording)))


if __name__ == "__main__":
    main(Path(sys.argv[1]))

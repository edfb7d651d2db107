"""Record a snapshot whose history has large content, for test_history_snapshots.py.

Run this script in a checkout of release 0.3.0::

    PYTHONPATH=. python /path/to/make_released_history.py history-4e90a439.cbor.xz
"""

import lzma
import sys
from pathlib import Path

import cbor2

# The import path is that of release 0.3.0.
from tests.stage1_fileserver.store.store_commands import append, delete, new_store, run, write

PIECE_BYTES = 128 * 1024

if __name__ == "__main__":
    store, large = new_store(), bytes(PIECE_BYTES + 1)
    store.history.limit_bytes = 3 * PIECE_BYTES + 2000
    run(store, write(b"old", large + b"old"), write(b"a", large + b"1"), write(b"a", large + b"22"), write(b"a", large))
    run(store, delete(b"old"), append(b"log", b"line"))
    Path(sys.argv[1]).write_bytes(lzma.compress(cbor2.dumps([*store.snapshot()])))

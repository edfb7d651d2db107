"""How long a snapshot of S3 objects takes to load, against one of plain files."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from io import BytesIO
from typing import Final

from fileserver.host.process import collector
from fileserver.lab.bench.scale_cases import Row, Run
from fileserver.model.commands import Proposal, Write
from fileserver.model.files import CHECKSUM_PREFIX, ETAG_ATTRIBUTE, Attributes
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History

FILES: Final = 500_000
RATIO_MAX: Final = 2.5
_BATCH_FILES: Final = 500
_ROUNDS: Final = 3


def measure(run: Run) -> Iterator[Row]:
    """Load both snapshots in this process, as a starting server does, and compare the best processor times."""
    files = run.scaled(FILES)
    run.tell(f"making two snapshots of {files:,} files")
    snapshots = _snapshot(files, lambda _number: ()), _snapshot(files, _like_boto3)
    rounds = [[*map(_loading_seconds, snapshots)] for _ in range(_ROUNDS)]
    plain, objects = map(min, zip(*rounds, strict=True))
    yield Row(
        f"loading {files:,} S3 objects against plain files",
        f"{objects / plain:.1f} times ({objects:.2f} and {plain:.2f} s)",
        f"{RATIO_MAX} times",
        objects <= RATIO_MAX * plain,
    )


def _like_boto3(number: int) -> Attributes:
    return (
        (f"{CHECKSUM_PREFIX}crc32", f"{number:06x}=="),
        (ETAG_ATTRIBUTE, f"{number:032x}"),
        ("content-type", "image/jpeg"),
    )


def _snapshot(files: int, attributes_of: Callable[[int], Attributes]) -> list[bytes]:
    store = Store(History(0))
    store.upgrade(SUPPORTED_VERSION)
    for first in range(0, files, _BATCH_FILES):
        numbers = range(first, min(first + _BATCH_FILES, files))
        writes = [Proposal((Write(b"photos/%08d" % each, b"%d" % each, 0, attributes_of(each)),)) for each in numbers]
        store.apply(0, 1, BytesIO(encode_batch(writes, SUPPORTED_VERSION, date_us=time.time_ns() // 1000)))
    return [*store.snapshot()]


def _loading_seconds(chunks: list[bytes]) -> float:
    restore = Store(History(0)).begin_restore()
    started_at = time.thread_time()
    with collector.loading():
        for chunk in chunks:
            restore.feed(chunk)
        restore.finish()
    return time.thread_time() - started_at

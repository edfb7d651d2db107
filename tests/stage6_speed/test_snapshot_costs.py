"""Every write passes through a snapshot of the history on every server, so that must cost little."""

from io import BytesIO

import pytest

from fileserver.model.commands import Proposal, Write
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from tests.stage6_speed.counting import lines_run

pytestmark = pytest.mark.quick


def test_a_snapshot_encodes_the_history_of_plain_writes_by_column():
    store = Store(History(1 << 24))
    store.upgrade(SUPPORTED_VERSION)
    batch = encode_batch([Proposal((Write(b"%d" % each, b"content"),)) for each in range(64)], SUPPORTED_VERSION)
    for clock_us in range(100):
        store.apply(clock_us, 1, BytesIO(batch))
    assert lines_run(lambda: [*store.snapshot()]) / store.version < 16

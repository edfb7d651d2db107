"""Compares the store with the simulator's model of it."""

from io import BytesIO

from fileserver.model import commands as c
from fileserver.model.files import File
from fileserver.store.store import Store
from lab.simulation.checks.blobs import BlobBytes
from lab.simulation.checks.kept_rows import check_rows, check_rules
from lab.simulation.checks.model import FilesModel
from tests.stage5_evidence.simulation.batches import SECOND_US, encode


def assert_same(model: FilesModel, store: Store) -> None:
    assert model.version == store.version
    present = model.present()
    assert len(present) == store.files
    for name, state in present.items():
        record = store.lookup(name)
        assert record is not None
        assert (record.version, record.deadline_us) == (state.version, state.deadline_us)
        assert (record.content, record.attributes, record.origin) == (state.content, *state.details)
        assert record.modified_us == state.modified_us


def transaction(*commands: c.Command) -> c.Proposal:
    return c.Proposal(commands, is_transaction=True)


def compare(changes_by_cluster_version: dict[int, list[c.Command | c.Proposal]]) -> None:
    """Apply one change per second, and compare results, files and kept versions after each."""
    model, store = FilesModel(), Store()
    index = 0
    for cluster_version, changes in changes_by_cluster_version.items():
        store.upgrade(cluster_version)
        model.cluster_version = cluster_version
        model.is_net_on = bool(store.net.setting_us)
        for change in changes:
            index += 1
            clock_us = index * SECOND_US
            payload = encode(change, cluster_version=cluster_version, date_us=clock_us)
            (result,) = store.apply(clock_us, 1, BytesIO(payload))
            (applied,) = model.apply(index, clock_us, 1, payload, [result])
            assert (result.version if isinstance(result, File) else result) == applied.outcome
            assert_same(model, store)
            check_rules(1, store, model.kept)
            check_rows(1, store, model.kept, BlobBytes())

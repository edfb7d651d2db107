"""Today's store does what each release did with the logs that record_logs.py has recorded.

A server replays its log after an upgrade. If a result differed, a change that was acknowledged could be gone.
"""

from __future__ import annotations

import lzma
from functools import cache
from io import BytesIO
from pathlib import Path

import cbor2
import pytest

from fileserver.model.commands import DECLARATIONS, RefuseOverQuota
from fileserver.model.files import File
from fileserver.model.versions import FIRST_RELEASES, PREVIOUS_VERSION, SUPPORTED_VERSION
from fileserver.store.formats.results import encode_result, unpack_results
from fileserver.store.invariants.check import check_invariants
from tests.support.store.commands import decoded, new_store, restored

pytestmark = pytest.mark.in_every_sample

FOLDER = Path(__file__).parent
RELEASES = sorted(
    (path.name.removesuffix(".logs.xz") for path in FOLDER.glob("*.logs.xz")), key=lambda it: [*map(int, it.split("."))]
)
ADVICE = "only the open cluster version may change; see docs/development/releases.md"


@cache
def logs_of(release):
    return cbor2.loads(lzma.decompress((FOLDER / f"{release}.logs.xz").read_bytes()))


def changes_in(store, first_version):
    """Return the history without content, which a snapshot may leave out."""
    return [each._replace(content=None) for each in store.history.changes(first_version, store.version + 1)]


@pytest.mark.parametrize("release", [*(pytest.param(it, marks=pytest.mark.full) for it in RELEASES[:-1]), RELEASES[-1]])
def test_a_released_log_has_the_same_results(release):
    for log in logs_of(release):
        store = new_store(cluster_version=log["steps"][0][0])
        for step, (version, clock_us, payload, results, state_hash) in enumerate(log["steps"]):
            if version > store.cluster_version:
                store.upgrade(version)
            found = store.apply(clock_us, 1, BytesIO(payload))
            expected = [*map(encode_result, unpack_results(results))]
            assert [*map(encode_result, found)] == expected, f"{ADVICE}: {decoded(payload, version)!r:.2000}"
            assert store.state_hash() == state_hash, f"{ADVICE}: {decoded(payload, version)!r:.2000}"
            if step % 25 == 0:
                check_invariants(store)
        if version >= PREVIOUS_VERSION:  # Such a release's servers get today's snapshots during a rolling upgrade.
            assert [*store.snapshot()] == log["snapshot"], ADVICE
        saved = restored(log["snapshot"], version)
        check_invariants(store)
        check_invariants(saved)
        assert store.view().next_slice(100) == saved.view().next_slice(100), ADVICE
        first_version = saved.history.first_version
        assert changes_in(store, first_version) == changes_in(saved, first_version), ADVICE


@pytest.mark.full
@pytest.mark.parametrize("release", RELEASES)
def test_a_released_snapshot_loses_nothing_in_the_newest_format(release):
    for log in logs_of(release):
        upgraded = restored(log["snapshot"])
        again = restored(upgraded.snapshot())
        check_invariants(again)
        assert again.state_hash() == upgraded.state_hash()
        assert again.users.by_name == upgraded.users.by_name
        assert again.rule_set() == upgraded.rule_set()
        assert again.view().next_slice(1000) == upgraded.view().next_slice(1000)
        assert [*again.kept.index.all_rows()] == [*upgraded.kept.index.all_rows()]


@pytest.mark.full
@pytest.mark.parametrize("version", range(1, SUPPORTED_VERSION))
def test_every_command_succeeds_in_the_logs(version):
    succeeded = {
        type(command)
        for log in logs_of(FIRST_RELEASES[version])
        for written_in, _, payload, results, _ in log["steps"]
        for proposal, result in zip(decoded(payload, written_in), unpack_results(results), strict=True)
        if isinstance(result, int | File)
        for command in proposal.commands
    }
    released = {kind for kind, declared in DECLARATIONS.items() if declared.since <= version}
    assert released - succeeded <= {RefuseOverQuota}, "give record_logs.py valid values for their fields"

"""A sample of runs in which nothing may be wrong; ``bin/simulate --seeds 300`` is the whole of it."""

from collections import Counter
from collections.abc import Callable, Sequence
from itertools import pairwise

import pytest

from fileserver.model.commands import Result, Seal
from fileserver.model.content.blobs import Extent
from fileserver.model.content.contents import Content
from fileserver.store.commands import sealing
from fileserver.store.formats.batches import Payload
from lab.simulation.checks.model import batch_in
from lab.simulation.clients.racing_client import FILE as RACED_FILE
from lab.simulation.cluster.server import WatchedMachine
from lab.simulation.options import BadLink, FaultKind
from lab.simulation.runs import settings
from lab.simulation.runs.run import Trial, run
from lab.simulation.simulation import Simulation
from lab.sites import Sites
from raftnode.storage import segments
from tests.stage5_evidence.planted.buggy_server import USUAL
from tests.support.effort import first

pytestmark = [pytest.mark.full, pytest.mark.computing]

SECOND_US = 1_000_000
AS_FOUND = settings.parse(
    "shared=0 corner-cases=no old-majority=no tunnel=no standbys=0 updaters=0 services=0 sites=none racers=0 "
    "keyed=0 marks=0 undoers=0 bandwidth=none bad-links=none net-age-us=0"
)
"""Switches off what seeds didn't draw yet when they were chosen for what they do."""


@pytest.mark.parametrize("seed", first(3, range(1_000, 1_030)))
def test_a_minute_of_faults_and_then_rest(seed: int) -> None:
    outcome = run(Trial(seed=seed, duration_us=60 * SECOND_US))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"
    assert outcome.operations > 0


@pytest.mark.slow
def test_tiny_slices_do_not_make_a_large_rename_take_seconds() -> None:
    """This run renames 1,111 files, and pauses after every few. No client gets a turn meanwhile."""
    outcome = run(Trial(seed=880_221, duration_us=10 * SECOND_US, values=AS_FOUND))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


@pytest.mark.slow
def test_a_request_that_crosses_its_answer_pushes_no_blob_again() -> None:
    """On this run's distant links, an uploader repeats its request just before the leader's answer arrives."""
    outcome = run(Trial(seed=1_410_088, duration_us=10 * SECOND_US))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


@pytest.mark.slow
def test_a_rotated_log_is_not_opened_under_its_former_name() -> None:
    """In this run, a mount's kernel takes more than two seconds to drop that name."""
    outcome = run(Trial(seed=56, duration_us=60 * SECOND_US))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


@pytest.mark.slow
def test_a_snapshot_does_not_shorten_the_history() -> None:
    """A server loads a snapshot just when only the rest of a transaction keeps 256 changes from being forgotten."""
    outcome = run(Trial(seed=104, duration_us=60 * SECOND_US))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


def test_recycled_segments_are_not_leftovers() -> None:
    """This run ends with a full reserve and two recycled segments, and its limit for the log is the lowest."""
    outcome = run(Trial(seed=1_790_349, duration_us=10 * SECOND_US))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


@pytest.mark.slow
def test_a_server_is_not_blamed_for_a_slow_save_from_before_its_restart() -> None:
    """A vote leaves four seconds after the faults have ended, and the link delivers in order."""
    outcome = run(Trial(seed=169, duration_us=60 * SECOND_US))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


@pytest.mark.slow
def test_the_model_forgets_the_renames_of_an_aborted_transaction() -> None:
    """A recovery then skips the versions that the transaction would have had, and an undo is checked."""
    outcome = run(Trial(seed=272, duration_us=60 * SECOND_US))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


@pytest.mark.slow
def test_recycled_segments_that_pile_up_are_leftovers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(segments, "SPARES_MAX", 1_000_000)
    monkeypatch.setattr(segments.SpareSegments, "take", lambda _spares, _size_bytes: None)
    values = USUAL | settings.parse("servers=3 faults=none snapshot-log-bytes=330 segment-bytes=1024")
    outcome = run(Trial(seed=1, duration_us=10 * SECOND_US, values=values))
    assert "keeps files that it doesn't need" in str(outcome.failure)


@pytest.mark.quick
def test_a_leader_that_replays_its_log_reports_no_freed_blob_as_damaged() -> None:
    """In this run, the leader's snapshot has a file to compact, and the next entry has freed its blob."""
    outcome = run(Trial(seed=881_836, duration_us=10 * SECOND_US, values=AS_FOUND))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


@pytest.mark.slow
def test_random_runs_throttle_clients_and_take_the_fast_path(monkeypatch: pytest.MonkeyPatch) -> None:
    seen: Counter[str] = Counter()
    apply = WatchedMachine.apply

    def counting(machine: WatchedMachine, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
        batch = payload.getvalue()[payload.tell() :]
        results = apply(machine, clock_us, session, payload)
        for proposal in batch_in(batch)[0] if isinstance(results, range) else ():  # Only the fast path returns one.
            if proposal.author is not None:
                seen["signed in" if proposal.author.credential else "named"] += 1
            seen["numbered"] += proposal.once is not None
        return results

    monkeypatch.setattr(WatchedMachine, "apply", counting)
    for seed in range(30):
        simulation = Simulation(seed)
        simulation.run(20 * SECOND_US)
        simulation.drop()
        seen["throttled"] += simulation.environment.events["throttled"]
        if len(+seen) == 4:
            break
    assert set(+seen) == {"named", "signed in", "numbered", "throttled"}


UPDATERS = "updaters=4 keepers=1 lockers=2 clients=1 shared=0.2 faults=kill,rolling-restart fault-pause-us=5000000"


@pytest.mark.parametrize("conditions", ["released-only=no", "released-only=yes", "old-servers=1"])
def test_racing_updates_keep_their_deadlines(conditions: str) -> None:
    values = USUAL | settings.parse(f"{UPDATERS} {conditions}")
    assert run(Trial(seed=1, duration_us=15 * SECOND_US, values=values)).failure is None


@pytest.mark.parametrize("conditions", ["released-only=no", "released-only=yes", "pass-us=500000"])
def test_services_outlast_faults(conditions: str) -> None:
    values = USUAL | settings.parse(f"services=3 clients=1 faults=kill,partition,power-cut {conditions}")
    assert run(Trial(seed=1, duration_us=15 * SECOND_US, values=values)).failure is None


UNDOERS = "undoers=2 clients=3 lockers=2 shared=0.1 folders=0.3 transactions=0.2 expires=0.2 faults=kill,partition"


@pytest.mark.parametrize("conditions", ["keepers=0", "keepers=1", "keepers=1 released-only=yes"])
def test_undos_spare_the_changes_of_others(conditions: str) -> None:
    values = USUAL | settings.parse(f"{UNDOERS} history-bytes=1000000 {conditions}")
    assert run(Trial(seed=1, duration_us=10 * SECOND_US, values=values)).failure is None


@pytest.mark.parametrize("seed", first(2, range(1_000, 1_006)))
def test_undos_among_the_clients_and_faults_of_a_seed(seed: int) -> None:
    values = settings.parse("undoers=1 fills-disks=no fails-minority=no bad-links=none")
    outcome = run(Trial(seed=seed, duration_us=20 * SECOND_US, values=values))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


@pytest.mark.parametrize("seed", first(2, range(1_000, 1_012)))
def test_the_safety_net_among_the_clients_and_faults_of_a_seed(seed: int) -> None:
    values = settings.parse("net-age-us=3000000 keepers=2 undoers=1 initial-files=0 released-only=no bad-links=none")
    outcome = run(Trial(seed=seed, duration_us=20 * SECOND_US, values=values))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


MARKS = "marks=0.5 keepers=2 publishers=1 lockers=2 clients=3 shared=0.1 folders=0.2 faults=rolling-restart"


@pytest.mark.parametrize("conditions", ["released-only=no", "released-only=yes", "old-servers=1"])
def test_clients_change_locks_and_marked_data(conditions: str) -> None:
    values = USUAL | settings.parse(f"{MARKS} {conditions}")
    assert run(Trial(seed=1, duration_us=10 * SECOND_US, values=values)).failure is None


def test_idempotency_keys_outlast_faults() -> None:
    conditions = "keyed=3 clients=1 transactions=0.2 folders=0.2 snapshot-log-bytes=330 faults=kill-all,hand-over"
    scenario = settings.changed(settings.draw(2), USUAL | settings.parse(conditions))
    simulation = Simulation(2, scenario.options, scenario.load)
    simulation.run(10 * SECOND_US)
    simulation.drop()
    assert simulation.environment.events["receipts"] > 10


@pytest.mark.parametrize("sites", Sites)
def test_requests_overlap_between_distant_servers_under_faults(sites: Sites) -> None:
    values = USUAL | settings.parse(f"sites={sites.value} racers=5 clients=1 faults=kill,partition,hand-over")
    scenario = settings.changed(settings.draw(1), values)
    simulation = Simulation(1, scenario.options, scenario.load)
    simulation.run(6 * SECOND_US)
    simulation.drop()
    answered = [each for each in simulation.environment.history if each.reply and each.request.name == RACED_FILE]
    overlaps = sum(later.request.called_us < earlier.returned_us for earlier, later in pairwise(answered))
    assert overlaps > len(answered) / 2


@pytest.mark.parametrize("seed", first(1, range(2, 10)))
def test_a_minority_does_not_stop_the_cluster(seed: int) -> None:
    values = USUAL | settings.parse("faults=none fails-minority=yes")
    outcome = run(Trial(seed=seed, duration_us=SECOND_US, values=values))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"


@pytest.mark.parametrize("kind", BadLink)
def test_a_bad_link_only_slows_things_down(kind: BadLink) -> None:
    values = USUAL | settings.parse(f"servers=5 faults=none bad-links={kind.value}")
    assert run(Trial(seed=1, duration_us=SECOND_US, values=values)).failure is None


LARGE_CONTENT = (
    "servers=3 clients=3 think-us=500000 files=3 initial-files=0 big=0.3 content-memory-bytes=0 history-bytes=2000 "
    "snapshot-log-bytes=330 old-servers=0 loss=0 faults=content-rot fault-pause-us=500000 "
    "weights=6,0,4,0,1,1,0 past=0 pass-us=0 heartbeat-us=60000 election-us-min=300000 election-us-max=600000 "
    "users=0 lockers=0 memcached=0 programs=0 followers=0 watchers=0 uploaders=0 greedy=0 scrub-pause-us=100000 "
    "standbys=0"
)


@pytest.mark.slow
def test_large_content_is_read_from_disk_and_repaired_in_a_repeatable_way() -> None:
    """Reference counts decide when files are removed, so the garbage collector must make no difference."""
    trial = Trial(seed=4, duration_us=8 * SECOND_US, values=AS_FOUND | settings.parse(LARGE_CONTENT))
    scenario = trial.scenario()
    simulation = Simulation(trial.seed, scenario.options, scenario.load)
    simulation.run(trial.duration_us)
    simulation.drop()
    assert simulation.environment.events["loaded"]
    assert sum(server.blobs.writer.repair_count for server in simulation.servers.values())
    assert run(trial).digest == simulation.environment.digest


@pytest.mark.slow
def test_running_servers_repair_their_segments_and_snapshots() -> None:
    values = settings.parse("servers=5 clients=2 snapshot-log-bytes=3000 faults=damage,rot fault-pause-us=500000")
    events: Counter[str] = Counter()
    for seed in range(20):
        trial = Trial(seed=seed, duration_us=10 * SECOND_US, values=AS_FOUND | values)
        scenario = trial.scenario()
        simulation = Simulation(trial.seed, scenario.options, scenario.load)
        simulation.run(trial.duration_us)
        simulation.drop()
        events.update(simulation.environment.events)
        if events["repaired .seg"] and events["repaired .snap"]:
            return
    pytest.fail(f"no run has repaired both: {events}")


MEDIUM_CONTENT = (
    "servers=3 clients=3 think-us=500000 files=3 initial-files=0 big=0 medium=0.5 content-memory-bytes=0 "
    "snapshot-log-bytes=20000 old-servers=0 fault-pause-us=500000 keepers=1 edits=0.2 mounts=0 "
    "users=0 lockers=0 memcached=0 programs=0 followers=0 watchers=0 uploaders=0 greedy=0 standbys=0"
)


@pytest.mark.slow
@pytest.mark.parametrize("fault", FaultKind)
def test_medium_content_is_sealed_under_every_fault(monkeypatch: pytest.MonkeyPatch, fault: FaultKind) -> None:
    """A few random runs may leave out some faults."""
    seals, apply = [], WatchedMachine.apply

    def noting(machine: WatchedMachine, clock_us: int, session: int, payload: Payload) -> Sequence[Result]:
        proposals = batch_in(payload.getvalue()[payload.tell() :])[0]
        seals.extend(each for proposal in proposals for each in proposal.commands if isinstance(each, Seal))
        return apply(machine, clock_us, session, payload)

    monkeypatch.setattr(WatchedMachine, "apply", noting)
    values = {**AS_FOUND, **settings.parse(MEDIUM_CONTENT), "faults": (fault,)}
    outcome = run(Trial(seed=4, duration_us=10 * SECOND_US, values=values))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"
    assert seals
    assert sum(outcome.faults.values())


def test_small_files_are_sealed_too(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes, sealed_small = [], sealing.sealed_small

    def noting(content: bytes, seal: Callable[[bytes], Extent]) -> Content:
        sizes.append(len(content))
        return sealed_small(content, seal)

    monkeypatch.setattr(sealing, "sealed_small", noting)
    values = {**AS_FOUND, **settings.parse(f"{MEDIUM_CONTENT} faults=kill")}
    outcome = run(Trial(seed=4, duration_us=10 * SECOND_US, values=values))
    assert outcome.failure is None, f"bin/simulate {outcome.trial}"
    assert sizes


LOCKERS = (
    "servers=3 clients=1 lockers=3 watchers=0 users=0 memcached=0 careless=0 verifiers=0 programs=0 followers=0 "
    "standbys=0 "
    "files=1 initial-files=0 big=0 greedy=0 loss=0 long-delays=0 old-servers=0 think-us=4000000 folders=0 uploaders=0"
)


@pytest.mark.slow
@pytest.mark.parametrize(
    "conditions",
    [
        pytest.param("faults=none pass-us=500000", id="three requests take longer than a lease"),
        pytest.param("faults=settings fault-pause-us=2000000 pass-us=0", id="servers restart without a history"),
    ],
)
def test_waiters_get_the_lock_although(conditions: str) -> None:
    values = AS_FOUND | settings.parse(f"{LOCKERS} {conditions}")
    for seed in (3, 4, 5):
        outcome = run(Trial(seed=seed, duration_us=60 * SECOND_US, values=values))
        assert outcome.failure is None, f"bin/simulate {outcome.trial}"


KEEPERS = (
    "servers=1 faults=none keepers=3 clients=2 think-us=100000 files=3 initial-files=0 big=0 old-servers=0 users=0 "
    "lockers=0 memcached=0 programs=0 followers=0 uploaders=0 greedy=0 pass-us=0 apply-us=0 folders=0.4 standbys=0"
)


@pytest.mark.parametrize("faults", ["full-disk,kill", "clock-jump,kill-all"])
def test_protected_versions_survive_faults(faults: str) -> None:
    protecting = f"servers=3 protectors=2 keepers=2 think-us=300000 released-only=no faults={faults}"
    scenario = settings.changed(settings.draw(1), settings.parse(KEEPERS) | settings.parse(protecting))
    simulation = Simulation(1, scenario.options, scenario.load)
    simulation.run(20 * SECOND_US)
    simulation.drop()
    assert {"lock-rule", "object-lock"} & set(+simulation.environment.events)


def test_keepers_succeed_with_every_kind_of_change() -> None:
    scenario = settings.changed(settings.draw(1), settings.parse(KEEPERS))
    simulation = Simulation(1, scenario.options, scenario.load)
    simulation.run(8 * SECOND_US)
    simulation.drop()
    kinds = {"keep", "purge", "revert", "revert-all", "copy-version", "mark-deleted", "delete-version"}
    assert kinds <= set(+simulation.environment.events)


@pytest.mark.parametrize("seed", first(2, range(10)))
def test_the_records_of_webhooks_follow_the_model_under_faults(seed: int) -> None:
    values = "webhooks=3 users=0 clients=1 think-us=200000 initial-files=0 big=0.0 old-servers=0 released-only=no"
    trial = Trial(seed=seed, duration_us=15 * SECOND_US, values=AS_FOUND | settings.parse(values))
    scenario = trial.scenario()
    simulation = Simulation(trial.seed, scenario.options, scenario.load)
    simulation.run(trial.duration_us)
    simulation.drop()
    assert simulation.environment.events["webhook changed"]
    assert simulation.environment.events["webhook refused"]

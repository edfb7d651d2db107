"""Run docs/recipes.md as an application of several processes, while workers and servers are killed and paused."""

import time
from contextlib import closing, contextmanager

import pytest

from fileserver.client import Client
from lab.bench.local import local_servers
from tests.stage4_cluster.recipes.application import ROLES, Application
from tests.stage4_cluster.recipes.invariants import check_all, check_final_state, most_holders
from tests.stage4_cluster.recipes.worker import LEASE_SECONDS, SLOTS
from tests.support.clusters import READY_SECONDS
from tests.support.recipes import SOURCE

pytestmark = [pytest.mark.slow, pytest.mark.timeout(280)]

CRITICAL_SECTIONS = ("singleton", "fencing", "semaphore", "queue")


@contextmanager
def running(directory, nodes, source=SOURCE, roles=ROLES):
    with (
        local_servers(nodes, directory / "cluster") as cluster,
        Client(cluster.addresses, timeout_seconds=READY_SECONDS) as client,
        closing(Application(directory, client, cluster.addresses, source, roles)) as app,
    ):
        app.start_workers()
        app.await_recovery()
        yield app, cluster


def finish_and_check(app):
    app.client.delete(app.recipes.session_file(app.tokens["signed out"]))
    faults_ended = time.monotonic()
    app.await_recovery()
    app.wait_until(
        "all slots of the semaphore are in use again",
        lambda: most_holders([(began, ended) for began, ended in app.seen("held") if began > faults_ended]) >= SLOTS,
    )
    app.finish()
    check_all(app)
    check_final_state(app)


def depose(app, role):
    """Pause a worker in a critical section until others have taken over, and then let it continue."""
    name = app.pause_in(role)
    jobs = app.client.list("queue/jobs/")
    app.await_recovery()
    app.wait_until("others finish its job", lambda: not any(app.client.exists(job.name) for job in jobs))
    app.resume(name)
    app.await_recovery()


def test_workers_are_paused_beyond_their_leases(tmp_path):
    with running(tmp_path, nodes=1) as (app, _):
        for role in CRITICAL_SECTIONS:
            depose(app, role)
        finish_and_check(app)


def test_workers_are_killed_together_with_the_leading_server(tmp_path):
    with running(tmp_path, nodes=3) as (app, cluster):
        for role in CRITICAL_SECTIONS:
            leader = cluster.leader()
            app.kill(app.pause_in(role))
            cluster.kill(leader)
            app.start_workers()
            app.await_recovery()
            cluster.launch(leader)
        finish_and_check(app)


def test_servers_are_paused_and_then_all_killed(tmp_path):
    outage_seconds = 2 * LEASE_SECONDS  # Every lease runs out, and every request times out.
    with running(tmp_path, nodes=3) as (app, cluster):
        leader = cluster.leader()
        cluster.pause(leader)
        app.await_recovery()

        for follower in set(cluster.ids) - {leader}:
            cluster.pause(follower)
        time.sleep(outage_seconds)
        for server in cluster.ids:
            cluster.resume(server)
        app.await_recovery()

        deposed = app.pause_in("singleton")
        cluster.kill(*cluster.ids)
        app.kill(app.running[0])
        app.start_workers()
        time.sleep(outage_seconds)
        cluster.launch(*cluster.ids)
        cluster.await_ready()
        app.await_recovery()
        app.resume(deposed)
        finish_and_check(app)


@pytest.mark.evidence
@pytest.mark.parametrize(
    ("roles", "correct", "broken", "complaint"),
    [
        (["singleton"], "transaction(lock=term)", "transaction()", "a deposed leader wrote"),
        (["fencing"], "transaction(lock=held) as changes", "transaction() as changes", "a former holder overwrote"),
        (["semaphore"], "range(slots)", "range(slots + 1)", "admitted too many"),
        (["queue", "producer"], 'commit.write(f"res', 'client.write(f"res', "recorded twice"),
        (["limiter"], "<= limit", "<= limit + 1", "exceeded the limit"),
        (["counter"], '{event_id}"), 0', '{secrets.token_hex()}"), 0', "wasn't counted once"),
    ],
    ids=["singleton", "fencing", "semaphore", "queue", "limiter", "counter"],
)
def test_the_checks_catch_a_broken_recipe(tmp_path, roles, correct, broken, complaint):
    assert SOURCE.count(correct) == 1
    with running(tmp_path, nodes=1, source=SOURCE.replace(correct, broken), roles=roles) as (app, _):
        if roles[0] in CRITICAL_SECTIONS:
            depose(app, roles[0])
        with pytest.raises(AssertionError, match=complaint):
            app.wait_until("a check fails", lambda: check_all(app))

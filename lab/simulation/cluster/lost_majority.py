"""Lose a majority of the servers for good, and do what an operator does then.

As docs/reference/recovering.md says, recover creates a new cluster from one server that is left. The others get
empty disks and are added to it. If more servers are left, they first start with their old files, by mistake.

With the option ``old-majority``, the majority wasn't lost after all, and comes back with its files for a while. Only a
stray client reaches those servers. The new cluster may take nothing from them, and neither cluster may lose anything.
The old servers have to stop once they, or their peers, reach the new one.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from fileserver.server.directory.new_cluster import NewCluster
from lab.simulation.checks.locks import LockChecker
from lab.simulation.checks.lost_majority import continue_from
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.cluster.simulated_disk import SimulatedCrash
from lab.simulation.environment import Abandoned, Cluster, Environment

CALLS = 60
"""About how many calls to the disk a recovery makes."""
DIAL_US = 1_000_000
"""The longest pause between two attempts to connect."""


def sound_servers(servers: Mapping[int, SimulatedServer]) -> list[int]:
    """Return the running servers that have all their files.

    They know their cluster: before the first leader, a server's files belong to none, and it could join the new one.
    """
    return [
        server.server_id
        for server in servers.values()
        if server.up
        and server.cluster_id
        and not (server.has_rot or server.has_old_files or server.node.raft.may_have_forgotten)
    ]


def servers_left(environment: Environment, servers: Mapping[int, SimulatedServer], rng: Random) -> set[int]:
    """Draw servers that can't elect a leader without the others, whichever members any server knows of."""
    known = environment.cluster.durability.configurations()
    sound = sound_servers(servers)
    rng.shuffle(sound)
    left: set[int] = set()
    for server in sound:
        if all(server in members.electors and not members.is_quorum(left | {server}) for members in known):
            left.add(server)
    return left


def recover(environment: Environment, survivor: SimulatedServer, rng: Random) -> None:
    """Make a new cluster of a server that is down, start it, and check that it has everything that it had.

    The machine may crash meanwhile. Then the operator does it again.
    """
    disk = survivor.disk
    disk.space_bytes = None
    disk.heal()
    log = survivor.read_log()
    disk.crash_at_call = disk.call_count + rng.randrange(1, 2 * CALLS)
    new = _recovered(environment, survivor, rng)
    disk.crash_at_call = None
    # If the machine crashed late, this is the second new cluster in a row.
    between = [b""] * (new.members.index - 1 - len(log))
    log = *log, *between, new
    if environment.options.old_majority:
        environment.abandoned[environment.cluster] = Abandoned(environment.loop.now_us, environment.consistency.fork())
    continue_from(log, environment.consistency, environment.options.net_age_us)
    environment.locks = LockChecker(environment.consistency, environment.load.names.lock)
    environment.cluster = Cluster((environment.config.server(survivor.server_id),), log)
    survivor.enter(environment.cluster, new.cluster_id)
    survivor.start()
    survivor.blob_files.learn_recovered()
    environment.cluster.blobs.applied(survivor.node.replica.applied_index, survivor.store)
    survivor.blob_files.check_durable()
    environment.consistency.check_store(survivor.server_id, survivor.node.replica.applied_index, survivor.store)


def keep_dialling(environment: Environment, servers: Mapping[int, SimulatedServer]) -> None:
    """Let all servers shake hands for as long as some are abandoned, and check that exactly those stop.

    Raises:
        Violation: an old server goes on although it or a peer reaches a later cluster, or the latest cluster ends.
    """
    ages = {cluster: age for age, cluster in enumerate(reversed([*environment.abandoned, environment.cluster]))}
    for server in servers.values():
        peers = server.peers_in_reach() if server.up else []
        # A server with an empty disk doesn't know its cluster yet, and one with a damaged disk may have forgotten it.
        knowing = [peer for peer in peers if peer.node.replica.cluster_id and not peer.has_rot]
        has_successor = any(ages[peer.cluster] < ages[server.cluster] for peer in knowing)
        doomed = [each for each in (server, *peers) if has_successor and each.cluster is server.cluster]
        for peer in peers:
            server.meet(peer)
            peer.meet(server)
        if running := [each.server_id for each in doomed if each.up]:
            raise Violation(f"server {server.server_id} has reached its cluster's successor, but {running} still run")
    if ended := [each.server_id for each in servers.values() if each.is_replaced and not each.is_abandoned]:
        raise Violation(f"servers {ended} have stopped, although nothing has replaced their cluster")
    if any(server.is_abandoned for server in servers.values()):
        environment.loop.after(DIAL_US, lambda: keep_dialling(environment, servers))


def _recovered(environment: Environment, survivor: SimulatedServer, rng: Random) -> NewCluster:
    while True:
        try:
            return survivor.make_new_cluster()
        except SimulatedCrash:
            survivor.disk.power_cut(rng, rng.choice(environment.options.survivals))

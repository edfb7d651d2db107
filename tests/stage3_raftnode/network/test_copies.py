"""Clones and recovery drills never disturb the original cluster, while real moves and recoveries succeed."""

import json
from random import Random

import attrs
import pytest
import trio

from raftnode.network.copies import Copies, Recovery
from raftnode.network.handshake import Hello
from raftnode.network.links import Address
from tests.stage3_raftnode.network.memory_network import MemoryNetwork
from tests.stage3_raftnode.network.transports import Member, without

pytestmark = pytest.mark.covered

PRODUCTION = 1 << 60
IDS = (1, 2, 3)
SETTLE_SECONDS = 3


class Site:
    """A cluster of real transports, and copies of its servers."""

    def __init__(self, nursery, seed=0):
        self.nursery = nursery
        self.random = Random(seed)
        self.network = MemoryNetwork(Random(seed))
        self.addresses = {each: self.new_address() for each in IDS}
        self.originals = {}
        self.copies = []

    def new_address(self):
        return Address(f"host-{self.random.getrandbits(32)}", 9000)

    def machine(self, server_id, address, *, announced=None, recovery=None, **fields):
        addresses = json.dumps({"peer": str(announced or address)})
        hello = Hello(cluster="demo", cluster_id=PRODUCTION, server_id=server_id, addresses=addresses)
        options = {"identity": attrs.evolve(hello, **fields), "copies": Copies(recovery=recovery)}
        options["is_quorum"] = lambda ids: len(ids) > len(IDS) / 2
        return Member(server_id, without(self.addresses, server_id), self.network.host(address.host), address, options)

    def recovered(self, origin, server_id=None, address=None):
        """Return a server of a successor that is created now, and that dials the original cluster."""
        return self.machine(
            server_id or origin,
            address or self.new_address(),
            recovery=Recovery(PRODUCTION, origin, trio.current_time()),
            cluster_id=self.random.getrandbits(60) | 1,
            ended_clusters=str(PRODUCTION),
        )

    async def boot(self, *members):
        """Start new processes, which know only what their directories record."""
        for member in members:
            saved = member.options["copies"]
            member.options["copies"] = Copies(is_copy=saved.is_copy, drills=saved.drills, recovery=saved.recovery)
            member.options["identity"] = attrs.evolve(member.options["identity"], nonce=self.random.getrandbits(60))
            await self.nursery.start(member.run)
        await trio.sleep(SETTLE_SECONDS)

    async def found(self):
        self.originals = {each: self.machine(each, self.addresses[each]) for each in IDS}
        await self.boot(*self.originals.values())

    async def clone(self, server_id):
        announced = self.random.choice([None, self.addresses[server_id]])
        self.copies.append(self.machine(server_id, self.new_address(), announced=announced))
        await self.boot(self.copies[-1])
        for other in without(self.originals, server_id).values():
            assert server_id in [each["id"] for each in other.transport.duplicates()], "a clone isn't reported"

    async def drill(self, server_id):
        self.copies.append(self.recovered(server_id, self.random.choice([*IDS, 7])))
        await self.boot(self.copies[-1])

    async def drill_during_restart(self, server_id):
        self.copies.append(self.recovered(server_id))
        await trio.sleep(1)
        await self.originals[server_id].stop()
        await self.boot(self.copies[-1])
        await self.boot(self.originals[server_id])

    async def mislead(self, server_id):
        """Let a server pass on the news of a drill that it has taken for real, and then undo its end."""
        member = self.originals[server_id]
        origin = self.random.choice([*member.peers])
        member.transport.copies.recovery = Recovery(PRODUCTION, origin, trio.current_time())
        member.transport.ended.set()
        member.transport.set_cluster_id(PRODUCTION, [PRODUCTION])
        await trio.sleep(SETTLE_SECONDS)
        await member.stop()
        member.transport.copies.recovery = None
        await self.boot(member)

    async def fork(self, server_id):
        """Run a server that was added to a cloned majority, while an original restarts."""
        added = self.machine(8, self.new_address(), members_index=50)
        self.copies.append(added)
        await self.originals[server_id].stop()
        await self.boot(added)
        await self.boot(self.originals[server_id])
        await self.check_unharmed()
        await self.copies.pop().stop()

    async def boot_abandoned(self, server_id):
        """Run a machine of an older cluster that had the same name and addresses."""
        old = self.machine(server_id, self.new_address(), announced=self.addresses[server_id], cluster_id=9)
        await self.boot(old)
        await old.stop()

    async def restart(self, server_id):
        """Restart random servers and copies while one server is down."""
        original = self.originals[server_id]
        others = [*without(self.originals, server_id).values(), *self.copies]
        chosen = self.random.sample(others, self.random.randint(0, len(others)))
        for member in (original, *chosen):
            await member.stop()
        await self.boot(*chosen)
        await self.check_unharmed()
        await self.boot(original)

    async def move(self, server_id):
        old = self.originals[server_id]
        await old.stop()
        self.addresses[server_id] = self.new_address()
        self.originals[server_id] = self.machine(server_id, self.addresses[server_id])
        self.originals[server_id].options["copies"] = old.options["copies"]
        await self.boot(self.originals[server_id])
        for member in without(self.originals, server_id).values():
            member.peers[server_id] = self.addresses[server_id]

    async def check_unharmed(self):
        for copy in self.copies:
            copy.broadcast(b"from a copy")
        await trio.sleep(0.1)
        for member in self.originals.values():
            # Assert on plain values, since pytest takes seconds to print a member and its whole network.
            received = member.received
            has_stopped = member.transport.ended.is_set() or member.transport.superseded.is_set()
            assert not received, "a copy was accepted"
            assert not has_stopped, "production has stopped"


async def run_randomly(nursery, seed):
    site = Site(nursery, seed)
    await site.found()
    steps = [site.clone, site.drill, site.drill_during_restart, site.restart, site.restart, site.move]
    steps += [site.mislead, site.fork, site.boot_abandoned]
    for step in site.random.choices(steps, k=6):
        await step(site.random.choice(IDS))
        await site.check_unharmed()
        for member in site.originals.values():
            assert member.transport.connected == member.peers.keys(), "production is split"
    for member in (*site.originals.values(), *site.copies):
        await member.stop()


@pytest.mark.no_cover
@pytest.mark.full
@pytest.mark.parametrize("seed", range(10))
async def test_random_copies_restarts_and_moves(nursery, autojump_clock, seed):
    await run_randomly(nursery, seed)


@pytest.mark.no_cover
@pytest.mark.slow
@pytest.mark.parametrize(
    ("verdict", "empty", "finding"),
    [("is_copy", bool, "a copy was accepted"), ("drills", set, "production has stopped")],
)
async def test_the_random_test_finds_a_planted_bug(nursery, autojump_clock, monkeypatch, verdict, empty, finding):
    """The bug: a verdict is never recorded."""

    async def search():
        for seed in range(30):
            await run_randomly(nursery, seed)

    monkeypatch.setattr(Copies, verdict, property(lambda _: empty(), lambda *_: None))
    with pytest.raises(AssertionError, match=finding):
        await search()


@pytest.mark.parametrize("has_moved", [False, True])
@pytest.mark.parametrize("sender", [1, 2])
async def test_a_real_successor_stops_a_running_majority(nursery, autojump_clock, has_moved, sender):
    site = Site(nursery)
    await site.found()
    await site.originals.pop(1).stop()
    await trio.sleep(1)
    await site.boot(site.recovered(1, sender, None if has_moved else site.addresses[1]))
    assert all(each.transport.ended.is_set() for each in site.originals.values())


async def test_a_clone_that_a_drill_has_stopped_does_not_stop_production(nursery, autojump_clock):
    site = Site(nursery)
    await site.found()
    await site.boot(site.machine(2, site.new_address(), ended_clusters=str(PRODUCTION)))
    await site.check_unharmed()


async def test_a_drill_of_an_older_release_is_ignored_during_a_restart(nursery, autojump_clock):
    site = Site(nursery)
    await site.found()
    await site.originals[1].stop()
    await site.boot(site.machine(1, site.new_address(), cluster_id=9, ended_clusters=str(PRODUCTION)))
    await site.check_unharmed()


@pytest.mark.parametrize("witnesses", [(), (2,)])
async def test_a_server_that_has_missed_a_change_accepts_the_new_member(nursery, autojump_clock, witnesses):
    site = Site(nursery)
    informed = [site.machine(each, site.addresses[each], members_index=40) for each in witnesses]
    added = site.machine(8, site.new_address(), members_index=50)
    await site.boot(*informed, site.machine(1, site.addresses[1]), added)
    connected = added.transport.connected
    assert 1 in connected


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_majority_outweighs_a_server_that_has_met_the_clone_first(nursery, autojump_clock, restarts):
    site = Site(nursery)
    witness, supporter, original = (site.machine(each, site.addresses[each]) for each in IDS)
    clone = site.machine(3, site.new_address())
    site.network.cut(witness.address.host, original.address.host)
    site.network.cut(supporter.address.host, clone.address.host)
    site.network.set_delay(10_000, 10_000, supporter.address.host, original.address.host)
    await site.boot(witness, supporter, original, clone)
    site.network.heal(witness.address.host, original.address.host)
    if restarts:
        await original.stop()
        await site.boot(original)
    await trio.sleep(SETTLE_SECONDS)
    connected = original.transport.connected
    assert connected == {2}
    await clone.stop()
    await trio.sleep(2 * SETTLE_SECONDS)
    connected = original.transport.connected
    assert connected == {1, 2}

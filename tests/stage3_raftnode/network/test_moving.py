"""Servers that have new addresses find each other, and leave other clusters alone."""

from __future__ import annotations

import json
from itertools import permutations
from random import Random

import attrs
import pytest
import trio

from raftnode.cluster_id import is_older
from raftnode.network.address_book import AddressBook
from raftnode.network.handshake import Hello
from raftnode.network.links import Address
from tests.stage3_raftnode.network.memory_network import MemoryNetwork
from tests.stage3_raftnode.network.transports import Member, without

pytestmark = pytest.mark.covered

OURS, LATER = 1 << 60, 1 << 61
OLD = {1: "a", 2: "b", 3: "c"}
NEW = {1: "x", 2: "y", 3: "z"}
PATIENCE_SECONDS = 40


def at(hosts):
    return {server_id: Address(host, 9000) for server_id, host in hosts.items()}


@attrs.define
class Site:
    nursery: trio.Nursery
    network: MemoryNetwork = attrs.Factory(lambda: MemoryNetwork(Random(0)))

    async def start(self, server_id, host, members=OLD, listed=None, **hello):
        """Run a server whose log has the hosts of `members`, and whose configuration has those in `listed`."""
        addresses = json.dumps({"peer": f"{host}:9000"})
        identity = Hello(**{"cluster_id": OURS, **hello}, cluster="demo", server_id=server_id, addresses=addresses)
        options = {"identity": identity, "configured": at(listed or {}), "has_moved": members[server_id] != host}
        peers = without(at(members), server_id)
        member = Member(server_id, peers, self.network.host(host), Address(host, 9000), options)
        await self.nursery.start(member.run)
        return member


@pytest.fixture
async def site(nursery):
    return Site(nursery)


async def assert_connected(*members):
    """Check that all reach each other, and that no connection breaks afterwards."""
    await trio.sleep(PATIENCE_SECONDS)
    ids, news = {each.server_id for each in members}, [len(each.news) for each in members]
    assert [each.transport.connected | {each.server_id} for each in members] == [ids] * len(members)
    await trio.sleep(10)
    assert [len(each.news) for each in members] == news


@pytest.mark.parametrize("order", [*permutations(NEW)], ids=str)
async def test_one_list_is_enough_in_any_order(site, autojump_clock, order):
    members = []
    for each in order:
        members.append(await site.start(each, NEW[each], listed=NEW if each == 1 else OLD))
        await trio.sleep(3)
    await assert_connected(*members)


async def test_each_server_knows_only_the_next_one(site, autojump_clock):
    old, new = ({each: f"{name}{each}" for each in range(1, 6)} for name in ("old", "new"))
    await assert_connected(*[await site.start(it, new[it], old, {it % 5 + 1: new[it % 5 + 1]}) for it in new])


async def test_a_server_that_has_stayed_connects_those_that_have_moved(site, autojump_clock):
    await assert_connected(*[await site.start(each, host) for each, host in (NEW | {1: "a"}).items()])


@pytest.mark.parametrize("hosts", ["bac", "bca"])
async def test_swapped_addresses_need_no_list(site, autojump_clock, hosts):
    await assert_connected(*[await site.start(each, host) for each, host in enumerate(hosts, 1)])


async def test_a_server_at_the_address_of_a_stopped_one_keeps_its_connections(site, autojump_clock):
    await assert_connected(await site.start(1, "a"), await site.start(2, "c"))


async def test_a_server_that_has_missed_a_new_member_is_found_by_it(site, autojump_clock):
    old, new = OLD | {4: "d"}, NEW | {4: "w"}
    members = [await site.start(each, new[each], old, new if each == 1 else {}, members_index=9) for each in (1, 4)]
    await trio.sleep(10)
    await assert_connected(*members, await site.start(2, new[2], members_index=5))


async def test_a_server_moves_again_while_an_outdated_list_remains(site, autojump_clock):
    *others, last = [await site.start(each, NEW[each], listed=NEW if each == 1 else OLD) for each in NEW]
    await assert_connected(*others, last)
    await last.stop()
    await assert_connected(*others, await site.start(3, "elsewhere", listed={2: "y"}))
    assert [json.loads(each.transport.announced()[3])["peer"] for each in others] == ["elsewhere:9000"] * 2


def test_outdated_news_displaces_nothing():
    book, (listed, newer, older) = AddressBook(at({2: "listed"})), at({0: "listed", 1: "newer", 2: "older"}).values()
    book.hear(2, newer, source=2)
    book.hear(2, older, source=3)
    tried = []
    for _ in range(4):
        tried.append(book.choose(2, {}, ()))
        book.attempts[2] += 1
    assert tried == [listed, newer, older, listed]


@pytest.mark.parametrize("cluster_id", [LATER, 0], ids=["running", "being founded"])
async def test_a_second_cluster_at_the_old_addresses_is_left_alone(site, autojump_clock, cluster_id):
    assert is_older(OURS, LATER)
    second = [await site.start(each, host, cluster_id=cluster_id) for each, host in OLD.items()]
    moved = []
    for each, host in NEW.items():
        moved.append(await site.start(each, host, listed=NEW if each == 1 else OLD))
        await trio.sleep(5)
        assert [it.transport.rivals() for it in second] == [[]] * 3
        assert not any("move away" in why for it in moved for why in it.transport.refusals.values())
    await assert_connected(*moved)
    assert [each.news for each in second if any("-" in it for it in each.news)] == []
    assert not any(each.transport.superseded.is_set() for each in second)


@pytest.mark.parametrize("delay_seconds", [0, 0.01, 0.02, 0.05, 0.1, 0.5])
async def test_a_namesake_without_a_cluster_id_displaces_no_address(site, autojump_clock, delay_seconds):
    """Server 1 says only once where it is. Depending on the delay, server 2 tries the old address again after that."""
    old = without(OLD, 3)
    await site.start(1, "a", old, cluster_id=0)
    second = await site.start(2, "y", old)
    await trio.sleep(delay_seconds)
    await assert_connected(await site.start(1, "x", old, listed={2: "y"}), second)


async def test_a_server_that_has_stayed_does_not_stop_a_second_cluster_with_a_namesake(site, autojump_clock):
    hosts = OLD | {1: "other"}
    second = [await site.start(each, host, hosts, cluster_id=LATER) for each, host in hosts.items()]
    await assert_connected(*second)
    await site.start(1, "a")
    await assert_connected(*second)
    assert not any(each.transport.superseded.is_set() for each in second)


async def test_servers_that_have_lost_their_disks_in_a_move_still_give_way_to_their_cluster(site, autojump_clock):
    founded = [await site.start(each, NEW[each], NEW, cluster_id=LATER) for each in (2, 3)]
    await site.start(1, "x", listed=NEW)
    await trio.sleep(PATIENCE_SECONDS)
    assert all(each.transport.superseded.is_set() for each in founded)

"""Transactions while the leader is killed: each is made once and as a whole, and watches see all of its changes."""

from __future__ import annotations

from tests.support.clusters import ProcessCluster
from tests.support.line_client import change, connected, version_in

COUNT = 40


def transaction(*requests: bytes) -> bytes:
    return b"begin\r\n%bcommit\r\n" % b"".join(requests)


async def test_a_transaction_survives_a_leader_that_never_handles_it(five: ProcessCluster) -> None:
    leader = await five.leader()
    sender, other = [server_id for server_id in five.ids if server_id != leader][:2]
    async with connected(five.port(sender)) as client, connected(five.port(other)) as watching:
        version = await client.write("moved/anna", b"70")
        assert await watching.ask(b"watch %d moved/\r\n" % version) == b"WATCH %d\r\n" % version
        five.pause(leader)
        requests = change("write", "moved/anna", b"60"), change("append", "moved/bob", b"40"), b"check moved/eve 0\r\n"
        await client.send(transaction(*requests))
        assert await client.replies(4) == [b"OK\r\n", *[b"QUEUED\r\n"] * 3]
        five.kill(leader)
        assert version_in(await client.reply()) == version + 2
        assert await watching.replies(2) == [
            b"EVENT %d write 2 0 - moved/anna\r\n60\r\n" % (version + 1),
            b"EVENT %d append 2 0 - moved/bob\r\n40\r\n" % (version + 2),
        ]


async def test_transactions_survive_a_leader_that_is_killed_in_the_midst_of_them(five: ProcessCluster) -> None:
    leader = await five.leader()
    sender, other = [server_id for server_id in five.ids if server_id != leader][:2]
    async with connected(five.port(sender)) as client, connected(five.port(other)) as watching:
        version = await client.write("both/begin", b"")
        await watching.ask(b"watch %d both/\r\n" % version)
        words = [b"%d;" % number for number in range(COUNT)]
        await client.send(
            b"".join(transaction(change("append", "both/a", word), change("append", "both/b", word)) for word in words)
        )
        for number in range(COUNT):
            assert await client.replies(3) == [b"OK\r\n", *[b"QUEUED\r\n"] * 2]
            if number == COUNT // 2:
                five.kill(leader)
            version += 2
            assert version_in(await client.reply()) == version
        events = await watching.replies(2 * COUNT)
        first = version - 2 * COUNT + 1
        assert events == [
            b"EVENT %d append %d 0 - both/%b\r\n%b\r\n" % (first + place, len(word), name, word)
            for place, (word, name) in enumerate((word, name) for word in words for name in (b"a", b"b"))
        ]
        for name in ("both/a", "both/b"):
            file = await client.read(name)
            assert file is not None
            assert file.content == b"".join(words)

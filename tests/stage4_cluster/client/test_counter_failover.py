"""A plain ``incr``, as typed into nc, counts exactly once while the leader is killed."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor

from fileserver import testing
from fileserver.client import Address, Client

BURST = 20


def test_each_raw_increment_counts_once_while_the_leader_is_killed():
    all_counting = threading.Barrier(5, timeout=30)
    was_killed = threading.Event()

    def count(server):
        address = Address.parse(server)
        with socket.create_connection((address.host, address.port), 30) as line, line.makefile("rb") as incoming:

            def burst():
                line.sendall(b"incr visits 1 60\r\n" * BURST)
                return [incoming.readline() for _ in range(BURST)]

            replies = burst()
            all_counting.wait()
            while not was_killed.is_set():
                replies += burst()
            return replies + burst()

    with testing.cluster(3) as cluster, ThreadPoolExecutor(4) as pool:
        leader = cluster.leader()
        followers = [each for each in cluster.servers if each != cluster.servers[leader - 1]]
        results = pool.map(count, followers * 2)
        try:
            all_counting.wait()
            cluster.kill(leader)
        finally:
            was_killed.set()
        replies = [reply for result in results for reply in result]
        with Client(followers) as client:
            counter = client.read("visits")

    assert [reply for reply in replies if not reply.startswith(b"VALUE ")] == []
    assert sorted(int(reply.split()[2]) for reply in replies) == list(range(1, len(replies) + 1))
    assert int(counter.content) == len(replies)
    assert 0 < counter.expires_in_seconds <= 60

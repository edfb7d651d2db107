"""What clients see of batches that pause or are postponed."""

from fileserver.model.errors import NotApplied, Reason
from fileserver.server.alone import AloneBackend
from fileserver.server.frontends.line import LineConversation
from fileserver.server.service.service import Service


class Server:
    def __init__(self):
        self.now_us = 1
        self.backend = AloneBackend(lambda: self.now_us, lambda: None)
        self.service = Service(self.backend, lambda: self.now_us, lambda: None)

    def send(self, data):
        client = LineConversation(self.service, lambda: None, "", 1 << 30)
        self.service.begin_pass()
        client.receive(data)
        self.service.end_pass()
        return client

    def turn(self):
        self.now_us += 10_000
        self.backend.turn()
        self.service.turn()

    def replies(self, client):
        while self.backend.is_busy() or self.service.scheduler.has_work:
            self.turn()
        return b"".join(client.output.next_buffers()).splitlines()


def test_nobody_sees_half_of_a_rename():
    server, readers = Server(), []
    server.replies(server.send(b"".join(b"write a/%d 0\n\n" % number for number in range(200))))
    server.send(b"rename-all a/ b/\n")
    while server.backend.is_busy():
        server.turn()
        readers.append(server.send(b"stat b/0\nstat a/0\n"))
    assert len(readers) > 5
    assert {tuple(line[:3] for line in server.replies(each)) for each in readers} == {(b"STA", b"ERR")}


def test_postponed_requests_are_answered_in_order(monkeypatch):
    monkeypatch.setattr("fileserver.store.meter.UNCONFIRMED_BYTES_MAX", 10)
    server = Server()
    assert server.replies(server.send(b"append a 1\nx\n" * 30)) == [b"OK %d" % each for each in range(1, 31)]


def test_requests_in_flight_are_refused_once_memory_is_short(monkeypatch):
    monkeypatch.setattr("fileserver.store.meter.UNCONFIRMED_BYTES_MAX", 10)
    server = Server()
    clients = [*map(server.send, (b"write b 0\n\n", b"append a 1\nx\n" * 8, b"delete b\n"))]
    server.backend.memory.refusal = NotApplied(Reason.MEMORY_FULL)
    written, appended, deleted = map(server.replies, clients)
    assert (written, deleted, server.backend.store.lookup(b"a").size) == ([b"OK 1"], [b"OK"], 5)
    assert [b"not applied" in line for line in appended] == [False] * 5 + [True] * 3

"""A TCP relay that counts connections, and can delay or swallow replies."""

import socket
import threading
import time
from contextlib import contextmanager, suppress
from socketserver import ThreadingTCPServer

SLOW_SECONDS = 2.2


class Relay(ThreadingTCPServer):
    """Replies to a request that contains ``slow-file`` arrive `SLOW_SECONDS` late."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, port):
        super().__init__(("127.0.0.1", 0), None)
        self.port = self.server_address[1]
        self.target_port = port
        self.detours = []
        """The ports that get one of the next connections each, instead of the target."""
        self.connections = []
        self.must_mute = lambda: False
        """Called before each reply. Once it is true, the connections that exist by then deliver no more replies."""
        self.has_muted = threading.Event()
        self._muted = set()
        self._slow = set()

    def redirect(self, port):
        """Break all connections, and relay the later ones to another port."""
        self.target_port = port
        for client in self.connections.copy():
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def finish_request(self, request, client_address):
        self.connections.append(request)
        port = self.detours.pop() if self.detours else self.target_port
        with suppress(OSError), socket.create_connection(("127.0.0.1", port)) as server:
            requests = threading.Thread(target=self._pass_requests, args=(request, server), daemon=True)
            requests.start()
            self._pass_replies(server, request)
            requests.join()

    def _pass_requests(self, client, server):
        with suppress(OSError):
            while data := client.recv(65536):
                if b"slow-file" in data:
                    self._slow.add(client)
                server.sendall(data)
        with suppress(OSError):
            server.shutdown(socket.SHUT_RDWR)

    def _pass_replies(self, server, client):
        with suppress(OSError):
            while data := server.recv(65536):
                if not self.has_muted.is_set() and self.must_mute():
                    self._muted.update(self.connections)
                    self.has_muted.set()
                if client in self._slow:
                    self._slow.remove(client)
                    time.sleep(SLOW_SECONDS)
                if client not in self._muted:
                    client.sendall(data)
        with suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)


@contextmanager
def relay_to(port):
    with Relay(port) as relay:
        threading.Thread(target=relay.serve_forever, args=(0.02,)).start()
        try:
            yield relay
        finally:
            relay.shutdown()

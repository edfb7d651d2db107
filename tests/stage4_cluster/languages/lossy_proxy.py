"""A TCP proxy that delivers every request, but breaks the connection in the middle of some replies."""

import socket
import threading
from contextlib import contextmanager, suppress
from random import Random
from socketserver import ThreadingTCPServer


class LossyProxy(ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, port, loss):
        super().__init__(("127.0.0.1", 0), None)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.dropped = 0
        self._port = port
        self._loss = loss
        self._random = Random(0)

    def finish_request(self, request, client_address):
        with suppress(OSError), socket.create_connection(("127.0.0.1", self._port)) as server:
            requests = threading.Thread(target=self._pump, args=(request, server, 0), daemon=True)
            requests.start()
            self._pump(server, request, self._loss)
            requests.join()

    def _pump(self, source, target, loss):
        with suppress(OSError):
            while data := source.recv(65536):
                if self._random.random() < loss:
                    self.dropped += 1
                    target.sendall(data[: self._random.randrange(len(data))])
                    break
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


@contextmanager
def lossy_proxy(port, loss):
    with LossyProxy(port, loss) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.05,)).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()

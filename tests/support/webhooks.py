"""A receiver of webhooks that can fail on demand, and ``bin/fs notify`` in a process of its own."""

import json
import socket
import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.clusters import program_command, program_environment
from tests.support.processes import Process

CREATED = "s3:ObjectCreated:Put"
REMOVED = "s3:ObjectRemoved:Delete"


def wait_for(look, describe=lambda: "", seconds=60):
    deadline = time.monotonic() + seconds
    while not (seen := look()):
        assert time.monotonic() < deadline, describe()
        time.sleep(0.01)
    return seen


def object_in(event):
    (record,) = event["Records"]
    return record["s3"]["object"]


def version_in(event):
    return int(object_in(event)["sequencer"], 16)


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.attempts.append((self.path, self.headers, event))
        status = self.server.status_for(event, self.headers)
        if status // 100 == 2:
            self.server.accepted.append(event)
        self.send_response(status)
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")

    def log_message(self, *_):
        pass


class Receiver(ThreadingHTTPServer):
    """Records each attempt, and the events that it has accepted. `status_for` chooses the reply."""

    request_queue_size = 64

    def __init__(self, port=0, tls=None):
        super().__init__(("127.0.0.1", port), _Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}/events"
        self.attempts = []
        self.accepted = []
        self._connections = []
        self.answer(200)
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def answer(self, status):
        self.status_for = lambda _event, _headers: status

    def process_request(self, request, client_address):
        self._connections.append(request)
        super().process_request(request, client_address)

    def handle_error(self, request, client_address):
        pass  # The command may be killed in the middle of a request.

    def drop_connections(self):
        while self._connections:
            with suppress(OSError):
                self._connections.pop().shutdown(socket.SHUT_RDWR)

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
        self.drop_connections()

    def until(self, path):
        """Wait for an event about a path, and return the name and the path of all so far."""
        wait_for(lambda: any(each["Key"] == path for each in self.accepted), lambda: self.attempts[-3:])
        return [(each["EventName"], each["Key"]) for each in self.accepted]


class Command(Process):
    """``bin/fs`` with all of its output in a file."""

    def __init__(self, output, *arguments, environment=None):
        self._output = output
        with output.open("wb") as file:
            command = program_command("fs", *arguments)
            super().__init__(command, stdout=file, stderr=file, env=program_environment() | (environment or {}))

    @property
    def output(self):
        return self._output.read_text()

    def wait_for_output(self, text):
        wait_for(lambda: text in self.output or self.poll() is not None, lambda: self.output)
        assert text in self.output, self.output


@contextmanager
def notifying(state, servers, prefix, url, *options, environment=None):
    """Run the command until the block ends, when it must stop cleanly unless the block has waited for its exit."""
    arguments = ("--servers", ",".join(servers), "notify", prefix, "--to", url, "--state", state, *options)
    with Command(state.with_suffix(".log"), *arguments, environment=environment) as command:
        wait_for(lambda: state.exists() or command.poll() is not None, lambda: command.output)
        yield command
        if command.returncode is None:
            command.terminate()
            assert command.wait(30) == 0, command.output
        assert "Traceback" not in command.output


def position_in(state):
    return json.loads(state.read_text())["version"]

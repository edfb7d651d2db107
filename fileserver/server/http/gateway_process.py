"""The gateway, which serves the HTTP and S3 ports: start it, watch over it, and stand in for it.

The server listens on these ports but doesn't accept. The first connection makes it start the gateway
(:mod:`fileserver.gateway`), so ports that nobody uses cost no memory. The connection meanwhile waits in the backlog.

The two processes talk over a pair of Unix sockets:

1. The gateway sends an empty line when it is ready.
2. The server sends the listening sockets, four numbers in shared memory, and a line with the configuration. The numbers
   are the generation of the rules (:mod:`fileserver.gateway.s3.bucket_rules`), whether all disks are declared
   encrypted, the generation of the permissions, and whether there are users.
3. The gateway sends an empty line every half second, and a line for each probe, which the server answers
   with one line. So probes always say how the server itself is.
4. The gateway also sends sockets: connections for the line protocol, each with the address and the user of the
   client that it is for. Nobody else can say this, so the server can trust it.
5. While it has clients, the gateway sends JSON arrays with their traffic (:mod:`fileserver.gateway.http.ledger`).
6. Whenever the cluster's domains change, the server sends a line with the word ``domain`` and all their records.

While the gateway is silent, or waits to be started again after a crash, the server accepts connections as well. It
then answers the probes, and everything else with 503.

The gateway ends with the server, however that ends, since the port must be free when the server is started again.
"""

from __future__ import annotations

import json
import logging
import socket
import subprocess
import time
from array import array
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from functools import partial
from html import escape
from http import HTTPStatus
from pathlib import Path
from typing import Final

import attrs
import trio

from fileserver.config import ClusterConfig
from fileserver.host.http import event_streams, probes
from fileserver.host.http.errors import Problem
from fileserver.host.http.heads import Head
from fileserver.host.http.limits import ConnectionLimits
from fileserver.host.http.origins import Origins
from fileserver.host.http.responses import Response
from fileserver.host.logs.server_log import LOG_NAME, stderr_in_use
from fileserver.host.ports.tls import TlsContexts
from fileserver.host.process.programs import how_it_ended, module_command
from fileserver.host.process.shared_number import SharedNumber
from fileserver.model.access.domain import Domain, encode_domains
from fileserver.model.errors import Reason
from fileserver.model.health.status import ServerStatus
from fileserver.server.blobs.directory import DIRECTORY_NAME
from fileserver.server.frontends.client_loop import ClientLoop
from fileserver.server.http.domain_watch import DomainWatch
from fileserver.server.http.fallback import new_limiter, serve_http
from fileserver.server.http.gateway_channel import receive_from_gateway
from raftnode.containment import contained
from raftnode.eventloop.threads import run_in_thread

SILENCE_SECONDS: Final = 2.0
"""The server stands in after this long without a heartbeat."""
START_SECONDS: Final = 60.0
"""How long connections wait for a new gateway, which can be slow on a busy machine. A crash ends the wait at once."""
HANG_SECONDS: Final = 30.0
"""A gateway that is silent for this much longer is killed and started again."""
STEADY_SECONDS: Final = 60.0
"""After this long, an end of the gateway counts as the first one."""
PAUSE_SECONDS_MAX: Final = 60.0
"""The longest pause before the gateway is started again."""
_END_SECONDS: Final = 2.0

_log: Final = logging.getLogger(__name__)


class GatewayProcess:
    """See the module's docstring."""

    def __init__(
        self,
        config: ClusterConfig,
        server_id: int,
        listeners: Mapping[str, Sequence[socket.socket]],
        directory: Path,
        status: probes.Status,
        metrics: probes.Metrics,
        clients: ClientLoop,
        encryption: TlsContexts,
    ) -> None:
        """Start nothing yet. ``listeners`` are the sockets of the ports ``http`` and ``s3``, which `run` closes.

        ``clients`` serves the gateway's connections for the line protocol.
        """
        self._config: Final = config
        self._server_id: Final = server_id
        self._listeners: Final = {each: port for port, sockets in listeners.items() for each in sockets}
        self._directory: Final = directory
        self._status: Final = status
        self._metrics: Final = metrics
        self._serve_client: Final = clients.serve
        self._encryption: Final = encryption
        self._add_traffic: Final = clients.service.activity.add_from_gateway
        self._store: Final = clients.service.store
        self._origins: Final = Origins(config)
        self._limits: Final = ConnectionLimits.of(config)
        self._limiters: Final = {port: new_limiter() for port in listeners}
        self._running = trio.CancelScope()
        self._process: subprocess.Popen[bytes] | None = None
        self._is_stopping = False
        self.ended: Final = trio.Event()
        """Set when the gateway has ended after `stop`."""
        self._heard = trio.Event()
        """Set, and replaced, when the gateway sends something."""
        self._is_serving = False
        """Whether the current gateway has finished its start."""
        self._answered_at: float | None = None
        """When a gateway that had finished its start was last heard, or else when the first one was needed."""
        self._rule_changes = 0
        self._rule_generation: SharedNumber | None = None
        self._disks_flag: SharedNumber | None = None
        self._users_flag: SharedNumber | None = None
        self._access_generation: SharedNumber | None = None
        """Set only while a gateway runs."""
        self._are_disks_encrypted = config.encrypted_disks
        self._store.on_rules_changed = self._note_rules
        self.domains: Final = DomainWatch(self._store)
        self._sending: Final = trio.Lock()

    def note_disks(self, *, are_encrypted: bool) -> None:
        """Tell the gateway whether every member declares its disk encrypted."""
        self._are_disks_encrypted = are_encrypted
        if self._disks_flag is not None:
            self._disks_flag.set(are_encrypted)

    def _note_rules(self) -> None:
        """Invalidate the gateway's caches of rules and permissions, before any reply that follows their change."""
        self._rule_changes += 1
        if self._rule_generation is not None:
            rules = self._store.kept.rules
            self._rule_generation.set(self._rule_changes if rules.by_prefix or rules.lifecycles else 0)
        if self._users_flag is not None:
            self._users_flag.set(bool(self._store.users.by_name))
        if self._access_generation is not None:
            anyone_writes = bool(self._store.users.rights(None).write)
            self._access_generation.set(0 if anyone_writes else self._rule_changes)

    @contextmanager
    def _sharing_numbers(self) -> Iterator[list[int]]:
        """Publish the shared numbers during a ``with`` block, and yield their descriptors."""
        with (
            closing(SharedNumber()) as self._rule_generation,
            closing(SharedNumber()) as self._disks_flag,
            closing(SharedNumber()) as self._access_generation,
            closing(SharedNumber()) as self._users_flag,
        ):
            try:
                self._note_rules()
                self.note_disks(are_encrypted=self._are_disks_encrypted)
                numbers = self._rule_generation, self._disks_flag, self._access_generation, self._users_flag
                yield [each.descriptor for each in numbers]
            finally:
                self._rule_generation = None
                self._disks_flag = None
                self._users_flag = None
                self._access_generation = None

    # The gateway's life

    async def run(self) -> None:
        """Start the gateway when it is needed, and again whenever it ends.

        This runs until cancelled, also after `stop`. Only then is the port free, so ``bin/fs stop`` can wait for that.
        """
        try:
            async with trio.open_nursery() as connections:
                connections.start_soon(self.domains.follow, (), self._adopt_domains)
                with self._running:
                    await self._first_connection()
                    self._answered_at = time.monotonic()
                    await self._supervise(connections)
                self.ended.set()
                await trio.sleep_forever()
        finally:
            for each in self._listeners:
                each.close()

    async def _adopt_domains(self, domains: tuple[Domain, ...]) -> None:
        """Prepare to stand in for the gateway under these names."""
        self._origins.set_domains(domains)
        self._encryption.set_domains(domains)

    def pid(self) -> int | None:
        """Return the gateway's process id; None unless it is running."""
        return None if self._process is None else self._process.pid

    def silent_seconds(self) -> float:
        """Return how long no gateway has answered, however often it was restarted; 0 between two heartbeats."""
        seconds = 0 if self._answered_at is None else time.monotonic() - self._answered_at
        return round(seconds, 1) if seconds >= SILENCE_SECONDS else 0

    def stop(self) -> None:
        """Let the gateway finish its requests and end."""
        self._is_stopping = True
        if self._process is None:
            self._running.cancel()
        else:
            self._process.terminate()

    async def _first_connection(self) -> None:
        async with trio.open_nursery() as nursery:

            async def wait(listener: socket.socket) -> None:
                await trio.lowlevel.wait_readable(listener)
                nursery.cancel_scope.cancel()

            for each in self._listeners:
                nursery.start_soon(wait, each)

    async def _supervise(self, connections: trio.Nursery) -> None:
        ends = 0
        while True:
            started_at = trio.current_time()
            why = await self._run_once(connections)
            if self._is_stopping:
                return
            if trio.current_time() >= started_at + STEADY_SECONDS:
                ends = 0
            pause_seconds = min(2.0**ends - 1, PAUSE_SECONDS_MAX)
            ends += 1
            _log.warning(
                "the web process has ended and is started again", extra={"why": why, "pause_seconds": pause_seconds}
            )
            if pause_seconds:
                async with self._standing_in(f"the gateway {why}: see {LOG_NAME}", connections):
                    await trio.sleep(pause_seconds)

    async def _run_once(self, connections: trio.Nursery) -> str:
        """Start the gateway and serve it until it ends; return how it ended."""
        try:
            process, ours = self._start()
        except OSError as error:
            return f"can't be started: {error.strerror or error}"
        _log.info("started the web process", extra={"pid": process.pid})
        channel = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
        self._process = process
        self._is_serving = False
        has_ended = False
        try:
            async with channel, trio.open_nursery() as nursery:
                nursery.start_soon(self._watch, connections, nursery.cancel_scope)
                with contained("answering the gateway"):
                    await self._converse(channel, ours, nursery)
                has_ended = True
                nursery.cancel_scope.cancel()
        finally:
            if not has_ended:
                process.kill()
            with trio.CancelScope(shield=True):
                status = await run_in_thread(_wait_for, process)
            self._process = None
        return how_it_ended(status) if has_ended else "didn't respond, and was killed"

    def _start(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        """Start the gateway; return it and our end of the channel, whose other end is its standard input.

        Trio would start it from a thread, and the kernel takes the end of that thread for the end of the server.
        """
        command = [*module_command("fileserver.gateway"), str(self._server_id)]
        command += str(self._directory.absolute() / LOG_NAME), str(self._config.log_file_bytes)
        ours, theirs = socket.socketpair()
        try:
            with theirs, (self._directory / LOG_NAME).open("ab") as log:
                # A session of its own keeps ^C from it. The server decides when it stops.
                process = subprocess.Popen(
                    command, stdin=theirs.fileno(), stdout=log, stderr=stderr_in_use() or log, start_new_session=True
                )
        except OSError:
            ours.close()
            raise
        return process, ours

    async def _watch(self, connections: trio.Nursery, conversation: trio.CancelScope) -> None:
        """Stand in whenever the gateway is silent. Cancel the conversation when it has been silent for too long."""
        while True:
            if await self._is_silent(SILENCE_SECONDS if self._is_serving else START_SECONDS):
                _log.warning("the web process doesn't respond")
                async with self._standing_in("the gateway doesn't respond", connections):
                    if await self._is_silent(HANG_SECONDS):
                        break
                _log.info("the web process responds again")
        conversation.cancel()

    async def _is_silent(self, seconds: float) -> bool:
        """Wait for a heartbeat; return whether none has come within ``seconds``.

        There are two waits, because the first one is over at once if this process has been suspended itself.
        """
        for _ in range(2):
            with trio.move_on_after(seconds / 2):
                await self._heard.wait()
                return False
        return True

    @asynccontextmanager
    async def _standing_in(self, why: str, connections: trio.Nursery) -> AsyncIterator[None]:
        """Accept connections during a ``with`` block."""
        async with trio.open_nursery() as nursery:
            vague = Reason.UNAVAILABLE.text()
            answers = {
                "http": (partial(self._answer_alone, why), partial(self._answer_alone, vague, is_external=True)),
                "s3": (partial(_s3_unavailable, why), partial(_s3_unavailable, vague)),
            }
            for port, (answer, answer_external) in answers.items():
                if listeners := [each for each, its_port in self._listeners.items() if its_port == port]:
                    tls = self._encryption.ports.get(port)
                    limiter = self._limiters[port]
                    nursery.start_soon(
                        serve_http, listeners, answer, connections, tls, self._limits, limiter, answer_external
                    )
            yield
            nursery.cancel_scope.cancel()

    # The gateway's requests

    async def _converse(self, channel: trio.SocketStream, ours: socket.socket, nursery: trio.Nursery) -> None:
        """Send the gateway what it needs, and answer its probes until it ends. ``channel`` wraps ``ours``."""
        unread = b""
        has_listeners = False
        with suppress(OSError, trio.BrokenResourceError), self._sharing_numbers() as numbers:
            while received := await receive_from_gateway(ours, self._serve_client):
                self._is_serving = has_listeners  # The first message only asks for the sockets.
                if self._is_serving:
                    self._answered_at = time.monotonic()
                self._heard.set()
                self._heard = trio.Event()
                if not has_listeners:
                    descriptors = array("i", [*(each.fileno() for each in self._listeners), *numbers])
                    await channel.socket.sendmsg([b"\n"], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, descriptors)])
                    ports = list(self._listeners.values())
                    directories = self._config.directory, self._directory.absolute() / DIRECTORY_NAME
                    settings = [self._config.to_json(), *map(str, directories), self._encryption.in_use, ports]
                    domains = self._store.served_domains
                    if domains:
                        settings.append(encode_domains(domains).decode())
                    await channel.send_all(json.dumps(settings).encode() + b"\n")
                    nursery.start_soon(self.domains.follow, domains, partial(self._send_domains, channel))
                    has_listeners = True
                *lines, unread = (unread + received).split(b"\n")
                for line in filter(None, lines):
                    if line.startswith(b"["):
                        self._add_traffic(json.loads(line))
                        continue
                    method, _, target = line.partition(b" ")
                    response = probes.respond(method, target, self._status, self._metrics)
                    answer = json.dumps(attrs.asdict(response), default=bytes.decode)
                    async with self._sending:
                        await channel.send_all(answer.encode() + b"\n")

    async def _send_domains(self, channel: trio.SocketStream, domains: tuple[Domain, ...]) -> None:
        with suppress(trio.BrokenResourceError):  # The next gateway gets the domains when it starts.
            async with self._sending:
                await channel.send_all(b"domain %b\n" % encode_domains(domains))

    def _answer_alone(self, why: str, request: Head, *, is_external: bool = False) -> Response:
        """Answer a request without the gateway."""
        method = request.method
        path = request.raw_path.decode("latin-1")
        headers = request.headers
        self._origins.learn(ServerStatus.parse(self._status()))
        refusal = self._origins.refusal(method, path, headers)
        if refusal is not None:
            return probes.response_for(Problem(HTTPStatus.FORBIDDEN, refusal))
        if event_streams.is_event_source(method, path, headers):
            body = event_streams.retry_later(probes.RETRY_SECONDS, why)
            return Response(HTTPStatus.OK, {"Content-Type": event_streams.CONTENT_TYPE}, body)
        if is_external:
            return probes.respond_to_external(method.encode(), request.raw_path, self._status)
        return probes.respond(method.encode(), request.raw_path, self._status, self._metrics, why)


def _s3_unavailable(why: str, request: Head) -> Response:
    """Answer a request to the S3 port without the gateway, with an error after which clients try again."""
    if request.raw_path == probes.MINIO_LIVE and probes.is_minio_probe(
        request.method, request.raw_path, request.raw_query, request.headers
    ):
        return Response(HTTPStatus.OK)  # The server restarts the gateway, so nobody has to restart the server.
    error = f"<Error><Code>ServiceUnavailable</Code><Message>{escape(why)}</Message></Error>"
    headers = {"Content-Type": "application/xml", "Retry-After": str(probes.RETRY_SECONDS)}
    return Response(HTTPStatus.SERVICE_UNAVAILABLE, headers, error.encode())


def _wait_for(process: subprocess.Popen[bytes]) -> int:
    """Wait until an ending process is gone; return its exit status."""
    try:
        return process.wait(_END_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        return process.wait()

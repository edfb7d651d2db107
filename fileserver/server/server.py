"""One server of a cluster: construct its parts, run them, and stop them in order."""

from __future__ import annotations

import logging
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias

import attrs
import trio

from fileserver.build import build_id
from fileserver.config import PORTS, Address, ClusterConfig, ServerConfig
from fileserver.config.cluster import STANDALONE_CLUSTER_NAME
from fileserver.host.ports.binding import listen
from fileserver.host.ports.perimeter import is_open
from fileserver.host.process.shutdown import stop_in_order
from fileserver.host.process.unreleased import enabled_version
from fileserver.model.versions import RELEASED_VERSION, UNRELEASED_VARIABLE
from fileserver.server.directory import identity, last_state, stop_reason
from fileserver.server.directory.lockout import could_lose_clients
from fileserver.server.directory.operator_token_writer import write_operator_token
from fileserver.server.directory.quarantine import Replaced
from fileserver.server.directory.stop_reason import StopReason
from fileserver.server.exposure import why_exposed
from fileserver.server.frontends.limits import raise_open_files_limit
from fileserver.server.member import Member, open_member
from fileserver.server.ports import Ports
from raftnode.eventloop.threads import run_in_thread

Provision: TypeAlias = Callable[[Member], Awaitable[None]]

STOP_TOGETHER_SECONDS: Final = 1.0
"""How long a server stays after a client's ``stop``. The others need a majority to check that client's permission."""

_log = logging.getLogger(__name__)


async def serve(
    config: ClusterConfig,
    server_id: int,
    directory: Path,
    listening: ServerConfig,
    *,
    opened: Callable[[], None] = lambda: None,
    provision: Provision | None = None,
    task_status: trio.TaskStatus[Callable[[], bool]] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run a server of a cluster until cancelled. Cancelling it stops it cleanly.

    Args:
        config: the configuration, which has the addresses that others use.
        server_id: which of its servers to run.
        directory: where to keep the server's files.
        listening: the server with the addresses to listen on.
        opened: called in a thread once the directory has turned out to be this server's.
        provision: makes changes that must be complete before the first client is served.
        task_status: reports that the server serves, with a function that tells whether a client has stopped it.

    Raises:
        ConfigError: there is no such server, the data in the directory belongs to a cluster of other servers, or an
            upgrade would lock out the clients of a cluster without users.
        StorageError: the directory can't be used, its data is damaged or has been replaced, or the disk failed.
        OSError: an address can't be listened on.
    """
    raise_open_files_limit()
    build_id()  # Before anybody can update the checkout.
    started_at = trio.current_time()
    stopped_by_client = trio.Event()
    async with stop_in_order() as stop_requested, AsyncExitStack() as stack:
        # Provisioning adds a user before the first client is served.
        needs_users = provision is None and await run_in_thread(could_lose_clients, config, directory, listening)
        member = await open_member(stack, config, server_id, directory, listening.peer, needs_users=needs_users)
        store = member.backend.store
        await run_in_thread(opened)
        operator_token = await run_in_thread(write_operator_token, directory)
        listeners = {port: await _listen(listening.addresses.get(port)) for port in PORTS if port != "peer"}
        stop_server = partial(_stop_for_client, directory, stopped_by_client, stop_requested)
        ports = Ports(stack, member, listeners, operator_token, stop_server)
        async with trio.open_nursery() as nursery:
            await member.start(nursery, stop_requested)
            ports.start(nursery)
            if provision is None or await _finishes_before(stop_requested, partial(provision, member)):
                await ports.accept_clients(nursery)
            _log.info("recovered", extra={"seconds": round(trio.current_time() - started_at, 3), "files": store.files})
            if enabled_version() > RELEASED_VERSION:
                why = f"{UNRELEASED_VARIABLE} is set, so later builds may be unable to open this data"
                _log.warning("unreleased formats are enabled", extra={"why": why})
            task_status.started(stopped_by_client.is_set)
            if not is_open():
                nursery.start_soon(_warn_if_exposed, member, listening)

            await stop_requested.wait()
            ports.gateway.stop()
            if stopped_by_client.is_set() and store.users.by_name and len(member.node.raft.configuration.members) > 1:
                await trio.sleep(STOP_TOGETHER_SECONDS)
            if not member.transport.ended.is_set():
                await ports.drain_gateway()
                await member.prepare_to_stop()
            await ports.stop()
            if member.transport.ended.is_set():
                await member.transport.announce_end()
                raise Replaced(directory)
            nursery.cancel_scope.cancel()
            identity.record_cluster_id(directory, member.node.replica)
            last_state.record(directory, store, member.node.replica)


async def _finishes_before(event: trio.Event, work: Callable[[], Awaitable[None]]) -> bool:
    """Run some work and return True, or cancel it and return False when the event is set."""

    async def cancel_at_event(scope: trio.CancelScope) -> None:
        await event.wait()
        scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(cancel_at_event, nursery.cancel_scope)
        await work()
        nursery.cancel_scope.cancel()
    return not event.is_set()


def _stop_for_client(directory: Path, stopped_by_client: trio.Event, stop_requested: trio.Event) -> None:
    _log.info("stopping, because a client has asked for it")
    stop_reason.record(directory, StopReason.CLIENT)
    stopped_by_client.set()
    stop_requested.set()


async def _listen(address: Address | None) -> Sequence[socket.socket]:
    """Listen for clients on an address, if the server has it."""
    if address is None:
        return ()
    return await run_in_thread(listen, address.host, address.port)


async def _warn_if_exposed(member: Member, listening: ServerConfig) -> None:
    """Log a warning if users or encryption are missing, once this server knows the users."""
    await member.wait_until_recent()
    # A standalone server's configuration names all interfaces, wherever it listens.
    configured = () if member.config.cluster == STANDALONE_CLUSTER_NAME else member.config.servers
    reachable = attrs.evolve(member.config, servers=(*configured, listening))
    if why := why_exposed(reachable, has_users=bool(member.backend.store.users.by_name)):
        _log.warning("not protected", extra={"why": why})

"""Prepare a further server of a cluster (:mod:`fileserver.server.backend.admissions` is the other side).

Whatever can fail on this machine is tried before the cluster is asked, so that a failure leaves no member behind.
"""

from __future__ import annotations

import json
import socket
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import compress
from pathlib import Path
from typing import Any, Final

import attrs

from fileserver.client import BadRequestError, Client, ClientError
from fileserver.client.access.authority import fetch_chain
from fileserver.client.session import expect, run
from fileserver.config import Address, ClusterConfig, ServerConfig, parse_config
from fileserver.host.process.unreleased import enabled_version
from fileserver.model.access.join_tokens import JoinToken, pin_of
from fileserver.model.admin import Join
from fileserver.model.answers import Status
from fileserver.model.health.status import MemberStatus, ServerStatus
from fileserver.server.backend.members import parse_document
from fileserver.server.directory import identity, members_file
from fileserver.server.directory.members_file import Members
from fileserver.setup.directory import AUTHORITY_KEY_NAME, TLS, SetupError, data_directory, preparing, write_settings
from fileserver.setup.moved_ports import with_moved_ports
from fileserver.setup.peer_port import answering, new_nonce
from raftnode.network.tls.certificate_check import IGNORE_DATES
from raftnode.network.tls.certificates import explain

CONNECT_SECONDS: Final = 5.0
TIMEOUT_SECONDS: Final = 40.0


def join(
    directory: Path,
    server: ServerConfig,
    listening: ServerConfig,
    token: JoinToken,
    replaces: int,
    *,
    is_port_given: bool,
    warn: Callable[[str], object],
    encrypted_disks: bool = False,
) -> ClusterConfig:
    """Make this machine a member without a vote, and return its configuration.

    ``is_port_given`` and ``warn`` are for :func:`~fileserver.setup.moved_ports.with_moved_ports`.

    Raises:
        SetupError: the directory is in use, or the cluster can't be reached or refuses.
        OSError, StorageError, CertificateError: the directory can't be written.
    """
    with preparing(directory):
        welcome, members = _ask(server, listening, token, replaces, encrypted_disks=encrypted_disks)
        server = with_moved_ports(server, listening, members, is_port_given=is_port_given, warn=warn)
        theirs = parse_config(welcome["configuration"])
        config = attrs.evolve(
            theirs,
            servers=(attrs.evolve(server, server_id=welcome["id"]),),
            new_cluster=False,
            tls=_without_files(theirs.tls) | TLS,
            authority_key=AUTHORITY_KEY_NAME,
            encrypted_disks=encrypted_disks,
            wants_vote=True,
            replaces=0 if replaces == welcome["id"] else replaces,
            directory=directory,
        )
        write_settings(config, welcome["authorities"], welcome["authority_key"])
        identity.write_cluster_id(data_directory(config), welcome["cluster_id"])
        members_file.write(
            data_directory(config), Members(parse_document(welcome["members"]), welcome["members_index"])
        )
    return config


def check_replacement(config: ClusterConfig, replaces: int) -> None:
    """Refuse ``--replace`` in a prepared directory, unless it only repeats the earlier join. Raises SetupError."""
    own_id = config.servers[0].server_id
    if replaces not in (own_id, config.replaces):
        how = f"quintet-fs members remove {replaces}"
        raise SetupError(
            f"the server in {config.directory} has joined already, so it can't replace another: "
            f"if you no longer need server {replaces}, use {how}"
        )
    # A log that was rolled back looks like a current one, but its server would vote without what it has acknowledged.
    names = {path.name for path in data_directory(config).glob("*")}
    has_data = bool(names - {identity.CLUSTER_ID_NAME, *members_file.NAMES})
    if replaces == own_id and has_data:
        raise SetupError(
            f"{config.directory} still contains the data of server {own_id}: to replace it, stop the server and move "
            "the directory away first (docs/operations.md#moving-a-servers-directory-away)"
        )


def check_membership(config: ClusterConfig, token: JoinToken) -> None:
    """Check that a prepared server belongs to the token's cluster, as far as that answers. Raises SetupError.

    The authority doesn't prove it, since a cluster that ``recover`` has made shares that with the old one.
    """
    try:
        servers, context = _verified(token)
    except SetupError:
        return
    statuses = _statuses_of(servers, context)
    own_id = config.servers[0].server_id
    cluster_id = identity.read_cluster_id(data_directory(config))
    ours = [each for each in statuses if cluster_id in (0, int(each.cluster_id or "", 16))]
    leaders = [each for each in ours if each.leader == each.id]
    is_other_cluster = bool(statuses) and not ours
    is_removed = any(own_id not in [member.id for member in leader.servers] for leader in leaders)
    if is_other_cluster or is_removed:
        raise SetupError(
            f"server {own_id} in {config.directory} isn't a member of the token's cluster, which was recovered or has "
            "removed it: stop the server, and move the directory away first"
        )


def _statuses_of(servers: Sequence[Address], context: ssl.SSLContext) -> list[ServerStatus]:
    """Return the status of each server that answers."""

    def ask(server: Address) -> ServerStatus:
        with suppress(ClientError), Client(server, timeout_seconds=CONNECT_SECONDS, tls=context) as client:
            return ServerStatus.parse(client.status())
        return ServerStatus()

    with ThreadPoolExecutor(max(len(servers), 1)) as threads:
        return [each for each in threads.map(ask, servers) if each.cluster_id]


def _without_files(tls: Mapping[str, Any]) -> dict[str, Any]:
    """Return another server's TLS settings, such as who needs a certificate, without the paths on its machine."""
    kept = {key: value for key, value in tls.items() if key not in {"cert", "key", "ca"}}
    return {key: _without_files(value) if isinstance(value, dict) else value for key, value in kept.items()}


def _ask(
    server: ServerConfig, listening: ServerConfig, token: JoinToken, replaces: int, *, encrypted_disks: bool
) -> tuple[Mapping[str, Any], list[MemberStatus]]:
    """Return the leader's welcome, and what each running member says about itself. Only it knows its S3 port."""
    servers, context = _verified(token)
    nonce = new_nonce()
    try:
        with Client(servers, timeout_seconds=TIMEOUT_SECONDS, tls=context) as client:
            running = _running_members(ServerStatus.parse(client.status()), server)
            statuses = _statuses_of(running, context)
            members = [each for status in statuses for each in status.servers if each.id == status.id]
            document = {
                "client": str(server.client),
                "nonce": nonce.hex(),
                "replaces": replaces,
                "clock": int(time.time()),
                "supported_version": enabled_version(),
                "encrypted_disks": encrypted_disks,
            }
            with answering(listening.peer, nonce):
                request = Join(token.ticket.hex().encode(), json.dumps(document).encode())
                return expect(Status, run(client.session.call(request))).values, members
    except BadRequestError as error:
        raise SetupError(str(error)) from error
    except ClientError as error:
        raise SetupError(f"the cluster didn't admit this machine: {error}; start most of its servers") from error


def _verified(token: JoinToken) -> tuple[list[Address], ssl.SSLContext]:
    """Return the servers that show the token's authority, and a context that trusts only that one."""

    def ask(server: Address) -> bytes | str:
        try:
            authority = fetch_chain(server.host, server.port, CONNECT_SECONDS)[-1]
        except OSError as error:
            return f"{server}: {explain(error)}"
        return authority if pin_of(authority) == token.pin else f"{server}: it belongs to another cluster"

    with ThreadPoolExecutor(len(token.servers)) as threads:
        answers = dict(zip(token.servers, threads.map(ask, token.servers), strict=True))
    authorities = {server: answer for server, answer in answers.items() if isinstance(answer, bytes)}
    if not authorities:
        raise SetupError(
            f"no server of the token can be used ({'; '.join(map(str, answers.values()))}): "
            "start it, let its port through the firewall, or get a new token with quintet-fs members invite"
        )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=next(iter(authorities.values())))
    context.verify_flags |= IGNORE_DATES  # This machine's clock may be wrong, and the leader says by how much.
    return [*authorities], context


def _running_members(status: ServerStatus, own: ServerConfig) -> list[Address]:
    """Return the client ports that accept connections. Raises SetupError if such a member's peer port doesn't."""

    def is_running(member: MemberStatus) -> bool:
        client = Address.parse(member.client)
        peer = Address.parse(member.peer)
        if client == own.client or _why_closed(client):
            return False
        if why := _why_closed(peer):
            raise SetupError(
                f"this machine can't reach server {member.id} at {peer} ({why}): let that port through the firewall"
            )
        return True

    with ThreadPoolExecutor(len(status.servers)) as threads:
        running = compress(status.servers, threads.map(is_running, status.servers))
        return [Address.parse(member.client) for member in running]


def _why_closed(address: Address) -> str | None:
    try:
        socket.create_connection((address.host, address.port), CONNECT_SECONDS).close()
    except OSError as error:
        return error.strerror or str(error)
    return None

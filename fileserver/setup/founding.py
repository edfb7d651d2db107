"""Prepare the first server of a cluster.

Its data begins with a snapshot that has the admin and restricts the members. So the cluster is closed from its first
instant, and no server has to be allowed to found a cluster from an empty directory.
"""

from __future__ import annotations

import math
import random
import time
from io import BytesIO
from pathlib import Path
from typing import Final

import attrs

from fileserver.client.access.users import token_setting
from fileserver.config import ClusterConfig, ServerConfig
from fileserver.config.cluster import DEFAULT_CLUSTER_NAME
from fileserver.model.access.admissions import Admissions
from fileserver.model.access.join_tokens import VALID_SECONDS, JoinToken, Terms, pin_of
from fileserver.model.access.users import ADMIN, ANYONE, BY_SERVER, OPERATOR, Author
from fileserver.model.commands import Command, Proposal, RemoveUser, ReserveServerId, RestrictMembers, SetUser
from fileserver.server.backend.machine import RELEASED, StoreMachine
from fileserver.server.backend.members import configuration_of
from fileserver.server.certificates.authority import LASTING, Authority
from fileserver.server.directory import new_cluster
from fileserver.server.directory.members_file import Members
from fileserver.setup.directory import AUTHORITY_KEY_NAME, TLS, SetupError, data_directory, preparing, write_settings
from fileserver.setup.peer_port import dialling_server
from fileserver.setup.small_machines import new_history_bytes
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from raftnode.cluster_id import new_nonce
from raftnode.sessions.replica import Replica
from raftnode.storage.filesystem import OsFileSystem
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.storage import Storage

ADMIN_NAME: Final = "admin"


def found(
    directory: Path,
    server: ServerConfig,
    listening: ServerConfig,
    admin_token: str,
    lifetime_seconds: int,
    aliases: tuple[str, ...] = (),
    *,
    encrypted_disks: bool = False,
) -> tuple[ClusterConfig, JoinToken]:
    """Prepare a cluster of one server, and return its configuration and a token for further servers.

    Raises:
        SetupError: the directory is in use, or the machine is a member of a running cluster.
        OSError, StorageError, CertificateError: the directory can't be written.
    """
    config = ClusterConfig(
        cluster=DEFAULT_CLUSTER_NAME,
        servers=(server,),
        history_bytes=new_history_bytes(),
        http_hosts=aliases,
        new_cluster=False,
        audit_log=True,
        tls=TLS,
        encrypted_disks=encrypted_disks,
        authority_key=AUTHORITY_KEY_NAME,
        certificate_lifetime_seconds=lifetime_seconds,
        directory=directory,
    )
    with preparing(directory):
        if host := dialling_server(listening.peer):
            raise SetupError(
                f"the server at {host} counts {server.client} as a member of its cluster: "
                "get a token with quintet-fs members invite and use join, or choose another --port for a second cluster"
            )
        authority = Authority.new(config.cluster, LASTING)
        write_settings(config, *authority.pem)
        admissions = write_first_state(config, ADMIN_NAME, admin_token)
    ticket = Terms(math.ceil(time.time()) + VALID_SECONDS, admissions.revocations).signed(authority.secret)
    return config, JoinToken(pin_of(authority.der), ticket, (server.client,))


def write_first_state(config: ClusterConfig, admin_name: str, admin_token: str) -> Admissions:
    """Write the data of a new one-server cluster whose only user is the admin. Raises OSError and StorageError.

    Return what its join tokens have to match, since restricting the members counts as a revocation.
    """
    (server,) = config.servers
    directory = data_directory(config)
    store = Store()
    replica = Replica(StoreMachine(store), RELEASED.number)
    # The server may run in a different environment, such as systemd's. If that opts in, it raises the version itself.
    replica.upgrade(RELEASED)
    settings = b"%b \n%b" % (ADMIN, token_setting(admin_token))
    commands: list[Command] = [
        SetUser(admin_name.encode(), settings, exists=False),
        RemoveUser(ANYONE),
        ReserveServerId(1),
        RestrictMembers(is_restricted=True),
    ]
    proposals = [Proposal((each,), author=Author(OPERATOR, BY_SERVER)) for each in commands]
    results = store.apply(0, 0, BytesIO(encode_batch(proposals, RELEASED.number)))
    assert all(isinstance(each, int) for each in results), results
    # The batch has no date: dates never go back, and this machine's clock may yet be corrected.
    admin = store.users.by_name[admin_name.encode()]
    store.users.put(attrs.evolve(admin, token_set_us=time.time_ns() // 1000))
    members = Members(configuration_of([server]), index=1)
    replica.begin_new_cluster(members.index, members.configuration, new_nonce(random.Random(), time.time_ns() // 10**6))
    storage, _ = Storage.open(directory, StorageIdentity(config.cluster, server.server_id), OsFileSystem())
    try:
        new_cluster.replace_log(storage, replica, term=1)
    finally:
        storage.close()
    new_cluster.record(directory, new_cluster.NewCluster(store.files, store.version, replica.cluster_id, members))
    return store.admissions

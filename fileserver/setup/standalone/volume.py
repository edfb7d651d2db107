"""Create the data directory of ``standalone``, or recognize an existing one by its cluster's name."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

import attrs

from fileserver.config import Address, ClusterConfig, ServerConfig, load_config
from fileserver.config.cluster import STANDALONE_CLUSTER_NAME
from fileserver.host.durable_file import write_durably
from fileserver.platforms import probes
from fileserver.setup.directory import CONFIG_NAME, UNFINISHED_NAME, SetupError, data_directory, prepared, preparing
from fileserver.setup.founding import write_first_state
from fileserver.setup.small_machines import describe_small_history, new_history_bytes
from fileserver.setup.standalone.environment import Environment, check_new_secret
from fileserver.setup.standalone.provisioning import record_admins

SERVER: Final = ServerConfig(
    server_id=1,
    client=Address("0.0.0.0", 8080),
    http=Address("0.0.0.0", 8180),
    s3=Address("0.0.0.0", 8380),
    peer=Address("127.0.0.1", 9080),
)
"""No address depends on the container, whose host name and IP address change whenever it is recreated."""


def open_volume(directory: Path, environment: Environment, tell: Callable[[str], object] = print) -> ClusterConfig:
    """Return the configuration to run with. On the first start, create a cluster that only the admin can use.

    ``tell`` receives what the operator should know about a new cluster.

    Raises:
        SetupError: the directory contains other data, which is left untouched.
        ConfigError, OSError, StorageError: the directory can't be read or written.
    """
    config_file = directory / CONFIG_NAME
    if not probes.exists(config_file) or probes.exists(directory / UNFINISHED_NAME):
        _create(directory, environment, tell)
    config = load_config(config_file)
    if config.cluster != STANDALONE_CLUSTER_NAME:
        raise _foreign_data(directory)
    data = data_directory(config)
    if not probes.exists(data):
        raise SetupError(f"{data} is missing: put it back, or remove {config_file} to start without any files")
    if environment.encrypted_disks is not None:
        config = attrs.evolve(config, encrypted_disks=environment.encrypted_disks)
    return attrs.evolve(config, http_hosts=(*config.http_hosts, *environment.hosts))


def _create(directory: Path, environment: Environment, tell: Callable[[str], object]) -> None:
    check_new_secret(environment.secret)
    try:
        prepared(directory)
    except SetupError as error:
        raise _foreign_data(directory) from error
    config = ClusterConfig(
        cluster=STANDALONE_CLUSTER_NAME,
        servers=(SERVER,),
        history_bytes=new_history_bytes(),
        new_cluster=False,
        directory=directory,
    )
    data = data_directory(config)
    with preparing(directory):
        write_durably(directory / CONFIG_NAME, config.to_json(), mode=0o644)
        data.mkdir(mode=0o700)
        write_first_state(config, environment.user, environment.secret)
        record_admins(data, {environment.user.encode()})
    if notice := describe_small_history(config.history_bytes):
        tell(notice)


def _foreign_data(directory: Path) -> SetupError:
    return SetupError(
        f"{directory} contains data that standalone didn't create: use an empty volume, or if the data belongs to a "
        "cluster, start its server with the original arguments"
    )

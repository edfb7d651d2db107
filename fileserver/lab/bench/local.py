"""A cluster on this machine that runs only while it is measured."""

from __future__ import annotations

import os
import random
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import attrs

from fileserver.config import ClusterConfig, ConfigError, local_cluster, with_s3
from fileserver.host import ports
from fileserver.local_cluster import directory as cluster_directory
from fileserver.local_cluster.processes import POLL_SECONDS, LocalCluster, NotReady

_LEAST_PORT = 20_000
_MOST_PORT = 30_000  # Linux uses higher ports for outgoing connections.
_ON_A_DISK = Path("/var/tmp")


def free_cluster(nodes: int, *, host: str = "127.0.0.1", s3: bool = False) -> ClusterConfig:
    """Return a configuration whose ports are free, also those for S3. Raises NotReady if none was found."""
    for _ in range(100):
        config = local_cluster(nodes=nodes, host=host, port=random.randrange(_LEAST_PORT, _MOST_PORT))
        if s3:
            config = attrs.evolve(config, servers=tuple(map(with_s3, config.servers)))
        try:
            ports.check_free(pair for server in config.servers for pair in ports.addresses_of(with_s3(server)))
        except ports.AddressUnusable:
            continue
        return config
    raise NotReady("no free ports were found")


def wait_until(what: str, is_true: Callable[[], bool], timeout_seconds: float) -> None:
    """Check a condition, which ``what`` describes, until it is true. Raises NotReady when the time is up."""
    deadline = time.monotonic() + timeout_seconds
    while not is_true():
        if time.monotonic() > deadline:
            raise NotReady(f"not within {timeout_seconds:.0f} s: {what}")
        time.sleep(POLL_SECONDS)


@contextmanager
def temporary_directory(place: Path | None = None) -> Iterator[Path]:
    """Make a directory for a ``with`` block, by default on a disk: if ``/tmp`` is in memory, flushes cost nothing."""
    if place is None and "TMPDIR" not in os.environ and os.access(_ON_A_DISK, os.W_OK):
        place = _ON_A_DISK
    with tempfile.TemporaryDirectory(prefix="quintet-bench-", dir=place) as name:
        yield Path(name)


@contextmanager
def local_servers(
    nodes: int, directory: Path, config: ClusterConfig | None = None, **settings: Any
) -> Iterator[LocalCluster]:
    """Run a cluster in a ``with`` block, which begins when the cluster is ready.

    Args:
        nodes: the number of servers.
        directory: where they keep their data. If there already is a cluster, that one runs.
        config: the configuration of a new cluster; by default it has free ports.
        settings: changes to that :class:`ClusterConfig`.

    Raises:
        NotReady: the cluster can't be started, or isn't ready within a minute.
    """
    new_config = attrs.evolve(config or free_cluster(nodes), **settings)
    try:
        config = cluster_directory.prepare(directory, cluster_directory.Request(nodes), lambda _request: new_config)
    except (cluster_directory.Unusable, ConfigError) as error:
        raise NotReady(str(error)) from error
    cluster = LocalCluster(config, directory)
    try:
        for server_id in cluster.ids:
            cluster.start(server_id)
        cluster.await_ready()
        yield cluster
    finally:
        cluster.stop_all()

"""``bin/start_cluster``: run a whole cluster on this machine, in the foreground."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

import click
import trio

from fileserver.cli.common import CONTEXT_SETTINGS, PathOption, Program, fail
from fileserver.config import ClusterConfig, ConfigError, local_cluster
from fileserver.config.addresses import DEFAULT_PORT
from fileserver.host.logs.line_writer import LineWriter
from fileserver.host.ports.perimeter import OPEN_VARIABLE
from fileserver.host.process import shutdown
from fileserver.host.process.programs import advice_as_typed
from fileserver.local_cluster.directory import RequestedCluster, Unusable, prepare, prepare_resizing
from fileserver.local_cluster.supervisor import supervise

DEFAULT_NODES: Final = 5
DEFAULT_HOST: Final = "127.0.0.1"


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--nodes", type=click.IntRange(1, 100), help=f"Number of servers.  [default: {DEFAULT_NODES}]")
@click.option(
    "--dir",
    "directory",
    type=PathOption(path_type=Path),
    default="data",
    show_default=True,
    help="Directory for the data, the logs and the configuration.",
)
@click.option(
    "--port", type=click.IntRange(1, 65535), help=f"Client port of the first server.  [default: {DEFAULT_PORT}]"
)
@click.option("--host", help=f"Address to listen on.  [default: {DEFAULT_HOST}]")
@click.option("--tls", is_flag=True, help="Encrypt all connections, with certificates generated in DIR/certificates.")
@click.option(
    "--open", "is_open", is_flag=True, help="Serve other machines even without users, and don't warn about missing TLS."
)
def main(nodes: int | None, directory: Path, port: int | None, host: str | None, tls: bool, is_open: bool) -> None:
    """Start a cluster of file servers on this machine, one process each, and stay in the foreground.

    Server i, counting from 1, uses the client port PORT+i-1, the HTTP port PORT+100+i-1, the memcached port
    PORT+200+i-1, the S3 port PORT+300+i-1 and the peer port PORT+1000+i-1. A line that begins with "cluster ready" is
    printed once all servers are ready. It says where the data is and how to connect. SIGINT (^C) or SIGTERM stops them
    cleanly; another one more than a second later kills them. If this program is killed with SIGKILL, the servers keep
    running, and the next start on the same directory says how to stop them.

    Run it again with the same --dir to reuse the data. Omitted options keep their previous values, except --open.
    Changing --port or --host moves the cluster, and changing --nodes adds servers or removes the last ones. A server
    that exits is reported but not restarted; if you restart it with quintet-fileserver, it is still stopped together
    with the others. The configuration is in DIR/cluster.json. Server i logs to DIR/server-i/server.log, and writes its
    process id to DIR/server-i/pid.
    """
    if is_open:
        os.environ[OPEN_VARIABLE] = "1"
    try:
        config = prepare(directory, RequestedCluster(nodes, host, port, tls, s3=True), new_cluster)
        wanted = None if nodes is None else prepare_resizing(directory, config, nodes)
        with (
            shutdown.handled_signals(status=0) as stopped,
            LineWriter(sys.stdout.fileno(), errors="surrogateescape") as output,  # A path may contain any bytes.
        ):
            status = trio.run(
                supervise, config, directory, lambda line: output.write(advice_as_typed(line)), stopped, wanted
            )
    except (Unusable, ConfigError) as error:
        fail(str(error))
    sys.exit(status)


def new_cluster(request: RequestedCluster) -> ClusterConfig:
    """Return the configuration of a new cluster."""
    return local_cluster(
        nodes=DEFAULT_NODES if request.nodes is None else request.nodes,
        host=DEFAULT_HOST if request.host is None else request.host,
        port=DEFAULT_PORT if request.port is None else request.port,
    )


if __name__ == "__main__":
    main(prog_name="bin/start_cluster")

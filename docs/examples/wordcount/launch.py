"""Start a temporary cluster, and run the service on it under gunicorn."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import click

from fileserver import testing


@click.command()
@click.option("--port", type=click.IntRange(0, 65535), default=8000, show_default=True, help="0 picks a free port.")
def main(port: int) -> None:
    """Run the word count service on a temporary cluster of three servers, until Ctrl-C."""
    try:
        listener = socket.create_server(("127.0.0.1", port))
    except OSError as error:
        raise click.ClickException(f"{error.strerror}; choose another port with --port") from None
    with listener, testing.cluster(nodes=3) as cluster:
        gunicorn = start_gunicorn(listener, cluster.servers)
        # gunicorn shuts down gracefully only on SIGTERM. The cluster outlives it, so workers can release their locks.
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
            signal.signal(number, lambda *_: gunicorn.terminate())
        click.echo(f"Listening on http://127.0.0.1:{listener.getsockname()[1]} (Ctrl-C stops everything)")
        click.echo(f"To use bin/fs: export QUINTET_DIR={cluster.directory}")
        status = gunicorn.wait()
    if status not in (0, -signal.SIGTERM):
        raise click.ClickException(f"gunicorn exited with status {status}; see its log above")


def start_gunicorn(listener: socket.socket, servers: tuple[str, ...]) -> subprocess.Popen[bytes]:
    """Start gunicorn in its own session, where the terminal's Ctrl-C doesn't reach it."""
    # Drop any credentials and TLS settings that are meant for the user's real cluster.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("QUINTET_")}
    environment["QUINTET_SERVERS"] = ",".join(servers)
    options = [
        f"--bind=fd://{listener.fileno()}",
        "--workers=3",
        "--worker-class=uvicorn_worker.UvicornWorker",
        "--preload",
        "--graceful-timeout=10",
        "--no-control-socket",
    ]
    return subprocess.Popen(
        [sys.executable, "-m", "gunicorn", *options, "wordcount.app:app"],
        cwd=Path(__file__).parents[1],
        env=environment,
        pass_fds=[listener.fileno()],
        start_new_session=True,
    )


if __name__ == "__main__":
    main(prog_name="docs/examples/wordcount/start")

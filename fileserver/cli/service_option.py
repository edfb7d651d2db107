"""``--service`` of ``init`` and ``join``: start the server under systemd, and wait until it is healthy."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import attrs

from fileserver.cli.common import explain, fail, warn
from fileserver.cli.outcome import Outcome
from fileserver.client import Client, ClientError
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster.local_server import LocalServer
from fileserver.model.health.problems import BEHIND_ENTRIES_MAX, CRITICAL, problems_of
from fileserver.model.health.status import ServerStatus
from fileserver.systemd import service
from fileserver.systemd.requirements import ServiceError
from fileserver.systemd.service import ServiceFailedError, SystemService
from fileserver.systemd.unit import NAME
from raftnode.network.tls.files import CertificateError

PATIENCE_SECONDS: Final = 60.0
"""How long to wait for a server that makes no progress."""
_POLL_SECONDS: Final = 0.25
_REPORT_SECONDS: Final = 3.0
_ANSWER_SECONDS: Final = 2.0


@attrs.frozen
class Obstacle:
    """Why a server isn't healthy yet."""

    text: str
    progress: object = None
    """Changes for as long as the server advances."""


def planned(directory: Path, listen: str | None) -> SystemService:
    """Return the service for a directory that may not be prepared yet. End the program if it couldn't run."""
    with explained():
        return SystemService.plan(directory, listen)


def run(planned_service: SystemService, outcome: Outcome) -> None:
    """Install and start the service, and wait until its server is healthy. Otherwise end the program."""
    sys.stdout.flush()  # The tokens must get out even if somebody ends the wait.
    with explained():
        was_running = service.state().is_running
        outcome.changed |= not was_running or not service.is_installed({NAME: planned_service.unit.text()})
        if planned_service.install():
            warn(f"{service.UNIT_FILE} has changed, which takes effect with `systemctl restart {NAME}`")
        service.start()
        _wait_until_healthy(planned_service.unit.directory)
        if not was_running:
            print_warnings(NAME)
    print(f"{NAME} is running and healthy, and starts at boot")


def print_warnings(unit: str) -> None:
    """Repeat what a service has warned of since it was started."""
    for line in dict.fromkeys(service.logged(unit, "warning")):
        warn(line)


def obstacle_in(status: ServerStatus) -> Obstacle | None:
    """Return what keeps a server from being a full member. The state of other members doesn't count."""
    own = next((each for each in status.servers if each.id == status.id), None)
    missing_bytes = status.content.missing_bytes
    if problem := next((each for each in problems_of(status) if each.severity == CRITICAL), None):
        # Once a server has caught up, its applied index only shows that clients write.
        is_behind = status.behind_entries > BEHIND_ENTRIES_MAX
        return Obstacle(problem.message, (is_behind and status.applied_index, missing_bytes))
    if own is None or not own.voter:
        return Obstacle(f"server {status.id} has no vote yet")
    return None


def _wait_until_healthy(directory: Path) -> None:
    last = None
    reported = None
    invocation = ""
    advanced_at = reported_at = time.monotonic()
    while True:
        state = service.state()
        if not state.is_running and not state.is_starting:
            raise service.stopped(state.invocation or invocation)
        invocation = state.invocation
        # Reading the data takes as long as it takes, and the server gives up by itself on a missing address.
        obstacle = _ask(directory) if state.is_running else Obstacle(state.status or "starting", time.monotonic())
        if obstacle is None:
            return
        now = time.monotonic()
        if obstacle != last:
            last = obstacle
            advanced_at = now
        if now - advanced_at > PATIENCE_SECONDS:
            advice = "it keeps trying; see `journalctl -u quintet`, and check that the servers can reach each other"
            fail(f"{NAME} runs, but {obstacle.text}; {advice}", Exit.FAILED)
        if obstacle.text != reported and now - reported_at > _REPORT_SECONDS:
            warn(f"{NAME}: {obstacle.text} ...")
            reported = obstacle.text
            reported_at = now
        time.sleep(_POLL_SECONDS)


def _ask(directory: Path) -> Obstacle | None:
    servers = (LocalServer.read(path.parent) for path in directory.glob("server-*/pid"))
    server = next(filter(None, servers), None)
    if server is None:
        return Obstacle(f"its server hasn't recorded its address in {directory}")
    try:
        with Client([server.address], timeout_seconds=_ANSWER_SECONDS, tls=server.tls) as client:
            obstacle = obstacle_in(ServerStatus.parse(client.status()))
    except (ClientError, CertificateError) as error:
        obstacle = Obstacle(f"its server doesn't answer: {error}")
    if obstacle is None:
        return None
    return attrs.evolve(obstacle, progress=(obstacle.progress, _received_bytes(server.directory)))


def _received_bytes(directory: Path) -> int:
    """Return how much of a snapshot has arrived, which the status doesn't tell."""
    with suppress(FileNotFoundError):
        return sum(path.stat().st_size for path in directory.glob("snapshot-*.tmp"))
    return 0


@contextmanager
def explained() -> Iterator[None]:
    """End the program with one line if a service can't be installed, or doesn't work."""
    try:
        yield
    except ServiceFailedError as error:
        fail(str(error), Exit.FAILED)
    except ServiceError as error:
        fail(f"--service: {error}")
    except OSError as error:
        fail(f"--service: {explain(error)}")

"""``bin/fs notify``: post the changes under a prefix to a URL."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import click

from fileserver.cli.common import PathOption, PlainNumber, discard_output, ended_as_by_interrupt, explain, fail, warn
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.fs_commands.positions import NOW, move_to, state_at
from fileserver.cli.fs_commands.watchdog import staying_connected
from fileserver.cli.outcome import reporting
from fileserver.client import Client
from fileserver.client.arguments import encode_prefix
from fileserver.client.options import setting
from fileserver.model.files import Name
from fileserver.model.s3.buckets import bucket_of
from fileserver.platforms import support
from fileserver.systemd import notify as manager
from fileserver.webhooks import state_file
from fileserver.webhooks.backlog import CREATED, REMOVED, Backlog, Filter
from fileserver.webhooks.notifier import DeliveryStatus, Notifier
from fileserver.webhooks.receiver import Receiver, Url
from fileserver.webhooks.source import Source, WrongCluster, current_state
from fileserver.webhooks.state_file import SavedPosition, StateFileError

_SAVE_SECONDS: Final = 1.0


class _Position(click.ParamType[int | str]):
    name = "position"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int | str:
        return NOW if value == NOW else PlainNumber().convert(value, param, ctx)


@click.command()
@click.argument("prefix")
@click.option("--to", "url", metavar="URL", help="The receiver of the events.")
@click.option("--state", type=PathOption(path_type=Path), metavar="FILE", help="Where to record the position.")
@click.option("--suffix", multiple=True, metavar="TEXT", help="Report only paths that end like this. Repeatable.")
@click.option("--only", type=click.Choice((CREATED, REMOVED)), help="Report only this kind of event.")
@click.option(
    "--auth-file", type=PathOption(path_type=Path), metavar="FILE", help="A bearer token, or an Authorization value."
)
@click.option("--to-ca", type=PathOption(path_type=Path), metavar="FILE", help="CA certificate of the receiver.")
@click.option(
    "--set-position",
    "position",
    type=_Position(),
    metavar="VERSION|now",
    help="Make the next run continue after this version, and exit. 0 reports all existing files.",
)
@click.option("--service", is_flag=True, help="Run under systemd, also after a reboot. Requires root.")
@JSON
@click.pass_obj
def notify(
    cluster: ClusterAccess,
    prefix: str,
    url: str | None,
    state: Path | None,
    suffix: tuple[str, ...],
    only: str | None,
    auth_file: Path | None,
    to_ca: Path | None,
    position: int | str | None,
    service: bool,
    as_json: bool,
) -> None:
    """Post the changes under PREFIX to a URL, until stopped.

    PREFIX is a bucket with its slash, such as photos/, or a part of one. Each change is one POST with MinIO's JSON.
    Events arrive in order and at least once: any result other than 2xx is retried indefinitely.

    The first run begins now, and later runs continue at the position in --state. If the history no longer has the
    missed changes, each new file that still exists is reported, but deletions are lost.
    """
    name = _checked_prefix(prefix)
    if any(not each or each.startswith("*") for each in suffix):
        raise click.UsageError("--suffix needs the end of a path, such as .jpg, without a wildcard")
    if any(",." in each for each in suffix):
        raise click.UsageError("--suffix takes no list: repeat it, as in --suffix .jpg --suffix .png")
    cluster.refuse_ambiguous(prefix)
    if service:
        if state is not None:
            raise click.UsageError("--service keeps its own state file: omit --state, or use --set-position")
        _receiver(url, auth_file, to_ca)
        _install(cluster, prefix, url or "", auth_file, to_ca, position, as_json=as_json)
        return
    if state is None:
        raise click.UsageError("--state needs to name a file for the position, so that a restart misses nothing")
    path = Path(os.path.realpath(state))
    if position is not None:
        with reporting(as_json=as_json) as outcome, _locked(path), cluster.connected() as client:
            outcome.changed = move_to(path, state_at(client, name, position))
        return
    receiver = _receiver(url or _url_of_job(), auth_file, to_ca)
    wanted = Filter(tuple(map(os.fsencode, suffix)), only)
    cluster.follow_rotations(waits=True)
    with suppress(KeyboardInterrupt), ended_as_by_interrupt(), _locked(path), explained_errors():
        client = cluster.bulk_client()  # The threads may use it until the exit.
        saved = state_file.load(path) or _begin(client, name)
        state_file.save(path, saved)  # If that is impossible, say so before the first event.
        notifier = Notifier(Source(client, name, saved), Backlog(saved.version, wanted), receiver, warn)
        with staying_connected(cluster, client, name):
            _supervise(notifier, path, saved, as_json=as_json)


def _checked_prefix(prefix: str) -> Name:
    with explained_errors():
        name = encode_prefix(os.fsencode(prefix))
    if bucket_of(name) in (b"", b"/") or name.startswith(b"s3://"):
        raise click.UsageError("PREFIX has to begin with a bucket and its slash, such as photos/ or photos/new/")
    return name


def _url_of_job() -> str | None:
    """Return the URL that ``--service`` has stored, since every user can read units and command lines."""
    file = setting("to-url-file")
    return Path(file).read_text("utf-8") if file else None


def _receiver(url: str | None, auth_file: Path | None, ca_file: Path | None) -> Receiver:
    try:
        return Receiver(Url.parse(url or ""), auth_file, ca_file)
    except ValueError as error:
        fail(str(error))


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Lock the state file during the block, and end the program if it is unusable."""
    try:
        with state_file.locked(path):
            yield
    except StateFileError as error:
        fail(f"--state: {error}")
    except OSError as error:
        fail(f"--state: {path}: {error.strerror}")


def _begin(client: Client, prefix: Name) -> SavedPosition:
    state = current_state(client, prefix)
    if not client.list(prefix, limit=1):
        warn(f"no file's name begins with {prefix.decode(errors='replace')} yet")
    return state


def _supervise(notifier: Notifier, path: Path, saved: SavedPosition, *, as_json: bool) -> None:
    """Save the position and update the service's status, until a signal or a failure."""
    saver = _Saver(path, saved)
    has_announced = False
    notifier.start()
    try:
        while True:
            notifier.wait(_SAVE_SECONDS)
            progress = notifier.progress()
            saver.save(progress.position)
            manager.status(_status(progress, saver.problem))
            if progress.has_watched and not has_announced:
                has_announced = True
                _announce(saved.version, as_json=as_json)
    except WrongCluster as error:
        fail(
            f"{error}, as after a restore, a recover or a failover: repeat the command with `--set-position 0` to "
            "report all existing files, or with `--set-position now` to skip them. Without --service, that only "
            "saves the position, so then start the command again as before"
        )
    finally:
        notifier.stop()
        saver.save(notifier.progress().position)


class _Saver:
    """Saves a position if it has changed. A full disk is no reason to stop, since it only causes repeated events."""

    def __init__(self, path: Path, saved: SavedPosition) -> None:
        self.problem = ""
        self._path: Final = path
        self._saved = saved

    def save(self, position: int) -> None:
        state = self._saved._replace(version=position)
        if state == self._saved:
            return
        try:
            state_file.save(self._path, state)
        except OSError as error:
            if not self.problem:
                self.problem = f"the position can't be saved, so a restart will repeat events: {explain(error)}"
                warn(f"warning: {self.problem}")
        else:
            self._saved = state
            self.problem = ""


def _status(progress: DeliveryStatus, saving_problem: str) -> str:
    if not progress.has_watched:
        return f"{manager.RETRYING}{progress.cluster_problem}" if progress.cluster_problem else "connecting"
    counts = f"{manager.CAUGHT_UP} {progress.position}: {progress.delivered:,} delivered, {progress.waiting:,} waiting"
    return "; ".join(filter(None, (counts, progress.receiver_problem, progress.cluster_problem, saving_problem)))


def _announce(position: int, *, as_json: bool) -> None:
    try:
        if as_json:
            print_json(version=position)
        else:
            print(f"posting the changes after version {position}")
        sys.stdout.flush()
    except OSError:
        discard_output()


def _install(
    cluster: ClusterAccess,
    prefix: str,
    url: str,
    auth_file: Path | None,
    ca_file: Path | None,
    position: int | str | None,
    *,
    as_json: bool,
) -> None:
    if refusal := support.needs_linux("--service"):
        fail(f"{refusal}, or use this system's own service manager")
    from fileserver.cli.fs_commands import jobs  # noqa: PLC0415 - it takes time, and few need it

    jobs.install_notify(cluster, prefix, url, auth_file, ca_file, position, as_json=as_json)

"""``bin/fs notify``: post the changes under a prefix to a URL."""

from __future__ import annotations

import os
import re
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import attrs
import click

from fileserver.cli.common import PathOption, PlainNumber, discard_output, ended_as_by_interrupt, explain, fail, warn
from fileserver.cli.fs_commands import positions
from fileserver.cli.fs_commands.arguments import JobPrefix
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.fs_commands.positions import NOW
from fileserver.cli.fs_commands.watchdog import staying_connected
from fileserver.cli.outcome import reporting
from fileserver.client import DeniedError
from fileserver.client.arguments import encode_prefix
from fileserver.client.options import read_secret, setting
from fileserver.model.copies.progress import ID_DIGITS, webhook_id
from fileserver.model.files import Name
from fileserver.model.s3.buckets import bucket_of
from fileserver.platforms import support
from fileserver.systemd import notify as manager
from fileserver.webhooks import state_file
from fileserver.webhooks.backlog import CREATED, REMOVED, Backlog, DeliveryStatus, Filter
from fileserver.webhooks.endpoint import Endpoint, Url
from fileserver.webhooks.record import PositionMoved, Recorder, RivalCopy, WebhookRecord, key_of, not_yours
from fileserver.webhooks.source import Source, WrongCluster
from fileserver.webhooks.state_file import SavedPosition, StateFileError

if TYPE_CHECKING:
    from fileserver.webhooks.notifier import Notifier

SAVE_SECONDS = 1.0
_LAST_REPORT_SECONDS: Final = 3.0
_PARALLEL_MAX: Final = 200
"""Each delivery takes a connection, and macOS allows a process only 256 by default."""


class _Position(click.ParamType[int | str]):
    name = "position"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int | str:
        return NOW if value == NOW else PlainNumber().convert(value, param, ctx)


@click.command()
@JobPrefix().argument("prefix")
@click.option("--to", "url", metavar="URL", help="The receiver of the events.")
@click.option("--state", type=PathOption(path_type=Path), metavar="FILE", help="Also keep the position here.")
@click.option(
    "--parallel",
    type=click.IntRange(1, _PARALLEL_MAX),
    metavar="N",
    help="Deliver up to N files at once. Only each file's events stay in order.",
)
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
    help="Make the webhook continue after this version, and exit. 0 reports all existing files.",
)
@click.option("--off", is_flag=True, help="Remove the webhook's record, and exit. --to can be its id in the status.")
@click.option("--service", is_flag=True, help="Run under systemd, also after a reboot. Requires root.")
@JSON
@click.pass_obj
def notify(
    cluster: ClusterAccess,
    prefix: str,
    url: str | None,
    state: Path | None,
    parallel: int | None,
    suffix: tuple[str, ...],
    only: str | None,
    auth_file: Path | None,
    to_ca: Path | None,
    position: int | str | None,
    off: bool,
    service: bool,
    as_json: bool,
) -> None:
    """Post the changes under PREFIX to a URL, until stopped.

    PREFIX is a bucket with its slash, such as photos/, or a part of one. Each change is one POST with MinIO's JSON.
    Events arrive in order and at least once: any result other than 2xx is retried indefinitely.

    A new webhook begins now. The cluster records its position for this prefix, URL and filters, so the same command
    continues there on any machine. An existing --state file takes precedence. If the history no longer has the missed
    changes, each new file that still exists is reported, but deletions are lost.
    """
    prefix = prefix.removesuffix("*")
    name = _checked_prefix(prefix, may_be_short=off and _is_id(url or ""))
    if any(not each or each.startswith("*") for each in suffix):
        raise click.UsageError("--suffix needs the end of a path, such as .jpg, without a wildcard")
    if any(",." in each for each in suffix):
        raise click.UsageError("--suffix takes no list: repeat it, as in --suffix .jpg --suffix .png")
    wanted = Filter(tuple(map(os.fsencode, suffix)), only)
    path = Path(os.path.realpath(state)) if state else None
    if off:
        if service or position is not None:
            raise click.UsageError("--off only removes the record: omit --service and --set-position")
        _turn_off(cluster, name, url or "", wanted, as_json=as_json)
    elif service:
        if state is not None:
            raise click.UsageError("--service keeps its own state file: omit --state, or use --set-position")
        key = key_of(name, _endpoint(url, auth_file, to_ca).url, wanted)
        _install(cluster, prefix, key, url or "", auth_file, to_ca, position, as_json=as_json)
    elif position is not None:
        if path is None:
            _refuse_to_bypass_job(prefix, url or "")
        _set_position(cluster, name, url, wanted, path, position, as_json=as_json)
    else:
        endpoint = _endpoint(url, auth_file, to_ca)
        cluster.follow_rotations(waits=True)
        with suppress(KeyboardInterrupt), ended_as_by_interrupt(), _locked(path), explained_errors():
            client = cluster.bulk_client()  # The threads may use it until the exit.
            record = WebhookRecord(client, name, key_of(name, endpoint.url, wanted))
            with staying_connected(cluster, client, name):
                _Webhook(record, wanted, endpoint, parallel, path, as_json).run()


def _is_id(to: str) -> bool:
    return re.fullmatch(f"[0-9a-f]{{{ID_DIGITS}}}", to) is not None


def _checked_prefix(prefix: str, *, may_be_short: bool) -> Name:
    with explained_errors():
        name = encode_prefix(os.fsencode(prefix))
    if name.startswith(b"s3://") or (bucket_of(name) in (b"", b"/") and not may_be_short):
        raise click.UsageError("PREFIX has to begin with a bucket and its slash, such as photos/ or photos/new/")
    return name


def _endpoint(url: str | None, auth_file: Path | None = None, ca_file: Path | None = None) -> Endpoint:
    """Without a URL, take the one that ``--service`` has stored, since every user can read units and command lines."""
    try:
        return Endpoint(Url.parse(url) if url else _stored_url(), auth_file, ca_file)
    except ValueError as error:
        fail(str(error))


def _stored_url() -> Url:
    """Raise ValueError, which names the file if there is one."""
    file = setting("to-url-file")
    text = read_secret(file)
    try:
        return Url.parse(text or "")
    except ValueError as error:
        raise ValueError(f"{file}: {error}" if file else str(error)) from None


def _turn_off(cluster: ClusterAccess, prefix: Name, to: str, wanted: Filter, *, as_json: bool) -> None:
    name = to if _is_id(to) else webhook_id(key_of(prefix, _endpoint(to).url, wanted))
    with reporting(as_json=as_json) as outcome, cluster.connected() as client:
        outcome.changed = positions.turn_off(client, prefix, name)


def _refuse_to_bypass_job(prefix: str, url: str) -> None:
    """Exit if this machine has a job for the webhook. The job would ignore the record, even after a restart."""
    if support.needs_linux("--service"):
        return
    from fileserver.systemd import jobs  # noqa: PLC0415 - it takes time, and few need it

    name = jobs.notify_name(prefix, url)
    if jobs.has_job(name):
        fail(f"the job {name} keeps its position in a state file: add --set-position to its --service command")


def _set_position(
    cluster: ClusterAccess,
    prefix: Name,
    url: str | None,
    wanted: Filter,
    path: Path | None,
    position: int | str,
    *,
    as_json: bool,
) -> None:
    key = b"" if path and not url else key_of(prefix, _endpoint(url).url, wanted)
    with reporting(as_json=as_json) as outcome, _locked(path), cluster.connected() as client:
        state = positions.state_at(client, prefix, position)
        record = WebhookRecord(client, prefix, key)
        if path is None:
            outcome.changed = positions.move_record(record, state.version)
            return
        outcome.changed = positions.move_to(path, state)
        if key and outcome.changed:
            positions.copy_to_record(record, state.version)


@contextmanager
def _locked(path: Path | None) -> Iterator[None]:
    """Lock the state file during the block, if there is one, and end the program if it is unusable."""
    if path is None:
        yield
        return
    try:
        with state_file.locked(path):
            yield
    except StateFileError as error:
        fail(f"--state: {error}")
    except OSError as error:
        fail(f"--state: {path}: {error.strerror}")


@attrs.frozen
class _Webhook:
    """The running command."""

    _record: WebhookRecord
    _wanted: Filter
    _endpoint: Endpoint
    _parallel: int | None
    _path: Path | None
    _as_json: bool

    def run(self) -> None:
        """Deliver events until a signal or a failure."""
        while True:
            try:
                self._deliver(*self._begin())
            except PositionMoved:
                warn("somebody has set the position, so delivery continues there")
            except WrongCluster as error:
                fail(f"{error}, as after a restore, a recover or a failover: {self._how_to_continue()}")
            except RivalCopy:
                fail(
                    f"another copy of the webhook {self._record.id} is running and advancing its position: stop one "
                    "of them, or run both under `quintet-fs lock`, so that they take over from each other"
                )

    def _how_to_continue(self) -> str:
        if self._path is None:
            return f"start the command again. If this cluster has no position for it, {positions.CHOICE_OF_POSITIONS}"
        return positions.CHOICE_OF_POSITIONS

    def _begin(self) -> tuple[SavedPosition, int | None]:
        """Return the position and the epoch for `Recorder`. Store a new position before the first event."""
        if self._path is None:
            return self._begin_at_record()
        state = state_file.load(self._path)
        if state is None:
            state, found = positions.find_start(self._record)
            if found is None:
                positions.announce_new(self._record, state.version)
                positions.copy_to_record(self._record, state.version, only_if_missing=True)
        state_file.save(self._path, state)
        return state, None

    def _begin_at_record(self) -> tuple[SavedPosition, int]:
        state, found = positions.find_start(self._record)
        if found is not None:
            return state, found.epoch
        try:
            epoch = self._record.set(state.version, only_if_missing=True)
        except DeniedError:
            fail(f"{not_yours(None)}, or name a file with --state")
        positions.announce_new(self._record, state.version)
        return state, epoch

    def _notifier(self, state: SavedPosition) -> Notifier:
        from fileserver.webhooks.notifier import Notifier  # noqa: PLC0415 - only delivery needs Trio and httpcore
        from fileserver.webhooks.receiver import Receiver  # noqa: PLC0415

        source = Source(self._record.client, self._record.prefix, state)
        backlog = Backlog(state.version, self._wanted, is_per_file=self._parallel is not None)
        return Notifier(source, backlog, Receiver(self._endpoint), self._parallel or 1, warn)

    def _deliver(self, state: SavedPosition, epoch: int | None) -> None:
        """Save the position and update the service's status, while other threads do the work."""
        notifier = self._notifier(state)
        saver = _Saver(self._path, state)
        recorder = Recorder(self._record, state.cluster_id, epoch)
        finished = threading.Event()
        has_announced = False
        notifier.start()
        # Requests hang during an outage, which mustn't hold up the state file or the exit.
        recording = notifier.spawn(partial(_keep_recording, recorder, notifier, finished), "record")
        try:
            while True:
                notifier.wait(SAVE_SECONDS)
                progress = notifier.progress()
                saver.save(progress.position)
                manager.status(_status(progress, saver.problem or recorder.problem))
                if progress.has_watched and not has_announced:
                    has_announced = True
                    _announce(state.version, as_json=self._as_json)
        finally:
            notifier.stop()
            finished.set()
            saver.save(notifier.progress().position)
            recording.join(_LAST_REPORT_SECONDS)


def _keep_recording(recorder: Recorder, notifier: Notifier, finished: threading.Event) -> None:
    while not finished.wait(SAVE_SECONDS):
        had_problem = bool(recorder.problem)
        recorder.step(notifier.progress())
        if recorder.problem and not had_problem:
            warn(f"warning: {recorder.problem}")
    recorder.finish(notifier.progress())


class _Saver:
    """Saves a position if it has changed. A full disk is no reason to stop, since it only causes repeated events."""

    def __init__(self, path: Path | None, saved: SavedPosition) -> None:
        self.problem = ""
        self._path: Final = path
        self._saved = saved

    def save(self, position: int) -> None:
        state = self._saved._replace(version=position)
        if self._path is None or state == self._saved:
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
    key: bytes,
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

    jobs.install_notify(cluster, prefix, key, url, auth_file, ca_file, position, as_json=as_json)

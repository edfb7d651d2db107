"""``--service`` of ``backup``, ``mount``, ``copy`` and ``notify``: give the job its logins, and start it."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

import click

from fileserver.backup.series import Series
from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.backups.target import target_access, warn_of_missing_settings
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.job_access import JobAccess, Need
from fileserver.cli.fs_commands.positions import announce_new, find_start, move_to, state_at
from fileserver.cli.fs_commands.spelling import with_spaces
from fileserver.cli.outcome import reporting
from fileserver.cli.service_option import PATIENCE_SECONDS, explained, print_warnings
from fileserver.client import ClientError, DeniedError
from fileserver.client.arguments import encode_prefix
from fileserver.config import Address
from fileserver.host.durable_file import write_durably
from fileserver.host.process.exit_status import Exit
from fileserver.local_cluster import login_file
from fileserver.local_cluster.login_file import Login
from fileserver.store.tables.imports import SKIPPED_VERSIONS
from fileserver.systemd import jobs, service
from fileserver.systemd.notify import CAUGHT_UP, RETRYING
from fileserver.webhooks import state_file
from fileserver.webhooks.endpoint import read_authorization, read_ca
from fileserver.webhooks.record import WebhookRecord
from fileserver.webhooks.source import current_state
from fileserver.webhooks.state_file import SavedPosition, StateFileError
from raftnode.network.tls.files import TlsFiles

_NOT_PASSED_ON: Final = ("--service", "--json", "--to", "--to-ca", "--to-cert", "--auth-file", "--set-position")
_POLL_SECONDS: Final = 0.5
_SHOWN_LINES: Final = 20
_TRIES_PER_DAY: Final = 3


def install_backup(
    cluster: ClusterAccess, directory: Path, keep: int | None, then: str | None, *, with_keys: bool, as_json: bool
) -> None:
    """Install the present command as the nightly job, and wait for its first backup. Otherwise end the program."""
    with reporting(as_json=as_json) as outcome, explained(), ExitStack() as stack:
        job = jobs.plan_backup(directory.resolve(), [*_arguments(cluster)])
        cluster.apply_login_before_sudo()
        need = Need(cluster, "backup_keys" if with_keys else "backup")
        access = JobAccess(need, job.logins[0], stack)
        job = access.watched(job)
        unit = f"{job.name}.service"
        # A backup doesn't name its cluster, so record which one the job has saved to this directory.
        record = Path(job.logins[0].home, "backed-up")
        subject = f"{access.login.cluster_id} {str(directory.resolve())!a}\n"
        if then:  # A new command must prove now that it works in the sandbox, and not at night.
            subject += f"{sha256(os.fsencode(then)).hexdigest()}\n"
            stack.enter_context(_reporting_command_failure(unit))
        has_run = record.exists() and record.read_text("utf-8") == subject
        if not has_run and _is_saving_cluster(job, access):  # Earlier releases and interrupted commands left no record.
            write_durably(record, subject)
            has_run = True
        if then and keep and not has_run and service.has_failed(unit):
            _refuse_costly_retry(unit, directory, keep, access.version)
        recent = _recent_backup(directory, access.version) if has_run else None
        is_running = service.state(unit).is_starting
        if _is_in_place(job, [access]):
            runs_now = recent is None and not (has_run and is_running)
            outcome.changed = runs_now
            if runs_now:
                with service.restarting(unit):
                    pass
        else:
            runs_now = recent is None or is_running  # A running backup is about to lose its token.
            outcome.changed = True
            _install(job, [access], runs_now=runs_now)
        if runs_now:
            write_durably(record, subject)
            print_warnings(unit)
            print(job.last_line())
        else:
            print(f"{recent} is less than a day old, so no backup was taken" if recent else "a backup is in progress")
            if service.has_failed(unit):
                warn(f"warning: the job's last run has failed: see `journalctl -u {unit}`, and then restart that unit")
        print(f"{job.name}.timer repeats this every night at 02:00 UTC")


@contextmanager
def _reporting_command_failure(unit: str) -> Iterator[None]:
    """If the job's run is only partly done, show what the command of ``--then`` has printed, and exit like the job."""
    try:
        yield
    except service.ServiceFailedError as error:
        if service.exit_status(unit) != Exit.PARTLY_DONE:
            raise
        for line in service.logged(unit, "info")[-_SHOWN_LINES:]:
            warn(line)
        fail(str(error), Exit.PARTLY_DONE)


def _is_saving_cluster(job: jobs.Job, access: JobAccess) -> bool:
    """Return whether the same job is installed for this cluster and hasn't failed, and the cluster was backed up."""
    is_same_job = access.has_same_cluster() and service.is_installed(job.units)
    return is_same_job and access.last_backup is not None and not service.has_failed(f"{job.name}.service")


def _recent_backup(directory: Path, version: int) -> Path | None:
    """Return a backup of this cluster from the last day."""
    with suppress(OSError):  # The directory may be gone, or on a share that shuts root out.
        return Series(directory, warn).recent(_versions_since_restore(version))
    return None


def _versions_since_restore(version: int) -> range:
    """Return the versions that a cluster's own backups can have, since a restore skips many."""
    return range(version - SKIPPED_VERSIONS + 1, version + 1)


def _refuse_costly_retry(unit: str, directory: Path, keep: int, version: int) -> None:
    """Keep a playbook that retries a failing ``--then`` from replacing the earlier nights' backups with today's."""
    try:
        recent, total = Series(directory, warn).count(_versions_since_restore(version))
    except OSError:
        return
    if _TRIES_PER_DAY <= recent < keep <= total:
        fail(
            f"nothing was changed: the job has failed, and {recent} of its backups are less than a day old, so another "
            f"try would make --keep remove an older one. Correct the cause in `journalctl -u {unit}`, and raise --keep"
        )


def install_mount(
    cluster: ClusterAccess, folder: bytes, directory: Path, spool: Path | None, level: str, *, as_json: bool
) -> None:
    """Install the present command as a mount, and wait until it works. Otherwise end the program."""
    with reporting(as_json=as_json) as outcome, explained(), ExitStack() as stack:
        typed = with_spaces(folder.decode())
        job = jobs.plan_mount(directory, spool, [*_arguments(cluster), "--allow-other", "--", typed, str(directory)])
        cluster.apply_login_before_sudo()
        need = Need(cluster, level, folder)
        access = JobAccess(need, job.logins[0], stack)
        jobs.prepare_for_mounts()
        job = access.watched(job)
        outcome.changed = not _is_in_place(job, [access])
        if outcome.changed:
            _install(job, [access])
            print_warnings(f"{job.name}.service")
        print(job.last_line() if outcome.changed else f"already mounted on {directory}")
        print(f"{job.name}.service starts at boot, and lets in all local users as the modes allow")


def install_copy(
    cluster: ClusterAccess, targets: tuple[Address, ...], tls: TlsFiles | None, prefix: str, *, as_json: bool
) -> None:
    """Install the present command as a copy, and wait until the standby has caught up. Otherwise end the program."""
    with reporting(as_json=as_json) as outcome, explained(), ExitStack() as stack:
        to = ",".join(map(str, targets))
        log_format = ["--json"] if as_json else []
        job = jobs.plan_copy(prefix, [*_arguments(cluster), *log_format, f"--to={to}", "--", prefix])
        own_login, standby_login = job.logins
        cluster.apply_login_before_sudo()
        other = target_access(cluster, targets, tls, asks_for_token=True)
        name = encode_prefix(os.fsencode(prefix))
        source = JobAccess(Need(cluster, "read", name), own_login, stack)
        try:
            target = JobAccess(Need(other, "write", name, " in the standby"), standby_login, stack)
        except DeniedError as error:
            fail(f"--to: {error}; put QUINTET_TO_USER=NAME after sudo, with a user who may write to the standby")
        except ClientError as error:
            fail(f"--to: {error}; check the standby's addresses and --to-ca", Exit.NOT_APPLIED)
        if source.login.cluster_id and source.login.cluster_id == target.login.cluster_id:
            fail(f"--to: {to} belongs to the cluster to copy from: use --servers to name that")
        target.require_writer()
        unit = f"{job.name}.service"
        _refuse_second_standby(unit, standby_login, target.login)
        warn_of_missing_settings(source.session, target.session, name)
        job = target.watched(source.watched(job))
        outcome.changed = not _is_in_place(job, [source, target])
        if outcome.changed:
            _install(job, [source, target])
        print(f"{_wait_until_caught_up(unit)}\n{unit} keeps the standby up to date, and starts at boot")
        if outcome.changed:
            print_warnings(unit)
        source.retire_replaced_copy(targets)


def _refuse_second_standby(unit: str, place: jobs.JobLogin, new: Login) -> None:
    """Keep somebody who means to add a standby from cutting off the existing one."""
    with suppress(ValueError):
        old = login_file.load(place.path)
        if old and old.cluster_id != new.cluster_id and service.state(unit).is_running:
            fail(
                f"{unit} already copies these files to another cluster, at {old.servers[0]}: "
                f"run `systemctl stop {unit}` first to replace it, or use another machine for a second standby"
            )


def install_notify(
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
    """Install the present command as a webhook, and wait until it is watching. Otherwise end the program."""
    with reporting(as_json=as_json) as outcome, explained(), ExitStack() as stack:
        job_name = jobs.notify_name(prefix, url)
        files = jobs.notify_files(job_name)
        options = [f"--state={files.state}"]
        copies = {files.url: url, files.authorization: "", files.ca: ""}
        if auth_file:
            options.append(f"--auth-file={files.authorization}")
            copies[files.authorization] = read_authorization(auth_file)
        if ca_file:
            options.append(f"--to-ca={files.ca}")
            copies[files.ca] = read_ca(ca_file)
        job = jobs.plan_notify(job_name, [*_arguments(cluster), *options, "--", prefix])
        cluster.apply_login_before_sudo()
        name = encode_prefix(os.fsencode(prefix))
        access = JobAccess(Need(cluster, "read", name), job.logins[0], stack)
        record = WebhookRecord(access.client, name, key)
        wanted = _position_for_job(record, job_name, files.state, position)
        job = access.watched(job)
        unit = f"{job.name}.service"
        has_copies = all(_text_in(path) == text for path, text in copies.items())
        outcome.changed = wanted is not None or not has_copies or not _is_in_place(job, [access])
        if outcome.changed:
            job.prepare()
            for path, text in copies.items():
                write_durably(path, text, 0o600, is_personal=True)
            if wanted is not None:
                service.stop(unit)
                move_to(files.state, wanted)
            access.hand_over_webhook(record, job)
            _install(job, [access])
            access.retire_replaced_webhooks(record)
        print(f"{_wait_until_caught_up(unit)}\n{unit} posts the changes, and starts at boot")
        for path in filter(None, (auth_file, ca_file)):
            print(f"the job has its own copy of {path}, so repeat this command when that file changes")
        if outcome.changed:
            print_warnings(unit)


def _warn_of_other_webhooks(name: str, start: SavedPosition) -> None:
    """Keep somebody who corrects a URL from missing the events that are waiting for the previous one."""
    for other in jobs.webhooks_beside(name):
        with suppress(StateFileError):
            saved = state_file.load(jobs.notify_files(other).state)
            if saved and saved.cluster_id == start.cluster_id:
                warn(
                    f"warning: {other} has the same prefix and another URL. If the new job replaces it, remove it, and "
                    f"repeat this command with `--set-position {saved.version}` to get the events that it hasn't posted"
                )


def _position_for_job(
    record: WebhookRecord, job_name: str, path: Path, position: int | str | None
) -> SavedPosition | None:
    """Return what the job's state file has to be set to, if anything. Never let a job that works lose its position."""
    try:
        saved = state_file.load(path)
    except StateFileError as error:
        fail(str(error))
    if position is not None:
        wanted = state_at(record.client, record.prefix, position)
        return None if wanted == saved else wanted
    if saved is None:
        state, found = find_start(record)
        if found is None:
            announce_new(record, state.version)
            _warn_of_other_webhooks(job_name, state)
        return state
    current = current_state(record.client, record.prefix)
    if saved.cluster_id != current.cluster_id:
        fail(
            f"the job's position belongs to the cluster {saved.cluster_id}, but this one is {current.cluster_id}: "
            "add `--set-position 0` to report all existing files, or `--set-position now` to skip them"
        )
    return None


def _text_in(path: Path) -> str | None:
    return path.read_bytes().decode(errors="replace") if path.is_file() else None


def _wait_until_caught_up(unit: str) -> str:
    """Show a job's progress, since a first copy may take hours, and return its status once it follows the cluster."""
    state = service.state(unit)
    invocation = state.invocation
    shown = ""
    worked_at = time.monotonic()
    while state.is_running and state.invocation == invocation:
        if state.status.startswith(CAUGHT_UP):
            return state.status
        if not state.status.startswith(RETRYING):
            worked_at = time.monotonic()
        elif time.monotonic() > worked_at + PATIENCE_SECONDS:
            fail(f"{unit} runs, but can't catch up, and keeps {state.status}", Exit.FAILED)
        if state.status != shown:
            shown = state.status
            warn(f"{unit}: {shown} (it continues if you press ^C)")
        time.sleep(_POLL_SECONDS)
        state = service.state(unit)
    raise service.stopped(invocation, unit)


def _arguments(cluster: ClusterAccess) -> Iterator[str]:
    """Yield the present command with its options, which then depend on neither the directory nor the time."""
    context = click.get_current_context()
    yield from (f"--timeout={cluster.timeout_seconds:.1f}", str(context.command.name))
    for option in context.command.params:
        name = option.opts[0]
        value = context.params[str(option.name)]
        is_given = value is not None and value is not False
        if not is_given or not name.startswith("--") or name in _NOT_PASSED_ON:
            continue
        if value is True:
            yield name
        elif isinstance(value, tuple):
            yield from (f"{name}={each}" for each in value)
        elif isinstance(value, Path):
            yield f"{name}={value.resolve()}"
        else:
            yield f"{name}={value}"


def _is_in_place(job: jobs.Job, accesses: Sequence[JobAccess]) -> bool:
    return job.is_in_place() and all(access.is_in_place(job) for access in accesses)


def _install(job: jobs.Job, accesses: Sequence[JobAccess], *, runs_now: bool = True) -> None:
    """Start a job with a login for each of its clusters.

    The command may be killed after any step, so no step takes anything from a job that is running. Its token and its
    permission are revoked last, when it has saved its files and systemd has replaced it.
    """
    job.prepare()
    if warning := job.update_home():
        warn(warning)
    for access in accesses:
        access.grant(job)
    for access in accesses:
        access.save()
    with job.starting(runs_now=runs_now):
        for access in accesses:
            access.revoke_previous()

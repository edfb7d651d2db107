"""``--service`` of ``backup`` and ``mount``: give the job a login that is no admin's, and start it under systemd."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any

import click

from fileserver.cli.common import fail
from fileserver.cli.fs_commands.admin.users import shown_prefix
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.service_option import explained
from fileserver.client import DeniedError
from fileserver.host.durable_file import write_durably
from fileserver.local_cluster import login_file
from fileserver.local_cluster.login_file import Login
from fileserver.model.names import name_of
from fileserver.model.status import ServerStatus
from fileserver.systemd import jobs, service
from raftnode.network.tls.files import TlsContents, TlsFiles


def install_backup(cluster: ClusterAccess, directory: Path, *, with_keys: bool) -> None:
    """Install the present command as the nightly job, and wait for its first backup. Otherwise end the program."""
    with explained():
        job = jobs.plan_backup(directory.resolve(), [*_arguments(cluster)])
        _log_in(cluster, job, "backup_keys" if with_keys else "backup", None)
        print(f"{job.start()}\n{job.name}.timer repeats this every night at 02:00 UTC")


def install_mount(cluster: ClusterAccess, folder: str, directory: Path, spool: Path | None, level: str) -> None:
    """Install the present command as a mount, and wait until it works. Otherwise end the program."""
    with explained():
        job = jobs.plan_mount(directory, spool, [*_arguments(cluster), "--allow-other", "--", folder, str(directory)])
        _log_in(cluster, job, level, name_of(os.fsencode(folder)))
        jobs.allow_others()
        print(f"{job.start()}\n{job.name}.service starts at boot, and lets in all local users as the modes allow")


def _arguments(cluster: ClusterAccess) -> Iterator[str]:
    """Yield the present command with its options, which then depend on neither the directory nor the time."""
    context = click.get_current_context()
    yield from (f"--timeout={cluster.timeout_seconds:.1f}", str(context.command.name))
    for option in context.command.params:
        name = option.opts[0]
        value = context.params[str(option.name)]
        is_given = value is not None and value is not False
        if not is_given or not name.startswith("--") or name == "--service":
            continue
        if value is True:
            yield name
        elif isinstance(value, Path):
            yield f"{name}={value.resolve()}"
        else:
            yield f"{name}={value}"


def _log_in(cluster: ClusterAccess, job: jobs.Job, level: str, prefix: bytes | None) -> None:
    """Stop a job, and store its login: the caller's, or for an admin that of a user with only this permission."""
    cluster.apply_login_before_sudo()
    named = tuple(cluster.known(()).given)
    auth = cluster.act_as_admin()
    permission = f"--{level.replace('_', '-')}"
    if prefix is not None:
        permission += f" {shown_prefix(prefix)}"
    with cluster.connected() as client:
        status = ServerStatus.parse(client.status())
        users = client.users.list()
        user, token = auth if isinstance(auth, tuple) and users else (None, None)
        is_admin = any(each.admin for each in users)  # Only admins can list an admin, and there always is one.
        # Do all that may fail before a job that works is stopped, or loses its token.
        if prefix is not None:
            client.list(prefix, limit=1)
        elif users and not is_admin and not any(getattr(each, level) for each in users):
            fail(f"the job needs a user with {permission}: sign in as one, or as an admin of all files")
        files = _tls_for_job(cluster)
        job.prepare()
        if is_admin:
            user = _user_for(job)
            rights = dict[str, Any]({level: True if prefix is None else [prefix]})
            if user in (each.name for each in users):
                service.stop(*job.units)  # A mount has to save its files before it loses its token.
                client.users.change(user, **rights)
                token = client.users.new_token(user)
            else:
                token = client.users.add(user, **rights)
            print(f"your token isn't stored: the job has the user {user}, with only {permission}", flush=True)
    service.stop(*job.units)
    copy = job.login_path.with_name("client.pem")
    copy.unlink(missing_ok=True)
    if files and files.cert:  # The job can't read the caller's files.
        write_durably(copy, files.cert + files.key, 0o600, is_personal=True)
    tls = None
    authority = None
    if files:
        tls = TlsFiles(copy if files.cert else None)
        authority = files.ca or None
    login = Login(named, tls=tls, user=user, token=token, cluster_id=status.cluster_id)
    login_file.save(login.with_members(status.addresses.values()), authority, job.login_path)


def _tls_for_job(cluster: ClusterAccess) -> TlsContents | None:
    """Read the caller's files, except the certificate of an admin or a server, which is as good as an admin's token."""
    tls = cluster.tls_for(cluster.servers)
    is_admin = cluster.tls is None  # Files that nobody has named are those of this machine's server.
    if cluster.tls and cluster.tls.cert:
        with cluster.client_with(None) as client, suppress(DeniedError):
            is_admin = any(each.admin for each in client.users.list())
    if tls and tls.cert and is_admin:
        tls = cluster.tls = TlsFiles(ca=tls.ca)
        if cluster.status_of(cluster.servers, cluster.timeout_seconds) is None:
            fail("the job needs a client certificate that isn't an admin's or a server's: name one with --cert")
    return tls.read() if tls else None


def _user_for(job: jobs.Job) -> str:
    """Return a name that stays the same. Machines can share a host name, and mustn't replace each other's tokens."""
    digest = sha256(Path("/etc/machine-id").read_bytes() + job.name.encode()).hexdigest()[:6]
    return f"{socket.gethostname()[:24]}-{job.name.removeprefix('quintet-').replace('@', '-')[:32]}-{digest}"

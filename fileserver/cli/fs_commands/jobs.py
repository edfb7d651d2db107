"""``--service`` of ``backup`` and ``mount``: give the job a login that is no admin's, and start it under systemd."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

import click

from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.admin.users import shown_prefix
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.fs_commands.job_logins import is_safe_source
from fileserver.cli.service_option import explained
from fileserver.client import Client, DeniedError
from fileserver.client.access.users import User
from fileserver.client.options import setting
from fileserver.host.durable_file import write_durably
from fileserver.local_cluster import login_file
from fileserver.local_cluster.login_file import Login
from fileserver.local_cluster.registry import login_path
from fileserver.model.names import name_of
from fileserver.model.status import ServerStatus
from fileserver.systemd import jobs
from raftnode.network.tls.files import TlsContents, TlsFiles

_OVERLAP_SECONDS: Final = 10 * 365 * 24 * 3600
"""How long the previous job's token stays valid if the command is interrupted and never repeated."""


def install_backup(cluster: ClusterAccess, directory: Path, *, with_keys: bool) -> None:
    """Install the present command as the nightly job, and wait for its first backup. Otherwise end the program."""
    with explained():
        job = jobs.plan_backup(directory.resolve(), [*_arguments(cluster)])
        _install(cluster, job, "backup_keys" if with_keys else "backup", None)
        print(f"{job.last_line()}\n{job.name}.timer repeats this every night at 02:00 UTC")


def install_mount(cluster: ClusterAccess, folder: str, directory: Path, spool: Path | None, level: str) -> None:
    """Install the present command as a mount, and wait until it works. Otherwise end the program."""
    with explained():
        job = jobs.plan_mount(directory, spool, [*_arguments(cluster), "--allow-other", "--", folder, str(directory)])
        _install(cluster, job, level, name_of(os.fsencode(folder)))
        print(f"{job.last_line()}\n{job.name}.service starts at boot, and lets in all local users as the modes allow")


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


def _install(cluster: ClusterAccess, job: jobs.Job, level: str, prefix: bytes | None) -> None:
    """Start a job with a login: the caller's, or for an admin that of a user with only this permission.

    The command may be killed after any step, so no step takes anything from a job that is running. Its token and its
    permission are revoked last, when it has saved its files and systemd has replaced it.
    """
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
        # Do all that may fail before a job that works is replaced.
        if prefix is not None:
            client.list(prefix, limit=1)
        elif users and not is_admin and not any(getattr(each, level) for each in users):
            fail(f"the job needs a user with {permission}: sign in as one, or as an admin of all files")
        files = _tls_for_job(cluster)
        job.prepare()
        if prefix is not None:
            jobs.allow_others()
            jobs.exempt_from_needrestart()
        job = _with_sources(job, cluster, None if is_admin else user)
        rights = dict[str, Any]({level: True if prefix is None else [prefix]})
        previous = None
        if is_admin:
            user = _user_for(job)
            previous = next((each for each in users if each.name == user), None)
            token = _extend(client, previous, rights) if previous else client.users.add(user, **rights)
            print(f"your token isn't stored: the job has the user {user}, with only {permission}", flush=True)
            if _source_of_token(cluster) == _login_of_caller():
                logout = command_line("logout")
                warn(f"warning: an admin's login remains in {_login_of_caller()}; remove it with {logout}")
        login = Login(named, user=user, token=token, cluster_id=status.cluster_id)
        certificate = job.login_path.with_name("client.pem")
        _save(login.with_members(status.addresses.values()), files, certificate, job.login_path)
        with job.starting():
            if previous:
                client.users.new_token(previous.name, token=token)  # Setting the current token revokes all others.
                client.users.change(previous.name, **rights)
            if not (files and files.cert):
                certificate.unlink(missing_ok=True)


def _extend(client: Client, user: User, rights: dict[str, Any]) -> str:
    """Give a user these rights and a new token in addition to the current ones, and return the token."""
    client.users.change(
        user.name,
        read={*user.read, *rights.get("read", ())},
        write={*user.write, *rights.get("write", ())},
        backup=user.backup or "backup" in rights,
        backup_keys=user.backup_keys or "backup_keys" in rights,
    )
    return client.users.new_token(user.name, keep_old_seconds=_OVERLAP_SECONDS)


def _save(login: Login, files: TlsContents | None, certificate: Path, path: Path) -> None:
    """Store a login with copies of the caller's TLS files, which the job can't read."""
    if files is None:
        login_file.save(login, None, path)
        return
    tls = TlsFiles()
    if files.cert:
        write_durably(certificate, files.cert + files.key, 0o600, is_personal=True)
        tls = TlsFiles(certificate)
    login_file.save(login._replace(tls=tls), files.ca or None, path)


def _with_sources(job: jobs.Job, cluster: ClusterAccess, user: str | None) -> jobs.Job:
    """Return the job with units that watch the source of its CA, and that of this user's token."""
    sources = {"--ca-from": _source_of_authority(cluster)}
    arguments = ["refresh"]
    if user:
        sources["--token-from"] = _source_of_token(cluster)
        arguments.append(f"--token-of={user}")
    watched = []
    for option, source in sources.items():
        if source is None:
            continue
        path = Path(os.path.abspath(source))
        if is_safe_source(path):
            watched.append(path)
            arguments.append(f"{option}={path}")
        else:
            warn(f"the job ignores later changes of {path}, which is temporary or can be replaced by other users")
    return job.watching(watched, arguments) if watched else job


def _source_of_authority(cluster: ClusterAccess) -> Path | None:
    tls = cluster.tls_for(cluster.servers)
    if tls is None or tls.ca is None:
        return None
    if cluster.login and cluster.login.tls and cluster.login.tls.ca == tls.ca:
        return _login_of_caller()  # Each login stores its CA under a new name.
    return tls.ca


def _source_of_token(cluster: ClusterAccess) -> Path | None:
    if cluster.token_file:
        return None if cluster.token_file == "-" else Path(cluster.token_file)
    if cluster.login and cluster.login.user == cluster.user and not setting("token"):
        return _login_of_caller()
    return None


def _login_of_caller() -> Path:
    if login_path().exists():
        return login_path()
    return login_path(os.path.expanduser(f"~{os.environ.get('SUDO_USER', '')}/.config"))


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

"""Keep the addresses, the CA and the token in a job's login up to date with the files that they came from."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import click

from fileserver.cli.common import PathOption, fail
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.service_option import explained
from fileserver.client import Client, ClientError, NotAppliedError
from fileserver.client.options import read_secret
from fileserver.config import Address, ConfigError, load_config
from fileserver.local_cluster import login_file
from fileserver.local_cluster.login_file import Login
from fileserver.local_cluster.registry import login_path
from fileserver.model.health.status import ServerStatus
from fileserver.platforms import probes
from fileserver.systemd import service
from fileserver.systemd.jobs import config_beside
from fileserver.systemd.ownership import USER
from raftnode.network.tls.files import TlsFiles

_CHECK_SECONDS: Final = 10.0
_PROBE_SECONDS: Final = 3.0


def is_safe_source(path: Path) -> bool:
    """Return whether this is a lasting file that only root, the caller and the machine's server can replace."""
    if path.is_relative_to("/dev") or path.is_relative_to("/proc") or not str(path).isprintable():
        return False
    trusted = {"root", USER, os.environ.get("SUDO_USER")}
    with suppress(OSError, KeyError):
        for each in (path, *path.parents, *path.resolve().parents):
            mode = each.stat().st_mode
            is_shared = mode & stat.S_IWGRP and each.group() not in trusted
            if each.owner() not in trusted or is_shared or mode & stat.S_IWOTH:
                return False
        return probes.is_file(path)
    return False


@click.command(hidden=True)
@click.option("--ca-from", type=PathOption(path_type=Path), metavar="FILE", help="The CA, or a login.")
@click.option("--token-from", type=PathOption(path_type=Path), metavar="FILE", help="The token, or a login.")
@click.option("--token-of", metavar="NAME", help="Take the token only from a login of this user.")
@click.argument("units", nargs=-1)
def refresh(ca_from: Path | None, token_from: Path | None, token_of: str | None, units: Sequence[str]) -> None:
    """Copy a new address, CA or token into a job's login, and start its failed UNITS. --service installs this."""
    steps = [
        partial(_refresh_cluster, ca_from, units),
        partial(_refresh_authority, ca_from),
        partial(_refresh_token, token_from, token_of),
        partial(_refresh_addresses, ca_from or token_from),
    ]
    with explained(), explained_errors():
        try:
            # systemd doesn't watch the files while this runs, so look again after each change.
            while _changes_anything(steps):
                service.start_failed(*units)
        except (ValueError, ConfigError) as error:
            fail(str(error))


def _changes_anything(steps: Sequence[Callable[[], bool]]) -> bool:
    """Run steps until one changes the login. A failure counts only if none does, since a later step may cure it."""
    failures = []
    for step in steps:
        try:
            if step():
                return True
        except ClientError as error:
            failures.append(error)
    if failures:
        raise failures[0]
    return False


def _refresh_addresses(source: Path | None) -> bool:
    """Store a new address at which the job's cluster answers, and return whether there was one."""
    login = _own_login()
    offered = _addresses_in(source, login)
    if not offered or {*offered} <= {*login.servers}:
        return False
    with _as_job():
        # Running jobs follow changes of members by themselves, so only a job that has lost its cluster needs help.
        if _status_at(login.servers, login):
            if {*offered}.isdisjoint((*login.servers, *login.removed)) and not _status_at(offered, login):
                raise NotAppliedError(f"the job's cluster hasn't moved to {offered[0]} yet")
            return False
        for address in offered:
            if address not in login.servers and (status := _status_at([address], login)):
                moved = _own_login().with_members(status.addresses.values())
                login_file.save(moved._replace(named=(address,)))
                print(f"the cluster has moved to {address}")
                return True
    raise NotAppliedError(f"the job's cluster answers neither at its old addresses nor at {offered[0]}")


def _addresses_in(source: Path | None, own: Login) -> Sequence[Address]:
    if source is None:
        return ()
    if _is_login(source):
        original = _login_for_same_cluster(source, own)
        return original.servers if original else ()
    config = config_beside(source)
    return [each.client for each in load_config(config).servers] if config else ()


def _status_at(servers: Sequence[Address], login: Login) -> ServerStatus | None:
    """Return the status of the first server that belongs to the login's cluster. None of them gets the token."""
    for server in servers:
        with suppress(ClientError), Client([server], timeout_seconds=_PROBE_SECONDS, tls=login.tls) as client:
            status = ServerStatus.parse(client.status())
            if status.cluster_id == login.cluster_id:
                return status
    return None


def _refresh_cluster(source: Path | None, units: Sequence[str]) -> bool:
    """Follow a login to a cluster that has taken over all of the job's servers, and return whether there was one.

    That happens after a restore on the same machines. A staging copy accepts the job's token too, but runs elsewhere.
    """
    login = _own_login()
    new = login_file.load(source) if source and _is_login(source) else None
    if new is None or new.cluster_id == login.cluster_id or (new.tls is None) != (login.tls is None):
        return False
    if not login.members or not {*login.members} <= {*new.members}:
        return False
    # The members may be reachable only through published ports, as under Compose.
    shared = login._replace(named=tuple(each for each in login.named if each in new.named))
    authority = TlsFiles(ca=new.tls.ca).read().ca if new.tls else None
    with _as_job(), _trusting(login, authority) as tls:
        adopted = login._replace(cluster_id=new.cluster_id)
        status = _status_at(shared.servers, adopted._replace(tls=tls))
        if status is None:
            return False
        auth = (login.user, login.token) if login.user and login.token else None
        _check(shared, tls, auth)  # This fails until the restore has brought the job's user back.
        login_file.save(adopted, authority)
    print(f"switched to the cluster {new.cluster_id}, as {source} has")
    if units and login.cluster_id not in status.predecessors:  # Running jobs follow only a successor.
        service.run("systemctl", "try-restart", "--no-block", *units)
    return True


@contextmanager
def _trusting(login: Login, authority: str | None) -> Iterator[TlsFiles | None]:
    """Yield the login's TLS files with another CA."""
    if login.tls is None or authority is None:
        yield None
        return
    with TemporaryDirectory() as directory:
        candidate = Path(directory, "ca.pem")
        candidate.write_text(authority, "utf-8")
        yield TlsFiles(login.tls.cert, login.tls.key, candidate)


def _refresh_authority(source: Path | None) -> bool:
    """Store a changed CA if it verifies the job's servers, and return whether there was one."""
    login = _own_login()
    if source and _is_login(source):
        original = _login_for_same_cluster(source, login)
        if original is None or original.tls is None:
            return False
        source = original.tls.ca
    if source is None or not probes.exists(source) or login.tls is None:
        return False
    authority = TlsFiles(ca=source).read().ca
    with _as_job(), _trusting(login, authority) as tls:
        if authority == login.tls.read().ca:
            return False
        _check(login, tls, None)
        login_file.save(_own_login(), authority)
    print(f"copied the CA from {source}")
    return True


def _refresh_token(source: Path | None, user: str | None) -> bool:
    """Store a changed token if the cluster accepts it for the job's user, and return whether there was one."""
    login = _own_login()
    if source is None or not probes.exists(source) or user is None or login.user != user:
        return False
    if _is_login(source):
        original = _login_for_same_cluster(source, login)
        if original is None or original.user != user:
            return False
        token = original.token
    else:
        token = read_secret(str(source))
    if not token or token == login.token:
        return False
    with _as_job():
        _check(login, login.tls, (user, token))
        login_file.save(_own_login()._replace(user=user, token=token))
    print(f"copied the token from {source}")
    return True


def _own_login() -> Login:
    login = login_file.load()
    if login is None:
        raise click.UsageError("there is no login to keep up to date")
    return login


def _is_login(source: Path) -> bool:
    return source.name == login_path().name


def _login_for_same_cluster(source: Path, own: Login) -> Login | None:
    found = login_file.load(source)
    if found is None or found.cluster_id != own.cluster_id:
        return None
    return found


def _check(login: Login, tls: TlsFiles | None, auth: tuple[str, str] | None) -> None:
    with Client(login.servers, timeout_seconds=_CHECK_SECONDS, tls=tls, auth=auth) as client:
        client.status()


@contextmanager
def _as_job() -> Iterator[None]:
    """Drop root's access to files during the block, since the job can put any path into its login."""
    user = os.geteuid()
    group = os.getegid()
    owner = login_path().parent.stat()
    os.setegid(owner.st_gid)
    os.seteuid(owner.st_uid)
    try:
        yield
    finally:
        os.seteuid(user)
        os.setegid(group)

"""Keep the CA and the token in a job's login up to date with the files that ``--service`` copied them from."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import click

from fileserver.cli.common import PathOption, fail
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.service_option import explained
from fileserver.client import Client
from fileserver.client.options import read_secret
from fileserver.local_cluster import login_file
from fileserver.local_cluster.login_file import Login
from fileserver.local_cluster.registry import login_path
from fileserver.systemd import service
from fileserver.systemd.ownership import USER
from raftnode.network.tls.files import TlsFiles

_CHECK_SECONDS: Final = 10.0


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
        return path.is_file()
    return False


@click.command(hidden=True)
@click.option("--ca-from", type=PathOption(path_type=Path), metavar="FILE", help="The CA, or a login.")
@click.option("--token-from", type=PathOption(path_type=Path), metavar="FILE", help="The token, or a login.")
@click.option("--token-of", metavar="NAME", help="Take the token only from a login of this user.")
@click.argument("units", nargs=-1)
def refresh(ca_from: Path | None, token_from: Path | None, token_of: str | None, units: Sequence[str]) -> None:
    """Copy a rotated CA or token into a job's login, and start its failed UNITS. --service installs this."""
    with explained(), explained_errors():
        try:
            # systemd doesn't watch the files while this runs, so look again after each change.
            while _refresh_authority(ca_from) or _refresh_token(token_from, token_of):
                service.start_failed(*units)
        except ValueError as error:
            fail(str(error))


def _refresh_authority(source: Path | None) -> bool:
    """Store a changed CA if it verifies the job's servers, and return whether there was one."""
    login = _own_login()
    if source and _is_login(source):
        original = _login_for_same_cluster(source, login)
        if original is None or original.tls is None:
            return False
        source = original.tls.ca
    if source is None or not source.exists() or login.tls is None:
        return False
    authority = TlsFiles(ca=source).read().ca
    with _as_job(), TemporaryDirectory() as directory:
        if authority == login.tls.read().ca:
            return False
        candidate = Path(directory, "ca.pem")
        candidate.write_text(authority, "utf-8")
        _check(login, TlsFiles(login.tls.cert, login.tls.key, candidate), None)
        login_file.save(_own_login(), authority)
    print(f"copied the CA from {source}")
    return True


def _refresh_token(source: Path | None, user: str | None) -> bool:
    """Store a changed token if the cluster accepts it for the job's user, and return whether there was one."""
    login = _own_login()
    if source is None or not source.exists() or user is None or login.user != user:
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

"""How ``bin/fs copy`` reaches the cluster after ``--to``, which must never see the source's token."""

from __future__ import annotations

from pathlib import Path

from fileserver.backup.missing_settings import missing_settings
from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.client import ClientError
from fileserver.client.options import setting
from fileserver.client.session import Session, run
from fileserver.config import Address
from raftnode.network.tls.files import TlsFiles


def target_access(
    source: ClusterAccess, servers: tuple[Address, ...], tls: TlsFiles | None, *, asks_for_token: bool = False
) -> ClusterAccess:
    """Return the access that the options and variables describe, or in a service that of its stored login."""
    target = ClusterAccess(
        servers,
        is_guess=False,
        timeout_seconds=source.timeout_seconds,
        tls=None,
        user=None,
        token_file=setting("to-token-file"),
        token_variable="to-token",
    )
    if stored := setting("to-login"):
        target.is_guess = True  # All servers that the unit names may have been replaced.
        target.own_login_path = Path(stored)
        target.apply_login(target.own_login_path)
        if target.login is None:
            fail(f"{stored} has no login for the standby: run copy with --service again")
        return target
    target.tls = tls or source.tls
    if asks_for_token or target.token_file or setting("to-token"):
        target.user = setting("to-user")
    return target


def warn_of_missing_settings(source: Session, target: Session, prefix: bytes) -> None:
    """Say what a failover would lack. That is only advice, so it never fails the command."""
    try:
        lines = run(missing_settings(source, target, prefix))
    except ClientError as error:
        lines = [f"warning: the clusters' settings couldn't be compared: {error}"]
    for line in lines:
        warn(line)

"""Stops a job that its cluster has locked out, so that a supervisor sees the failure.

Jobs retry every error, because outages pass. A revoked token, a lost permission or an untrusted certificate doesn't
pass, and an idle job might not even notice it. So a thread checks the job's access with a client of its own.
"""

from __future__ import annotations

import os
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NoReturn

from fileserver.cli.common import warn
from fileserver.cli.fs_commands import rotation
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.client import Client, ClientError, DeniedError
from fileserver.client.options import ClientOptions
from fileserver.client.session import CertificateRefusedError, Session, run
from fileserver.host.process.exit_status import Exit
from fileserver.model.errors import Reason
from fileserver.model.queries import GetStatus, ListFiles

CHECK_SECONDS = 10.0
_REQUEST_SECONDS: Final = 5.0


def exit_now(message: str) -> NoReturn:
    """Exit from any thread. This is for jobs that can be killed at any point without harm."""
    warn(message)
    os._exit(Exit.UNUSABLE)


@contextmanager
def watching_access(
    options: ClientOptions, prefix: bytes | None, stop: Callable[[str], object] = exit_now
) -> Iterator[None]:
    """Call ``stop`` with an explanation, from another thread, if the client is locked out during the block.

    The job needs to list ``prefix``, an escaped name. Without one, only the certificates are checked.
    """
    finished = threading.Event()

    def watch() -> None:
        message = _wait_for_lockout(options, prefix, finished)
        if message is not None and not finished.is_set():
            stop(message)

    if options.auth is not None or options.tls is not None:
        threading.Thread(target=watch, name="watchdog", daemon=True).start()
    try:
        yield
    finally:
        finished.set()


@contextmanager
def staying_connected(cluster: ClusterAccess, client: Client, prefix: bytes) -> Iterator[None]:
    """Keep the members in a cluster's login up to date, and exit if that cluster locks the job out."""
    finished = threading.Event()
    following = cluster.follow_members(client.session, until=finished.is_set)
    threading.Thread(target=run, args=(following,), name="members", daemon=True).start()
    try:
        with watching_access(cluster.client_options(), prefix):
            yield
    finally:
        finished.set()


def _wait_for_lockout(options: ClientOptions, prefix: bytes | None, finished: threading.Event) -> str | None:
    """Return why the job can't continue; None if it finishes first."""
    session = options.blocking_session()
    # Only a new connection tests the certificates. Signing in on each of those would flood the audit log.
    anonymous = Session(session.driver, options.servers, options.timeout_seconds)
    refused_since: float | None = None
    try:
        while not finished.wait(CHECK_SECONDS):
            try:
                if options.tls is not None:
                    run(anonymous.call(GetStatus(), _REQUEST_SECONDS))
                    anonymous.close_idle()
                if prefix is not None:
                    run(session.call(ListFiles(prefix, limit=1), _REQUEST_SECONDS))
            except ClientError as error:
                if error.reason is Reason.WRONG_TOKEN:  # The session has already waited for a token that can change.
                    return f"giving up on {options.servers[0]}: {error}; start again with a valid token"
                if error.reason is Reason.USER_EXPIRED:
                    return f"giving up on {options.servers[0]}: {error}"
                if not _is_refusal(error):
                    refused_since = None
                elif refused_since is None:
                    refused_since = time.monotonic()
                elif time.monotonic() >= refused_since + rotation.GRACE_SECONDS:
                    return f"giving up after {rotation.GRACE_SECONDS:g} s without access: {error}"
            else:
                refused_since = None
    finally:
        session.close_idle()
    return None


def _is_refusal(error: BaseException | None) -> bool:
    """Return whether an error is due to permissions or certificates, rather than an outage."""
    while error is not None:
        if isinstance(error, DeniedError | CertificateRefusedError | ssl.SSLCertVerificationError):
            return True
        error = error.__cause__
    return False

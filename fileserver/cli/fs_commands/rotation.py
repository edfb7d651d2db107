"""Lets a long-running command pick up a rotated token, or the CA of a new login."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import attrs

from fileserver.cli.common import warn
from fileserver.client.options import read_secret
from fileserver.client.session import RenewableAuth
from fileserver.config import Address
from raftnode.network.tls.files import TlsContents, TlsFiles

GRACE_SECONDS = 150.0
"""How long new credentials may take to arrive. Kubernetes updates a mounted Secret up to two minutes late."""


class RotatingToken(RenewableAuth):
    """A token that is reread only when the cluster refuses it, so a half-written file can't displace a valid one."""

    def __init__(self, user: str, token: str, source: str, read: Callable[[], str | None], *, waits: bool) -> None:
        """``read`` returns the token that is now in the file ``source``, if any. ``waits`` enables the grace period."""
        self._user: Final = user
        self._token = token
        self._source: Final = source
        self._read: Final = read
        self._waits: Final = waits
        self._has_worked = False
        self._refused_since: float | None = None
        self._is_waiting = False
        self._deadline = math.inf
        self._mutex: Final = threading.Lock()

    def __call__(self, server: Address) -> tuple[str, str]:
        """Return the user and the current token."""
        return self._user, self._token

    def note_sign_in(self, token: str, *, is_accepted: bool) -> None:
        """Start or stop the grace period."""
        with self._mutex:
            if token != self._token:  # Servers delay refusals, so this one may concern the previous token.
                return
            if is_accepted:
                if self._is_waiting:
                    warn(f"signed in again as {self._user}")
                self._has_worked = True
                self._is_waiting = False
                self._refused_since = None
            elif self._refused_since is None:
                self._refused_since = time.monotonic()

    def limit_wait(self, seconds: float) -> None:
        """Stop waiting for a new token this long from now, even if the grace period isn't over."""
        self._deadline = min(self._deadline, time.monotonic() + seconds)

    def renew(self) -> bool:
        """Reread the token, and return whether another attempt may succeed."""
        with self._mutex:
            token = self._read()
            if token and token != self._token and token.split() == [token]:
                self._token = token
                self._refused_since = None
            if self._refused_since is None:
                return True
            if not self._waits:
                return False
            if not self._has_worked:  # A token that is wrong from the start is a mistake, and not a rotation.
                return False
            if not self._is_waiting:
                self._is_waiting = True
                waiting = f"waiting up to {GRACE_SECONDS:g} s for a new one in {self._source}"
                warn(f"the cluster refuses the token of {self._user}: {waiting}")
            return time.monotonic() < min(self._refused_since + GRACE_SECONDS, self._deadline)


def token_in(file: str) -> str | None:
    """Return the token in a file; None if it can't be read at the moment."""
    with suppress(ValueError):
        return read_secret(file)
    return None


@attrs.frozen
class LoginTls(TlsFiles):
    """The certificate files of the current login. Each login stores its CA under a different name."""

    current: Callable[[], TlsFiles] = attrs.field(kw_only=True)

    def read(self) -> TlsContents:
        """Read the files. Raises CertificateError."""
        return self.current().read()

    def stamp(self) -> tuple[object, ...]:
        """Return a value that changes with the files."""
        return self.current().stamp()

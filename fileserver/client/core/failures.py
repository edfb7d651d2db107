"""Why an attempt at a request failed, if another server may do better. Callers never see an `AttemptError`."""

from __future__ import annotations

import math

from fileserver.client.errors import ClientError, NotAppliedError, OutcomeUnknownError
from fileserver.config import Address
from fileserver.model.errors import Error


class UntrustedClusterError(NotAppliedError):
    """Every attempt ended in an `UntrustedServerError`."""


class TrustWarning:
    """Tells a program once that its watch or waiter is stuck. They keep retrying, since a new CA file cures that."""

    _is_logged = False

    def log_if_untrusted(self, error: Exception) -> None:
        """Log the first `UntrustedClusterError`."""
        if isinstance(error, UntrustedClusterError) and not self._is_logged:
            import logging  # noqa: PLC0415 - it takes time, and few programs need it

            self._is_logged = True
            logging.getLogger("fileserver.client").warning("still retrying, but no server is trusted: %s", error)


class AttemptError(Exception):
    """The request can be sent again."""

    importance = 3
    """The error with the highest importance is reported in the end."""
    patience_seconds = math.inf
    """How long after the first attempt it is worth trying again, if this is the error to report."""
    error: Error | None = None
    """The server's reply, if there is one."""

    def __init__(
        self, why: str, *, pause_seconds: float = 0.0, redirect: Address | None = None, maybe_applied: bool = False
    ) -> None:
        super().__init__(why)
        self.pause_seconds = pause_seconds
        self.redirect = redirect
        """The server to ask next."""
        self.maybe_applied = maybe_applied
        """Whether the server may have executed the request, or still does."""

    @property
    def is_server_at_fault(self) -> bool:
        """Whether new connections should avoid the server for a while."""
        return self.redirect is None and not isinstance(self, BatchCutShortError)

    def final(self) -> ClientError:
        """Return the exception for the caller, if there won't be another attempt."""
        exception: ClientError
        if self.maybe_applied:
            exception = OutcomeUnknownError(f"it isn't known whether the change was made: {self}")
        else:
            exception = NotAppliedError(str(self))
        exception.error = self.error
        return exception


class OutOfSpaceError(AttemptError):
    """Disks or memory are full. A leader without space needs a few seconds to hand over to another server."""

    patience_seconds = 7.0


class RefusedForSpaceError(OutOfSpaceError):
    """A server received the request, or its beginning, and refused it for lack of space."""


class TokenPendingError(AttemptError):
    """The server has refused the token, but a new one has arrived or is expected."""


class DamagedContentError(AttemptError):
    """The server has no intact copy of a file, and has just asked all the others for one."""

    patience_seconds = 2.0


class NoReplyError(AttemptError):
    """The connection broke, or the server was silent for too long."""

    importance = 2


class NotAServerError(NoReplyError):
    """Something else replied, such as a web server."""

    patience_seconds = 2.0


class UntrustedServerError(NotAServerError):
    """The server's certificate is invalid, for a reason other than its dates."""


class CertificateRefusedError(NotAServerError):
    """The server wants a client certificate, or another one. It hasn't read any request."""

    patience_seconds = 0.0


class NoConnectionError(AttemptError):
    """The server didn't accept a connection."""

    importance = 0
    patience_seconds = 2.0


class SlowSetupError(NoConnectionError):
    """The lookup of the server's name, or the TLS handshake, hasn't finished in time."""

    importance = 1
    patience_seconds = math.inf


class OtherClusterError(AttemptError):
    """The server isn't known to belong to the client's cluster, and has got no request."""

    importance = 1
    patience_seconds = 2.0


class LateReplyError(NoReplyError):
    """The server was silent for too long, although the connection didn't break. It may only be slow."""


class BatchCutShortError(AttemptError):
    """The server closed the connection after refusing an earlier request. That is no failure of the server."""

    importance = 0


class QueuedTooLongError(AttemptError):
    """The request's time ran out while it waited for others of the same client."""

    importance = 0


def raise_if_from_alarm(error: OSError) -> None:
    """Re-raise an error that came from the program's handler of SIGALRM.

    Such handlers often raise TimeoutError. If that passed for a socket's timeout, the call would simply continue.
    """
    import signal  # noqa: PLC0415 - it takes time, and only failures need it

    alarm = getattr(signal, "SIGALRM", None)
    if alarm is None:  # Windows has no such signal.
        return
    handler_code = getattr(signal.getsignal(alarm), "__code__", None)
    trace = error.__traceback__
    while trace is not None:
        if trace.tb_frame.f_code is handler_code:
            raise error
        trace = trace.tb_next

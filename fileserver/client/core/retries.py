"""When a request is sent again, how soon, and when to give up.

After an :class:`AttemptError` the request goes to another server at once: it wasn't executed, or it only reads, or
the cluster recognises it. A *round* is as many failures as there are servers. A pause follows each round, and doubles
from round to round. The client gives up when:

* the timeout leaves too little time for another attempt;
* waiting is unlikely to help, as when every server refuses connections (`AttemptError.patience_seconds`), unless the
  change may have been applied;
* large content has twice been refused for lack of space; or
* the session's ``retry`` argument forbids another attempt.

The caller then gets OutcomeUnknownError if any attempt may have applied the change. Otherwise it gets a NotAppliedError
for the failure that says most about the cause.

A server that is silent may be frozen or cut off, so another one is asked after a second. But the whole cluster may be
slow, and every repetition would make it slower. So a client is more patient after each late reply.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from fileserver.client.core.driver import Driver
from fileserver.client.core.failures import (
    AttemptError,
    BatchCutShortError,
    LateReplyError,
    NoConnectionError,
    OtherClusterError,
    RefusedForSpaceError,
    UntrustedClusterError,
    UntrustedServerError,
)
from fileserver.client.errors import ClientError, UnreachableError
from fileserver.config import Address
from fileserver.model.errors import Reason

PATIENCE_SECONDS = 0.8
"""How long a server may take to show that it works, and how long it may be silent after that."""
_LOCAL_REASONS = (
    Reason.NEEDS_UPGRADE,
    Reason.UNRELEASED,
    Reason.CONTENT_TOO_LARGE,
    Reason.TRANSACTION_TOO_LARGE,
    Reason.TRANSACTION_TOO_LONG,
    Reason.BAD_SYNTAX,
    Reason.INCOMPLETE_REQUEST,
    Reason.MISPLACED_REQUEST,
    Reason.MEMBERS_REFUSED,
    Reason.LEADER_REFUSED,
    Reason.JOIN_REFUSED,
)
"""Refusals that depend on one server's release, configuration or state, and so don't settle an earlier attempt."""
_PATIENCE_GROWTH = 4.0
_PAUSE_SECONDS_MIN = 0.05
_PAUSE_SECONDS_MAX = 1.0
_REFUSED_UPLOADS_MAX = 2
"""How often large content is offered to servers that have no room for it. Each attempt may fill their disks.

The second one is for another server with a larger disk, or for a new leader.
"""
_LAST_ATTEMPT_SECONDS = 1.0
_LAST_ATTEMPT_FRACTION = 0.1
"""No attempt begins with less time left than `_LAST_ATTEMPT_SECONDS` or this fraction of the timeout,
whichever is shorter.
"""


class Patience:
    """How long to wait for a reply before another server is asked: longer if the cluster has been slow."""

    def __init__(self) -> None:
        self.seconds = PATIENCE_SECONDS

    def learn(self, reply_seconds: float) -> None:
        """Take into account how long a reply took."""
        if self.seconds != PATIENCE_SECONDS or 2 * reply_seconds > PATIENCE_SECONDS:  # This is rare, and `max` is slow.
            self.seconds = max(PATIENCE_SECONDS, 2 * reply_seconds, self.seconds / 2)


class Retries:
    """The attempts at one request."""

    # Most requests need one attempt, so these are only set after a failure.
    redirect: Address | None = None
    """The server to ask next."""
    token: str | None = None
    """The `Connection.token` of the last attempt."""
    has_signed_in_again = False
    """Whether the request was already retried because a server asked it to sign in."""
    _last_redirect: Address | None = None
    _failures = 0
    _untrusted_certificates = 0
    _late_replies = 0
    _refused_uploads = 0
    _asked_pause_seconds = math.inf
    """The shortest pause that a server of this round has asked for."""
    _reported: AttemptError = NoConnectionError("")
    """The error to raise in the end."""
    _unsettled: AttemptError | None = None
    """The latest failure after which the change may have been applied. Only a reply can settle that."""

    def __init__(
        self, driver: Driver, servers: Sequence[Address], timeout_seconds: float, patience: Patience, is_long: bool
    ) -> None:
        self.servers = servers
        self.is_long = is_long
        """Whether the request can take the servers seconds."""
        self._driver = driver
        self._patience = patience
        self._timeout_seconds = timeout_seconds
        self._started_at = driver.now()
        self.deadline = self._started_at + timeout_seconds
        self._patience_max = timeout_seconds / 2 if len(servers) > 1 else timeout_seconds
        """A short timeout has to be enough for two servers."""

    @property
    def check_until(self) -> float:
        """The time by which the next server has to show that it works."""
        patience_seconds = min(PATIENCE_SECONDS, self._patience_max) * 2.0 ** min(self._rounds, 10)
        return min(self._driver.now() + patience_seconds, self.deadline)

    @property
    def silence_seconds(self) -> float:
        """How long a server that works may be silent."""
        patience_seconds = min(self._patience.seconds, self._patience_max) * _PATIENCE_GROWTH**self._late_replies
        return min(patience_seconds, self.deadline - self._driver.now())

    @property
    def left_seconds(self) -> float:
        """How long it is until the timeout."""
        return self.deadline - self._driver.now()

    @property
    def maybe_applied(self) -> bool:
        """Whether an attempt that failed may have made the change."""
        return self._unsettled is not None

    def extend(self, progress_seconds: float) -> None:
        """Don't count time in which content flowed or the queue advanced: the timeout is for time without progress."""
        self.deadline += progress_seconds

    def restart(self) -> None:
        """Grant the whole timeout again."""
        self._started_at = self._driver.now()
        self.deadline = self._started_at + self._timeout_seconds

    def may_succeed_elsewhere(self, error: ClientError) -> bool:
        """Return whether a refusal may hold only for this server.

        It may not have applied the cluster's upgrade yet. Or its `max_file_bytes` may be lower than that of a server
        which is still executing an earlier attempt. A refusal without a known code could be one of these.
        """
        if error.reason is Reason.UPGRADING:
            return True
        return self._unsettled is not None and error.reason in (*_LOCAL_REASONS, Reason.OTHER)

    def pause_after(self, failure: AttemptError, *, is_final: bool = False) -> float:
        """Return how many seconds to wait before the next attempt. With ``is_final``, give up instead.

        Raises:
            NotAppliedError: there won't be another one.
            OutcomeUnknownError: there won't be another one, and an earlier one may have made the change.
        """
        if failure.maybe_applied:
            self._unsettled = failure
        if is_final:
            raise (self._unsettled or failure).final() from failure
        if isinstance(failure, BatchCutShortError) and self.left_seconds > 0:
            return 0.0
        self._record(failure)
        pause_seconds = 0.0
        is_end_of_round = self._failures % len(self.servers) == 0
        if is_end_of_round and failure.redirect is None:
            pause_seconds = max(self._asked_pause_seconds, self._backoff_seconds())
            self._asked_pause_seconds = math.inf
        next_start = self._driver.now() + pause_seconds
        is_out_of_space = self._refused_uploads >= _REFUSED_UPLOADS_MAX
        if self._is_too_late(next_start) or self._is_hopeless(next_start) or is_out_of_space:
            raise self._final_error() from failure
        return pause_seconds

    def _record(self, failure: AttemptError) -> None:
        """Count a failure, and note the redirect or the pause that the server has asked for."""
        self._failures += 1
        if isinstance(failure, UntrustedServerError):
            self._untrusted_certificates += 1
        if isinstance(failure, LateReplyError):
            self._late_replies += 1
        if self.is_long and isinstance(failure, RefusedForSpaceError):
            self._refused_uploads += 1
        if self._says_more(failure):
            self._reported = failure
        self.redirect = failure.redirect
        if failure.redirect is not None:
            self._last_redirect = failure.redirect
        self._asked_pause_seconds = min(self._asked_pause_seconds, failure.pause_seconds)

    def _backoff_seconds(self) -> float:
        """Return the pause after a round. It is random, so that clients that failed together don't return together."""
        doublings = min(self._rounds - 1, 10)
        longest_seconds = min(_PAUSE_SECONDS_MIN * 2.0**doublings, _PAUSE_SECONDS_MAX)
        fraction = self._driver.random_bytes(1)[0] / 255
        return longest_seconds * (0.5 + fraction / 2)

    def _says_more(self, failure: AttemptError) -> bool:
        """Return whether to report this failure. A repeated redirect would hide what went wrong at its target."""
        if failure.redirect is not None and failure.redirect == self._last_redirect:
            return False
        is_misdirected = self.redirect is not None and type(failure) is OtherClusterError
        return is_misdirected or failure.importance >= self._reported.importance

    @property
    def _rounds(self) -> int:
        """How many rounds have failed. After redirects, a round needn't have reached every server."""
        return self._failures // len(self.servers)

    def _is_hopeless(self, next_start: float) -> bool:
        """Return whether to give up early. That would be wrong if a server may have made the change."""
        late_at = self._started_at + self._reported.patience_seconds
        return self._unsettled is None and self._rounds > 0 and next_start >= late_at

    def _is_too_late(self, next_start: float) -> bool:
        """Return whether the timeout leaves too little time for an attempt that starts then."""
        needed_seconds = min(_LAST_ATTEMPT_SECONDS, _LAST_ATTEMPT_FRACTION * self._timeout_seconds)
        return next_start > self.deadline - needed_seconds

    def _final_error(self) -> ClientError:
        if self._unsettled is not None:
            return self._unsettled.final()
        if self._rounds > 0 and self._untrusted_certificates == self._failures:
            return UntrustedClusterError(str(self._reported))
        if isinstance(self._reported, NoConnectionError):
            return UnreachableError(self.servers, str(self._reported))
        return self._reported.final()


class OnlyAttempt(Retries):
    """A request that is sent once, and so has all of its time for that. Each server may refuse a connection first."""

    @property
    def silence_seconds(self) -> float:
        """How long the server may be silent."""
        return self.left_seconds

    @property
    def check_until(self) -> float:
        """The time by which the next server has to accept the connection."""
        return super().check_until if len(self.servers) > 1 else self.deadline

    def may_succeed_elsewhere(self, error: ClientError) -> bool:
        """Treat every refusal as final."""
        return False

    def pause_after(self, failure: AttemptError, *, is_final: bool = False) -> float:
        """Raise, unless the request hasn't had its attempt: no server was reached, or another request was at fault."""
        had_no_attempt = isinstance(failure, NoConnectionError | OtherClusterError | BatchCutShortError)
        may_retry = had_no_attempt and not failure.maybe_applied
        return super().pause_after(failure, is_final=is_final or not may_retry)

    def _is_hopeless(self, next_start: float) -> bool:
        return self._rounds > 0

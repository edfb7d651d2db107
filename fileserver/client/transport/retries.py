"""When a request is sent again, how soon, and when to give up.

After an :class:`AttemptError` the request goes to another server at once: it wasn't carried out, or it only reads, or
the cluster recognises it. After every server has failed, there is a pause, which doubles from round to round. If all
attempts fail, the caller gets the error that says most about the cause.

A server that is silent may be frozen or cut off, so another one is asked after a second. But the whole cluster may be
slow, and every repetition would make it slower. So a client is more patient after each late reply.
"""

from __future__ import annotations

import random
import time
from collections.abc import Sequence

from fileserver.client.errors import ClientError, NotAppliedError, OutcomeUnknownError, UnreachableError
from fileserver.client.transport.failures import AttemptError, LateReplyError, NoConnectionError
from fileserver.config import Address

PATIENCE_SECONDS = 0.8
"""How long a server may take to show that it works, and how long it may be silent after that."""
_PATIENCE_GROWTH = 4.0
_PAUSE_SECONDS_MIN = 0.05
_PAUSE_SECONDS_MAX = 1.0
_LAST_ATTEMPT_SECONDS = 1.0
_LAST_ATTEMPT_FRACTION = 0.1
"""No attempt begins with less time left than this, or than this fraction of the timeout."""
_NO_ATTEMPT = NoConnectionError("")


class Patience:
    """How long to wait for a reply before another server is asked: longer if the cluster has been slow."""

    def __init__(self) -> None:
        self.seconds = PATIENCE_SECONDS

    def learn(self, reply_seconds: float) -> None:
        """Take into account how long a reply took."""
        self.seconds = max(PATIENCE_SECONDS, 2 * reply_seconds, self.seconds / 2)


class Retries:
    """The attempts at one request."""

    def __init__(
        self, servers: Sequence[Address], timeout_seconds: float, patience: Patience, *, is_long: bool = False
    ) -> None:
        self.is_long = is_long
        """Whether the request can take the servers seconds."""
        self._servers = servers
        self._patience = patience
        self._started_at = time.monotonic()
        self._deadline = self._started_at + timeout_seconds
        self._last_attempt_seconds = min(_LAST_ATTEMPT_SECONDS, _LAST_ATTEMPT_FRACTION * timeout_seconds)
        self._patience_max = timeout_seconds / min(len(servers), 2)
        """A short timeout has to be enough for two servers."""
        self._failures = 0
        self._late_replies = 0
        self._asked_pauses: list[float] = []
        """How long the servers of this round have asked to be left alone."""
        self._reported: AttemptError = _NO_ATTEMPT
        """The error to raise in the end."""
        self._unsettled: AttemptError | None = None
        """Set once a server may have made the change."""

    @property
    def check_until(self) -> float:
        """The time by which the next server has to show that it works."""
        patience_seconds = min(PATIENCE_SECONDS, self._patience_max) * 2.0 ** min(self._rounds, 10)
        return min(time.monotonic() + patience_seconds, self._deadline)

    @property
    def silence_seconds(self) -> float:
        """How long a server that works may be silent."""
        patience_seconds = min(self._patience.seconds, self._patience_max) * _PATIENCE_GROWTH**self._late_replies
        return min(patience_seconds, self._deadline - time.monotonic())

    @property
    def reply_seconds(self) -> float:
        """How long the reply may take, as long as the server works."""
        return self._deadline - time.monotonic() if self.is_long else self.silence_seconds

    def extend(self, flow_seconds: float) -> None:
        """Don't count the time in which content flowed: the timeout is for the time without progress."""
        self._deadline += flow_seconds

    def pause_after(self, failure: AttemptError) -> None:
        """Wait until the next attempt can begin.

        Raises:
            NotAppliedError: there won't be another one.
            OutcomeUnknownError: nor will there, and an earlier one may have changed something.
        """
        self._failures += 1
        self._late_replies += isinstance(failure, LateReplyError)
        if failure.maybe_applied:
            self._unsettled = failure
        if failure.importance >= self._reported.importance:
            self._reported = failure
        self._asked_pauses.append(failure.pause_seconds)
        pause_seconds = 0.0
        if self._failures % len(self._servers) == 0 and failure.redirect is None:
            longest_seconds = min(_PAUSE_SECONDS_MIN * 2.0 ** min(self._rounds - 1, 10), _PAUSE_SECONDS_MAX)
            # Random, so that clients that failed together don't all return together.
            pause_seconds = max(min(self._asked_pauses), longest_seconds * random.uniform(0.5, 1))
            self._asked_pauses.clear()
        next_start = time.monotonic() + pause_seconds
        if self._is_hopeless(next_start) or next_start > self._deadline - self._last_attempt_seconds:
            raise self._final_error() from failure
        time.sleep(pause_seconds)

    @property
    def _rounds(self) -> int:
        """How many times every server has failed."""
        return self._failures // len(self._servers)

    def _is_hopeless(self, next_start: float) -> bool:
        """Return whether to give up early. That would be wrong if a server may have made the change."""
        late_at = self._started_at + self._reported.patience_seconds
        return self._unsettled is None and self._rounds > 0 and next_start >= late_at

    def _final_error(self) -> ClientError:
        if self._unsettled is not None:
            return OutcomeUnknownError(f"it isn't known whether the change was made: {self._unsettled}")
        why = str(self._reported)
        is_unreachable = isinstance(self._reported, NoConnectionError)
        return UnreachableError(self._servers, why) if is_unreachable else NotAppliedError(why)

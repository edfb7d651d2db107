"""When a server that hears from no leader campaigns (thesis 3.4).

"Raft uses randomized election timeouts to ensure that split votes are rare and that they are resolved quickly. [...]
election timeouts are chosen randomly from a fixed interval."

The interval must be longer than a vote takes, or no election ever succeeds. So while there is no leader and the disk is
slow, the timeout grows with the time that the last vote took to save.
"""

from __future__ import annotations

import random

from statemachine.interface.options import Options

SAVES_PER_VOTE = 2
"""The candidate saves its own vote, then the voters save theirs."""
LENGTHENED_MAX = 16
"""However slow the disk is, timeouts are lengthened at most by this factor."""


class ElectionTimer:
    """One server's election timeout."""

    def __init__(self, options: Options, generator: random.Random, now_us: int) -> None:
        """Start with a random timeout."""
        self._options = options
        self._generator = generator
        self.vote_save_us = 0
        """How long the last vote took to save; 0 once there is a leader."""
        self.draw(now_us)

    def draw(self, now_us: int) -> None:
        """Draw a new timeout, from now on. Servers whose votes were split will hardly tie again."""
        shortest_us = self._options.election_timeout_us_min
        timeout_us = self._generator.randint(shortest_us, self._options.election_timeout_us_max)
        if self._votes_are_slow:
            needed_us = min(SAVES_PER_VOTE * self.vote_save_us, LENGTHENED_MAX * shortest_us)
            timeout_us = timeout_us * needed_us // shortest_us
        self.timeout_us = timeout_us
        self.deadline_us = now_us + timeout_us

    def restart(self, now_us: int) -> None:
        """Wait for the same timeout again: the leader is alive."""
        self.deadline_us = now_us + self.timeout_us

    def hurry(self, now_us: int) -> None:
        """Campaign within a heartbeat interval: there is probably no leader."""
        soon_us = now_us + self._generator.randint(0, self._options.heartbeat_us)
        self.deadline_us = min(self.deadline_us, soon_us)

    def vote_saved(self, took_us: int, now_us: int) -> None:
        """Note how long a vote took to save. If that was long, the timeout only begins now."""
        self.vote_save_us = took_us
        if self._votes_are_slow:
            self.draw(now_us)

    def leader_found(self, now_us: int) -> None:
        """Go back to the usual timeout: slow votes don't matter while there is a leader."""
        self.vote_save_us = 0
        if self.timeout_us > self._options.election_timeout_us_max:
            self.draw(now_us)

    @property
    def _votes_are_slow(self) -> bool:
        return SAVES_PER_VOTE * self.vote_save_us > self._options.election_timeout_us_min

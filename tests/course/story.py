"""What has happened in a test, as a transcript or as a diagram."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from io import TextIOBase
from itertools import groupby

from statemachine.interface.messages import (
    AppendEntries,
    AppendEntriesResult,
    InstallSnapshot,
    InstallSnapshotResult,
    RequestVote,
    RequestVoteResult,
)

_EVENTS_MAX = 20_000
_ARROWS_MAX = 400
"""A diagram shows the end of a longer run."""
_PRINTED_MAX = 300


class Story(TextIOBase):
    """The events of one run. It is also a text file, so that what a student prints appears between the messages."""

    def __init__(self) -> None:
        self.begin(0)

    def begin(self, servers: int) -> None:
        """Forget an earlier run of the same test."""
        self.servers = servers
        self.now_us = 0
        self._lines: deque[tuple[int, str, object]] = deque(maxlen=_EVENTS_MAX)
        self._flights: deque[tuple[int, int, int, int, object, bool]] = deque(maxlen=_ARROWS_MAX)
        self._drawn: list[tuple[str, int, tuple[object, ...]]] = []
        self._printed = ""

    def say(self, who: str, what: str) -> None:
        self._lines.append((self.now_us, who, what))

    def narrate(self, what: str) -> None:
        """Say what the test does to the cluster."""
        self.say("test", what)
        self.draw("told", "fault", "", what)

    def cut(self, links: Collection[tuple[int, int]]) -> None:
        both = [f"{a}-{b}" for a, b in sorted(links) if a < b and (b, a) in links]
        one_way = [f"{a}->{b}" for a, b in sorted(links) if (b, a) not in links]
        self.say("test", f"these links are cut: {' '.join(both + one_way)}" if links else "all links work")
        self.draw("cut", frozenset(links))

    def carried(self, left_us: int, ended_us: int, sender: int, to: int, message: object, *, is_lost: bool) -> None:
        self._lines.append((self.now_us, f"{sender} {'-x' if is_lost else '->'} {to}", message))
        self._flights.append((left_us, ended_us, sender, to, message, is_lost))

    def draw(self, method: str, *arguments: object) -> None:
        """Keep a call of one of the simulator's ``Watcher`` methods for the diagram."""
        self._drawn.append((method, self.now_us, arguments))

    def write(self, text: str) -> int:
        *lines, rest = (self._printed + text).split("\n")
        self._printed = rest[:_PRINTED_MAX]
        for line in lines:
            self.say("print", line[:_PRINTED_MAX])
        return len(text)

    def transcript(self) -> list[str]:
        """Return the lines. Of equal messages in a row on one link, such as heartbeats, only two are shown."""
        lines, latest = [], {}
        for at_us, who, what in self._lines:
            text = what if isinstance(what, str) else describe(what)
            if who == "test":
                latest.clear()
            elif text and not isinstance(what, str):
                before = latest.get(who, ())
                latest[who] = (*before[-1:], text)
                if before == (text, text):
                    continue
            if text:
                lines.append(f"{at_us / 1000:8.1f} ms  {who:8}  {text}")
        return lines

    def diagram(self, title: str) -> str:
        """Return an HTML page."""
        # The following modules take a second to import, and need the student's store.
        from lab.simulation.diagram import Recording, draw  # noqa: PLC0415
        from raftnode.network import codec  # noqa: PLC0415

        recording = Recording(self._flights[0][0] if len(self._flights) == _ARROWS_MAX else 0)
        for method, at_us, arguments in self._drawn:
            getattr(recording, method)(at_us, *arguments)
        for *flight, message, is_lost in self._flights:
            (recording.lost if is_lost else recording.arrived)(*flight, codec.encode(message, 0, 0))
        recording.finish(self.now_us + 1_000)
        return draw(recording, title, self.servers, clients=0)


def describe(message: object) -> str:
    """Return a message in the paper's words, or nothing if the paper doesn't have it."""
    match message:
        case RequestVote():
            last = f"lastLogIndex={message.last_log_index} lastLogTerm={message.last_log_term}"
            return f"RequestVote term={message.term} {last}{' (pre-vote)' if message.pre_vote else ''}"
        case RequestVoteResult():
            verdict = "granted" if message.vote_granted else "refused"
            return f"{'pre-vote' if message.pre_vote else 'vote'} {verdict}, term={message.term}"
        case AppendEntries():
            previous = f"prevLogIndex={message.prev_log_index} prevLogTerm={message.prev_log_term}"
            entries = terms_as_text([message.entries_term] * len(message.entries))
            return (
                f"AppendEntries term={message.term} {previous} entries={entries} leaderCommit={message.leader_commit}"
            )
        case AppendEntriesResult():
            verdict = "success up to index" if message.success else "refused prevLogIndex"
            return f"{verdict} {message.match_index}, term={message.term}"
        case InstallSnapshot():
            last = f"lastIncludedIndex={message.last_included_index} lastIncludedTerm={message.last_included_term}"
            return f"InstallSnapshot term={message.term} {last} offset={message.offset} done={message.done}"
        case InstallSnapshotResult():
            state = "snapshot installed" if message.installed else f"snapshot wanted from byte {message.offset}"
            return f"{state}, term={message.term}"
    return ""


def terms_as_text(terms: Collection[int], snapshot_index: int = 0) -> str:
    """Return entries by their terms: ``[1 1 3]``. ``2*9`` is nine entries of term 2."""
    words = [f"(snapshot to {snapshot_index})"] if snapshot_index else []
    for term, run in groupby(terms):
        count = len([*run])
        words += [f"{term}*{count}"] if count > 5 else [str(term)] * count
    return f"[{' '.join(words)}]"

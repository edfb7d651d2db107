"""The parts of the assignment. The tests of part N have the mark ``assignment(part=N)``."""

from typing import NamedTuple


class Part(NamedTuple):
    title: str
    paths: tuple[str, ...]
    """The files that have its tests."""
    introduction: str


_STORE = "tests/stage1_fileserver/store"
_PAPER = "tests/stage2_statemachine/paper"
_PITFALLS = f"{_PAPER}/test_pitfalls.py"
_RULES = (f"{_PAPER}/test_figure.py", f"{_PAPER}/test_elections.py", _PITFALLS)

PARTS = {
    1: Part(
        "the file store and its expiry",
        (f"{_STORE}/test_store.py", f"{_STORE}/test_expiry.py"),
        """Raft replicates a log of commands, and the store executes them. Every server has to get the same results,
so the store never reads a clock: each entry of the log brings the time along, in microseconds. A handler refuses a
command by raising `Refused` with an error. `fileserver/model/files.py` defines a `File`.""",
    ),
    2: Part(
        "elections",
        _RULES,
        """Read sections 5.2 and 5.4.1 of the paper, and `statemachine/interface/messages.py`. Our Raft does no I/O.
`Raft.step` takes an event, such as a message or a timeout, and your code changes the state and leaves messages for the
caller to send. Each role is a class, and `self.raft` is the state that they share (`statemachine/state/core.py`).

Before an election, a server asks whether it would win. This *pre-vote* is written for you, but it uses your rules.""",
    ),
    3: Part(
        "replication",
        _RULES,
        """Read section 5.3 of the paper, and the methods of `Log` in `statemachine/state/log.py`. Indexes begin at 1,
and `log.term_at(0)` is 0. An entry is just bytes, and all entries of one message have the same term, `entries_term`.
Change the log only through `raft.append_to_log` and `raft.truncate_log`, which also see to the disk. Messages can be
late or arrive twice. After a refusal, our leader goes back by whole terms, as at the end of that section.""",
    ),
    4: Part(
        "commitment and persistence",
        _RULES,
        """Read section 5.4.2 of the paper, with its Figure 8. Saving takes time: the caller saves in the background,
and reports with an event when it is done. `raft.send` sends a message at once, and `raft.send_after_save` only when
everything up to now is on disk. The gaps of this part have code that was good enough so far. Replace it.""",
    ),
    5: Part(
        "snapshots",
        (f"{_PAPER}/test_snapshots.py", _PITFALLS, "tests/stage2_statemachine/test_random_faults.py"),
        """Read section 7 of the paper. A snapshot replaces the entries up to `log.base_index`. The caller writes and
reads the files, so Raft only decides what to send, to keep and to drop. The last tests run whole clusters under random
faults, and can find mistakes of earlier parts.""",
    ),
    6: Part(
        "five real servers",
        ("tests/stage4_cluster/replication/test_failures.py",),
        """There is nothing left to write. These tests start five processes with your Raft, and kill some of them. Then
try it yourself with `bin/start_cluster` and `nc localhost 8080`, and let `bin/simulate --seeds 20` look for mistakes
that the tests have missed.""",
    ),
}

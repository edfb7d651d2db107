"""When a follower's question confirms its own read, which saves one of two round trips.

A read is linearizable if its index covers everything that was committed when it began. The leader's commit index does
that under two conditions:

1. An entry of its own term is committed, so the index covers all earlier terms.
2. No later term had a leader when the read began. That is certain if each server of a quorum was seen afterwards, and
   hadn't entered a later term: an election needs the vote of one of them, and saved terms never decrease.

A round of heartbeats collects this evidence (:mod:`statemachine.roles.leader.reads`). But a ReadIndex already provides
it for two servers. The follower put its term into the question after the read began, and the leader still leads when
the question arrives. If these two are a quorum, as with three voters, a round would add nothing.

* **Learners, removed servers, and a leader that is no voter** can't prevent an election, so they don't count.
* **Joint consensus** requires a majority of both the old and the new voters, as it does for a round.
* **Uncommitted configurations.** The latest one in the leader's log counts. Its predecessor is committed, so the first
  leader of a later term is elected under one of these two, and a quorum of the latest overlaps the quorums of both.
* **Leadership transfer** skips the election timeout, but the argument doesn't rely on time. The successor and its
  voters enter a later term, and from then on don't ask this leader.
* **Other terms.** A question from a later term deposes the leader before it gets here. One from an earlier term is
  valid evidence, although its sender abandons the read on learning the current term.
* **Delayed and duplicated questions** prove nothing about reads that began after they were sent. So a question confirms
  no younger barrier, and a follower never adds reads to a barrier that it has asked about. It never reuses a number
  either: they start at a random 62-bit value for each leader and after each restart.
* **Unsaved votes.** A crash can take a follower back to the last term that it saved. But a vote is sent or counted only
  once it is on disk, so the forgotten one has elected nobody.
* **Erased disks** are the one way to lose a saved term. Such a follower would answer a replaced leader's round too, so
  both kinds of read rely on that leader having stepped down (:mod:`statemachine.roles.candidacy`). Questions don't
  count as contact, so they can't postpone that.
* **The cluster clock.** The node adds the leader's reading to the answer, and the follower uses it to set back a clock
  that runs ahead. That requires only that the reading is taken after the question was sent, which needs no round.

``tests/stage2_statemachine/test_follower_reads.py`` shows the stale reads that result from breaking these rules.
"""

from __future__ import annotations

from statemachine.interface.messages import ServerId
from statemachine.state.core import Core


def is_confirmed_by_question(raft: Core, follower: ServerId) -> bool:
    """Return whether the leader may answer this follower's ReadIndex with its commit index at once."""
    return raft.configuration.is_quorum((raft.server_id, follower)) and raft.committed_in_term

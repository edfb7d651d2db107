"""What a leader blames for a timeout."""

from types import SimpleNamespace

import pytest

from fileserver.model.errors import Reason
from fileserver.server.backend.unavailability import timeout_cause
from raftnode.node.catching_up import CatchingUp


@pytest.mark.parametrize(("applied_index", "reason"), [(7, Reason.CATCHING_UP), (9, Reason.NO_MAJORITY)])
def test_a_leader_that_applies_slowly_does_not_blame_the_others(applied_index, reason):
    indexes = {"commit_index": 9, "known_commit_index": 9, "log": SimpleNamespace(last_index=10)}
    raft = SimpleNamespace(is_leader=True, leader_id=1, incoming=None, committed_in_term=True, **indexes)
    replica = SimpleNamespace(applied_index=applied_index)
    node = SimpleNamespace(raft=raft, replica=replica, catching_up=CatchingUp(raft, replica))
    assert timeout_cause(node).reason is reason

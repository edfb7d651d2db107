"""The model and the store keep the same versions after sequences that simulated clients hardly ever produce.

``rule_conditions.py`` excuses runs from some branches of the model because these tests take them.
"""

from io import BytesIO

import pytest

from fileserver.model import commands as c
from fileserver.model.access.users import BY_SERVER, Author
from fileserver.model.keeping.kept import RuleState
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.versions import (
    KEPT_DEADLINES_SINCE,
    PREVIOUS_VERSION,
    SAFETY_NET_SINCE,
    SUPPORTED_VERSION,
    USER_LIFECYCLE_SINCE,
)
from fileserver.store.store import Store
from fileserver.store.tables.kept.row import KEPT, PAST
from tests.stage5_evidence.simulation.batches import SECOND_US, encode
from tests.support.simulation.model_comparison import compare, transaction

KEEP = c.SetRule(b"", RuleState.KEEPING.value, 0, 0)
KEEP_TWO = c.SetRule(b"", RuleState.KEEPING.value, 0, 2)
SUSPEND = c.SetRule(b"", RuleState.SUSPENDED.value)
WRITE = c.Write(b"a", b"data")
DELETE = c.Delete(b"a")
LOCK = c.Write(b"a", b"holder", 60, (LOCK_MARK,))
PERSIST = c.Touch(b"a", 0)
DRAFT = c.Write(b"tmp", b"draft")
EDIT = c.Patch(b"tmp", 0, b"D", 100)
SAVE = c.Rename(b"tmp", b"a")
PUSH_OUT = [WRITE] * 4
RENAME_EXPIRING = [c.Write(b"old", b"session", 4), c.Rename(b"old", b"new")]
AWAIT_EXPIRY = [WRITE] * 4
HISTORIES = {
    "a lock is made permanent at once": [KEEP, transaction(LOCK, PERSIST), WRITE],
    "a lock is made permanent later": [KEEP, LOCK, PERSIST, WRITE],
    "a lock is made permanent under a suspended rule": [KEEP, WRITE, DELETE, SUSPEND, LOCK, PERSIST, WRITE],
    "a lock is deleted and reverted at once": [KEEP, WRITE, LOCK, transaction(DELETE, c.Revert(b"a", 1))],
    "a lock is deleted under a locked rule": [c.LockRule(b"", 60 * SECOND_US), LOCK, c.DeleteVersion(b"a", 1)],
    "a renamed file is updated and expires": [
        KEEP,
        *RENAME_EXPIRING,
        c.WriteKeepingExpiry(b"new", b"updated"),
        *AWAIT_EXPIRY,
        c.RevertAll(b"", 1),
    ],
    "a renamed file expires without its tombstone": [
        KEEP,
        *RENAME_EXPIRING,
        c.Write(b"old", b"other"),
        c.Purge(b"old", 3),
        *AWAIT_EXPIRY,
        c.RevertAll(b"", 1),
    ],
    "a temporary name was renamed before": [
        KEEP_TWO,
        WRITE,
        DRAFT,
        c.Rename(b"tmp", b"b"),
        DRAFT,
        c.Purge(b"tmp", 4),
        SAVE,
        *PUSH_OUT,
    ],
    "a temporary file is edited often": [KEEP_TWO, WRITE, DRAFT, EDIT, EDIT, EDIT, SAVE, *PUSH_OUT],
    "a saved file is saved over another": [
        KEEP_TWO,
        WRITE,
        DRAFT,
        c.Delete(b"tmp"),
        c.Write(b"b", b"first"),
        c.Rename(b"b", b"tmp"),
        SAVE,
        *PUSH_OUT,
    ],
    "a probe has the temporary name": [KEEP_TWO, WRITE, c.Write(b"tmp", b""), c.Delete(b"tmp"), DRAFT, SAVE, *PUSH_OUT],
    "a future version is purged": [KEEP, WRITE, c.Purge(b"a", 9)],
}
FROM_VERSION_7 = {
    "a kept lock is made permanent": ([KEEP, LOCK], [c.TouchVersion(b"a", 0, 1), WRITE], [b"holder"]),
    "a deleted file is reverted": ([KEEP, WRITE, DELETE], [c.Revert(b"a", 1)], [b"data"]),
    "a file is undeleted across a gap": (
        [KEEP, WRITE, WRITE, DELETE],
        [c.Purge(b"a", 2), c.DeleteVersion(b"a", 3)],
        [],
    ),
}
"""The changes before and after an upgrade, and the contents that are kept in the end."""


@pytest.mark.parametrize("history", HISTORIES)
@pytest.mark.parametrize("cluster_version", [PREVIOUS_VERSION, SUPPORTED_VERSION])
def test_the_model_keeps_what_the_store_keeps(history: str, cluster_version: int) -> None:
    compare({cluster_version: HISTORIES[history]})


@pytest.mark.parametrize("history", FROM_VERSION_7)
def test_the_store_handles_versions_that_recorded_no_deadline(history: str) -> None:
    """The model doesn't know cluster version 7, but stores still have its rows."""
    before, after, kept = FROM_VERSION_7[history]
    store = Store()
    for cluster_version, changes in ((KEPT_DEADLINES_SINCE - 1, before), (SUPPORTED_VERSION, after)):
        store.upgrade(cluster_version)
        for change in changes:
            payload = encode(change, cluster_version=cluster_version, date_us=SECOND_US)
            (result,) = store.apply(SECOND_US, 1, BytesIO(payload))
            assert isinstance(result, int)
    file = store.lookup(b"a")
    assert file is not None
    assert (file.content, file.deadline_us) == (b"data", 0)
    assert [row.content for row in store.kept.index.all_rows() if row.flags & PAST == KEPT] == kept


def test_a_touch_leaves_no_record_while_the_net_is_paused() -> None:
    touches = [c.Touch(b"a", 100), c.Touch(b"a", 0)]
    pause, resume = c.PauseNet(is_paused=True), c.PauseNet(is_paused=False)
    compare({SAFETY_NET_SINCE: [c.Write(b"a", b"1", 0), pause, *touches, resume, *touches]})


def test_an_expiry_misses_a_user_whose_date_has_changed() -> None:
    def by_server(command: c.Command) -> c.Proposal:
        return c.Proposal((command,), author=Author(b"operator", BY_SERVER))

    write = c.Proposal((c.Write(b"a", b"1", 0),), author=Author(b"job", 1))
    changes = [
        c.SetUser(b"root", b"admin ", exists=False),
        by_server(c.SetUserWithExpiry(b"job", b"write a\ntoken salt hash", False, 100_000_000, False)),
        by_server(c.SetUserWithExpiry(b"job", b"write a", True, 200_000_000, False)),
        *(by_server(c.ExpireUser(b"job", 100_000_000)), write),
        *(by_server(c.ExpireUser(b"job", 200_000_000)), write),
    ]
    compare({USER_LIFECYCLE_SINCE: changes})

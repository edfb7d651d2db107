"""The admin of a folder can't make the settings so large that backups can't be restored, or limit everybody."""

from __future__ import annotations

from collections.abc import Callable
from io import BytesIO

import pytest

from fileserver.model.commands import (
    Command,
    Proposal,
    RemoveUser,
    ReplaceSecret,
    Result,
    SetKey,
    SetLifecycle,
    SetRule,
    SetUser,
)
from fileserver.model.errors import DENIED, Invalid, Reason
from fileserver.model.keeping.kept import RuleState
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle
from fileserver.model.settings import ClusterSettings
from fileserver.model.users import ANYONE, BY_CERTIFICATE, Author
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from tests.stage1_fileserver.store.store_commands import restored

LONG_RULES = encode_lifecycle([LifecycleRule(str(number), prefix="x" * 1000, days=1) for number in range(100)])


def run(store: Store, user: bytes, command: Command) -> Result:
    proposal = Proposal((command,), author=Author(user, BY_CERTIFICATE))
    (result,) = store.apply(0, 1, BytesIO(encode_batch([proposal], store.cluster_version)))
    return result


def new_store(cluster_version: int = 4) -> Store:
    store = Store()
    store.upgrade(cluster_version)
    for command in SetUser(b"root", b"admin ", False), SetUser(b"anna", b"admin a", False), RemoveUser(ANYONE):
        assert run(store, b"root", command) == 0
    return store


def large_user(number: int) -> Command:
    return SetUser(b"%064d" % number, b"read a%b\n" % (b"x" * 50) * 1000, exists=False)


def long_rule(number: int) -> Command:
    return SetRule(b"a%d%b" % (number, b"%20" * 1000), int(RuleState.KEEPING))


def long_lifecycle(number: int) -> Command:
    return SetLifecycle(b"a%d/" % number, LONG_RULES)


def fill(store: Store, command_for: Callable[[int], Command]) -> tuple[Command, Result]:
    """Return the first command that anna is refused, and its result."""
    results = ((command, run(store, b"anna", command)) for command in map(command_for, range(400)))
    return next(each for each in results if each[1] != 0)


@pytest.mark.parametrize(
    ("command_for", "kind"), [(large_user, "users"), (long_rule, "rules"), (long_lifecycle, "lifecycle rules")]
)
def test_only_an_admin_of_all_files_can_go_on(command_for: Callable[[int], Command], kind: str) -> None:
    store = new_store()
    command, result = fill(store, command_for)
    assert result == Invalid(Reason.SETTINGS_FULL, (kind,))
    assert run(restored(store.snapshot()), b"anna", command) == result
    assert run(store, b"stranger", command) == DENIED
    assert run(store, b"root", command) == 0


def test_users_and_keys_can_still_be_removed() -> None:
    store = new_store()
    command, full = fill(store, large_user)
    assert run(store, b"anna", SetKey(b"anna", b"k" * 20)) == full
    assert run(store, b"anna", ReplaceSecret(b"anna", b"k" * 20, True, 60)) == full
    assert run(store, b"anna", SetKey(b"anna", b"")) == 0
    assert len(ClusterSettings.of(store.users.by_name, ()).encode()) <= store.users.size_bytes
    assert run(store, b"anna", RemoveUser(b"%064d" % 0)) == 0
    assert run(store, b"anna", command) == 0


def test_older_logs_have_no_limit() -> None:
    store = new_store(3)
    assert [run(store, b"anna", long_lifecycle(number)) for number in range(12)] == [0] * 12


@pytest.mark.parametrize(("cluster_version", "result"), [(3, 0), (4, DENIED)])
def test_the_admin_of_a_folder_can_not_limit_everybodys_requests(cluster_version: int, result: Result) -> None:
    store = new_store(cluster_version)
    assert run(store, b"anna", SetUser(ANYONE, b"read a\nrequests 1", exists=False)) == result


def test_the_limit_of_anyone_outlasts_changes_by_the_admin_of_a_folder() -> None:
    store = new_store()
    assert run(store, b"root", SetUser(ANYONE, b"read a\nrequests 50", exists=False)) == 0
    assert run(store, b"anna", SetUser(ANYONE, b"requests 0", exists=True)) == DENIED
    assert run(store, b"anna", SetUser(ANYONE, b"write a", exists=True)) == 0
    assert run(store, b"anna", SetUser(ANYONE, b"read a\nrequests 50", exists=True)) == 0
    assert run(store, b"anna", SetUser(b"bob", b"read a\nrequests 1", exists=False)) == 0

"""The admin of a folder can't make the settings so large that backups can't be restored, or limit everybody."""

from __future__ import annotations

from collections.abc import Callable
from io import BytesIO

import pytest

from fileserver.model.access.users import ANYONE, BY_CERTIFICATE, Author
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
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from tests.support.store.commands import restored, saved_settings

ONE_RULE = encode_lifecycle([LifecycleRule("one", days=1)])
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
    assert len(saved_settings(store)) <= store.users.size_bytes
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


@pytest.mark.parametrize(("cluster_version", "result"), [(4, 0), (5, DENIED)])
def test_the_admin_of_a_folder_can_not_escape_a_limit(cluster_version: int, result: Result) -> None:
    for command in (
        SetUser(b"anna", b"requests 0", exists=True),
        SetUser(b"anna", b"requests 51", exists=True),
        SetUser(b"helper", b"admin a\nrequests 51", exists=False),
        RemoveUser(ANYONE),
    ):
        store = new_store(cluster_version)
        assert run(store, b"root", SetUser(b"anna", b"requests 50", exists=True)) == 0
        assert run(store, b"root", SetUser(ANYONE, b"read a\nrequests 50", exists=False)) == 0
        assert run(store, b"anna", command) == result
        assert run(store, b"root", command) in (0, Invalid(Reason.USER_EXISTS), Invalid(Reason.NO_USER))


def test_new_users_get_the_limit_of_their_folders_admin() -> None:
    store = new_store(5)
    assert run(store, b"root", SetUser(b"anna", b"requests 50", exists=True)) == 0
    for name in (b"helper", ANYONE):
        assert run(store, b"anna", SetUser(name, b"read a", exists=False)) == 0
    assert [store.users.limit_of(name) for name in (b"helper", ANYONE)] == [50, 0]
    assert run(store, b"anna", SetUser(b"helper", b"requests 10", exists=True)) == 0
    assert run(store, b"anna", RemoveUser(ANYONE)) == 0


@pytest.mark.parametrize(
    "rule_for", [lambda name: SetRule(name, int(RuleState.KEEPING)), lambda name: SetLifecycle(name, ONE_RULE)]
)
def test_admins_of_folders_leave_rules_for_others(rule_for: Callable[[bytes], Command], monkeypatch) -> None:
    monkeypatch.setattr("fileserver.store.commands.kept_handlers.RULES_MAX", 20)
    store, accepted = new_store(5), []
    for name in (b"%c" % letter for letter in b"bcdefghijk"):
        assert run(store, b"root", SetUser(name, b"admin " + name, exists=False)) == 0
        accepted.append(sum(run(store, name, rule_for(b"%b%d/" % (name, number))) == 0 for number in range(5)))
    assert accepted == [2] * 9 + [0]
    assert run(store, b"b", rule_for(b"b0/")) == run(store, b"root", rule_for(b"z/")) == 0


@pytest.mark.parametrize("name", ["admin\u200d", "ad\xadmin", "\u0430dmin", "r\u03bfot", "\uff41dmin", "root\ufe0f"])
def test_names_that_look_like_others_are_refused(name: str) -> None:
    command = SetUser(name.encode(), b"read a", exists=False)
    assert run(new_store(5), b"anna", command) == Invalid(Reason.DECEPTIVE_NAME)
    store = new_store(4)
    assert run(store, b"anna", command) == 0
    store.upgrade(5)
    assert run(store, b"anna", SetUser(name.encode(), b"write a", exists=True)) == 0


@pytest.mark.parametrize("name", ["josé", "иван", "dev-иван", "田中san"])
def test_names_may_be_in_any_alphabet(name: str) -> None:
    assert run(new_store(5), b"anna", SetUser(name.encode(), b"read a", exists=False)) == 0

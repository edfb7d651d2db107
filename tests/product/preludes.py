"""What has to happen before a step, so that it has something to do.

A revert needs a past, and a restore needs a backup that differs from the present. Without that, a step would run and
pass, but check nothing. A step that has several preludes runs after each of them.
"""

from collections.abc import Callable, Sequence
from functools import cache
from typing import NamedTuple

from tests.product.catalogue import STEPS
from tests.product.situations import ELSEWHERE, delete, write
from tests.product.steps import Call, call
from tests.product.world import World


class Prelude(NamedTuple):
    title: str = ""
    before: Sequence[Call] = ()
    """The calls before the file gets the state of its situation."""
    after: Sequence[Call] = ()
    holds: Callable[[World], object] = lambda _: True
    """Whether the calls have had their effect."""


def _knows_past(world: World, changes_ago: int = 1) -> bool:
    return world.model.knows(world.model.instant(changes_ago))


def _has_no_rule(world: World) -> bool:
    return not world.admin(world.here).rules(world.top)


def _for_files(name: str) -> dict[str, list[Prelude]]:
    keep, back_up, switch = call("keep_everything"), call("back_up_to_file"), call("switch_over")
    nightly = call("back_up_into_directory", keep=2)
    past = Prelude("with a past", before=[keep, write(name)], holds=_knows_past)
    mistake = Prelude(
        "after a mistake", before=[keep, write(name), write(name)], holds=lambda world: _knows_past(world, 2)
    )
    deletion = Prelude("after a deletion", before=[keep], after=[delete(name)], holds=_knows_past)
    local_file = Prelude("with a local file", before=[call("write_locally", name=name)])
    no_local_file = Prelude("without a local file", before=[call("clear_locally"), call("write_locally", name="a/d/e")])
    earlier_copy = Prelude("after a copy", before=[write("a/db"), call("copy_once", folder=""), delete("a/db")])
    return {
        **{step: [past] for step in STEPS if "age" in STEPS[step].choices},
        "revert_file": [past, deletion],
        "revert_folder": [past, deletion],
        "undo_file": [mistake],
        "undo_folder": [mistake],
        "revert_through_http": [past],
        "read_versions": [past],
        "delete_version": [past],
        "purge": [past, Prelude("without a rule", before=[write(name), write(name)], holds=_has_no_rule)],
        "put": [local_file, no_local_file],
        "get": [local_file, no_local_file],
        "put_file": [local_file],
        "restore_some": [
            Prelude("of an earlier backup", before=[write(name), back_up]),
            Prelude("after a deletion", after=[back_up, delete(name)]),
        ],
        "back_up_into_directory": [Prelude("after two backups", before=[write(name), nightly, nightly])],
        "copy_once": [Prelude(), Prelude("onto the file", before=[write(name), switch], after=[switch])],
        "copy_and_delete": [earlier_copy],
        "start_standby": [earlier_copy],
        "raise_own_permissions": [Prelude("as a writer", after=[call("work_as_anna", level="write", folder="")])],
    }


def _for_clusters(name: str) -> dict[str, list[Prelude]]:
    opening = call("open_in_mount", name=name)
    quota = call("set_quota", folder="a/", limit=("--files", 3))
    standby = Prelude("with a standby", after=[call("start_standby", folder=""), write(name)])
    open_file = Prelude("with an open file", after=[opening, write(name)])
    work = Prelude("with work to do", after=[call("write_locally", name=name), write(name)])
    recovery = Prelude("after recover", after=[call("recover", is_hidden=False)])
    hidden_recovery = Prelude("after a hidden recover", after=[call("recover", is_hidden=True)])
    return {
        "end_lock_holder": [Prelude("with a holder", after=[call("take_lock", name=name)])],
        "read_open_files": [open_file],
        "close_in_mount": [open_file],
        "check_standby": [standby],
        "pause_standby": [standby],
        "stop_standby": [standby],
        "switch_over": [standby],
        "fail_over_unplanned": [standby],
        "write_to_standby": [standby],
        "change_standby_harmlessly": [standby],
        "roll_back_standby": [standby],
        "roll_back_source": [standby],
        "block_standby_with_locks": [standby],
        "block_standby_with_quota": [standby],
        "refill_from_standby": [standby],
        "back_up_both_clusters": [Prelude("with files in both", after=[call("copy_once", folder="")])],
        "restore_everything": [Prelude("with a quota", after=[quota, call("back_up_to_file"), write(name), opening])],
        "bring_servers_back": [Prelude("after a loss", after=[call("lose_server"), write(ELSEWHERE, 140_000)])],
        "lose_server_during": [work],
        "interrupt": [work],
        "work_through_tunnel": [work],
        "ask_for_health_beside_old_servers": [recovery, hidden_recovery],
        "write_to_old_servers": [recovery],
        "restart_old_servers": [recovery],
        "join_old_server": [recovery],
    }


@cache
def preludes_for(name: str) -> dict[str, list[Prelude]]:
    """Return the preludes of each step, if the steps aim at this file."""
    return {step: [Prelude()] for step in STEPS} | _for_files(name) | _for_clusters(name)

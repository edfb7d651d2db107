"""The situations that the default run puts every step into, such as a held lock or a user who may only read."""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from tests.product.catalogue import STEPS
from tests.product.steps import Call, call
from tests.product.steps.locks import held_locks, locked_in_mount
from tests.product.world import World

NAME = "a/b"
ELSEWHERE = "z/b"
"""Copying this file's folder over that of `NAME` replaces `NAME`."""
NEIGHBOURS = ("a/d/e", "a/db-wal", "ab", ELSEWHERE)
"""Ordinary files that exist in every situation. They fill more than one page of a listing."""

_INDIFFERENT = {"work_as_anna", "provision_anna", "open_to_anyone", "set_quota", "change_rule", "follow_recipe"}
"""These steps take a path, but the state of its file makes no difference."""
_SPECIAL_SUBJECTS = {
    "clocks",
    "database_mistakes",
    "former_locks",
    "governance",
    "half_undos",
    "packing",
    "protection",
    "retries",
    "undoing",
    "webhooks",
}
"""The steps of these subjects run only in the situations that name them."""
_WHOLE_FOLDER = {"back_up_into_directory", "insert_row", "check_mirror", "check_followed_directory"}
FILE_STEPS = (
    _WHOLE_FOLDER
    | {
        name
        for name, step in STEPS.items()
        if step.paths and not step.is_costly and step.subject not in {"mishaps", *_SPECIAL_SUBJECTS}
    }
    - _INDIFFERENT
)
"""The steps whose outcome depends on the state of a file."""
CLUSTER_STEPS = {name for name, step in STEPS.items() if step.subject not in _SPECIAL_SUBJECTS} - FILE_STEPS
"""The steps that configure, repair or break a cluster."""
_CHEAP = {name for name, step in STEPS.items() if not step.is_costly}
_BLOCKADES = {"block_standby_with_locks", "block_standby_with_quota"}
_FAILOVERS = {
    "fail_over_unplanned",
    "write_to_standby",
    "change_standby_harmlessly",
    "roll_back_standby",
    "roll_back_source",
}
_FIRST_RULE = {"keep_through_http", "set_versioning"}


class Situation(NamedTuple):
    entry: Sequence[Call]
    """The calls that give the file its state, whatever it was before."""
    holds: Callable[[World], object]
    """Whether the file has that state, and the circumstances apply."""
    name: str = NAME
    """The file that the steps aim at."""
    circumstances: Sequence[Call] = ()
    """The calls that come last, because they would hinder the preparations."""
    exit: Sequence[Call] = ()
    """The calls that undo whatever would hinder the next entry."""
    checks: Sequence[Call] = ()
    """The calls that follow each step."""
    steps: Collection[str] = FILE_STEPS
    varied: Collection[str] = STEPS.keys()
    """The steps that run with each way and option. To save time, the others use only their first choices."""
    impossible: Collection[str] = ()
    """The steps and ways that may be skipped or refused here. All others have to run, or the test fails."""
    expects_refusals: bool = False
    """Whether a step counts even if it was refused without an obstacle in its `Intent`."""


def write(name: str, size: int = 9) -> Call:
    return call("write", way="client", name=name, size=size)


def delete(name: str) -> Call:
    return call("delete", way="client", name=name)


def _steps_of(*subjects: str) -> set[str]:
    return {name for name, step in STEPS.items() if step.subject in subjects}


def _file_is(condition: Callable[..., object], name: str = NAME) -> Callable[[World], object]:
    return lambda world: name in world.model.tree.files and condition(world.model.tree.files[name])


def _is_ordinary(file) -> bool:
    return file.content and not file.expires and not file.has_lock_mark


def _is_missing(world: World) -> bool:
    return NAME not in world.model.tree.files


def _has_expired(world: World) -> bool:
    return (world.model.instants[-1].version, NAME) in world.model.expiries


def _as_anna(level: str, folder: str, impossible: Collection[str] = (), **options) -> Situation:
    def holds(world: World) -> object:
        has_rights = world.user == "anna" and world.model.permissions == {"anna": (level, folder)}
        return has_rights and _file_is(_is_ordinary)(world)

    circumstances = [call("work_as_anna", level=level, folder=folder)]
    impossible = {*impossible, *_NEED_THE_ADMIN, *_NEED_A_BUCKET_ADMIN, "mount"}
    return Situation([write(NAME)], holds, circumstances=circumstances, impossible=impossible, **options)


def _in_use(steps: Collection[str], **options) -> Situation:
    """Return a cluster with a user and with a file in each state, all of which have to outlast the steps."""
    as_anna, as_admin = call("work_as_anna", level="read", folder="z/"), call("work_as_admin")
    entry = [
        as_anna,
        as_admin,
        write(NAME, 140_000),
        call("touch", way="client", name="ab"),
        call("make_private", name=ELSEWHERE),
        call("tag", name=ELSEWHERE),
        call("create_lock_file", name="a/c d"),
        write("a/c%20d"),
        call("purge", target=NAME),  # This makes the servers write snapshots, which a restart has to load.
        call("keep_everything"),
        write(NAME, 140_000),
    ]
    checks = [
        as_anna,
        call("read", way="client", name=NAME),
        call("read", way="client", name=ELSEWHERE),
        as_admin,
        write(NAME, 140_000),
    ]
    if not _CHEAP.issuperset(steps):  # A fault may have damaged a server that the clients don't use.
        checks += [call("inspect_servers", command="verify"), call("compare_servers")]

    def holds(world: World) -> object:
        is_healthy = all(machine.serves for machine in world.main.machines) and not world.other.model.lacks_room
        is_usual = world.here is world.main and not world.model.quotas
        is_usual &= world.main.generation == world.other.generation == 0
        return is_healthy and is_usual and NAME in world.model.tree.files and held_locks(world, world.main)

    return Situation(entry, holds, checks=checks, steps=steps, **options)


_READS = {"read", "read_middle", "list_files", "list_with_fs", "describe", "read_at", "read_without_account"}
_CREATIONS = {"write", "write_expiring", "append", "create", "upload", "increment", "rename", "duplicate"}
_CHANGES = _CREATIONS | _steps_of("files", "counters", "conditions") - _READS
_NEED_NO_FILE = {"queue_for_lock"}
_NEED_THE_FILE = {
    "delete_by_version",
    "encrypt_in_place",
    "let_expire",
    "open_in_mount",
    "replace_version",
    "tag",
    "touch_version",
}
_NEED_THE_ADMIN = {"insert_row", "open_in_mount", "queue_for_lock", "revert_through_http"}
_NEED_A_BUCKET_ADMIN = {"configure_as_page", "delete_version", "expire_by_lifecycle", "publish"}
_BULK = _steps_of("folders", "past", "backups", "copies") | {"delete_all", "rename_all", "revert_all"}
_ATTACKS = {"try_to_destroy_versions", "try_to_weaken_rule", "set_versioning", "unlock"}
_REMOVALS = {"delete_all", "delete_objects", "delete_version", "expire_by_lifecycle", "purge", "rename_all"}
_EDITS = {"restore_some", "revert_file", "revert_folder", "tag"}
_DESTRUCTIVE = _CHANGES | _ATTACKS | _REMOVALS | _EDITS
_OBJECT_LOCK = {"enable_object_lock", "protect_version", "prune_unprotected_versions"}


def _has_protected_past(world: World) -> object:
    """Return whether the file is ordinary, and has a protected version besides the current one."""
    return _file_is(_is_ordinary)(world) and sum(name == NAME for name, _ in world.model.protection.versions) > 1


def _has_only_default(world: World) -> object:
    protection = world.model.protection
    return protection.default_since and not protection.folders and _has_protected_past(world)


SITUATIONS = {
    "ordinary-file": Situation(
        [delete("a/c d"), write("a/c d"), delete("a/c%20d"), write("a/c%20d")],
        _file_is(_is_ordinary, "a/c%20d"),
        name="a/c%20d",
        impossible=_NEED_NO_FILE,
    ),
    "deleted-file": Situation(
        [write(NAME), delete(NAME)],
        _is_missing,
        varied=_CHANGES | _READS | {"put", "get", "queue_for_lock", "revert_file"},
        impossible=_NEED_THE_FILE,
    ),
    "expiring-counter": Situation(
        [call("set_counter", name=NAME), call("touch", way="client", name=NAME)],
        _file_is(lambda file: file.expires and file.content == b"41\n"),
        varied=_CHANGES | {"move_or_copy", "revert_file", "revert_folder", "revert_all"},
        impossible=_NEED_NO_FILE,
    ),
    "large-file": Situation(
        [write(NAME, 140_000)],
        _file_is(lambda file: len(file.content) == 140_000),
        varied=_READS | {"write", "append", "patch", "truncate", "duplicate", "upload", "revert_all"},
        impossible=_NEED_NO_FILE,
    ),
    "private-file-with-tags": Situation(
        [write(NAME, 5000), call("make_private", name=NAME), call("tag", name=NAME)],
        _file_is(lambda file: file.is_private and file.tags),
        varied=_CREATIONS | {"move_or_copy", "tag"},
        impossible=_NEED_NO_FILE,
    ),
    "held-lock": Situation(
        [call("create_lock_file", name=NAME)],
        lambda world: NAME in held_locks(world, world.here) and world.model.tree.has_lock(NAME),
        varied=_BULK | {"take_lock"},
        impossible={*_NEED_NO_FILE, "copy_and_delete"},
    ),
    "open-database": Situation(
        [write("a/db"), call("open_in_mount", name="a/db", is_locked=True)],
        lambda world: locked_in_mount(world, {"a/db"}),
        name="a/db",
        exit=[call("close_in_mount")],
        checks=[call("read_open_files")],
        varied={"revert_file", "revert_folder", "revert_all"},
        impossible={*_NEED_NO_FILE, "insert_row", "open_in_mount"},
        expects_refusals=True,
    ),
    "expired-file": Situation(
        [write(NAME), call("let_expire", name=NAME)],
        _has_expired,
        steps={"revert_folder", "revert_all", "restore_some"},
        varied={"revert_all"},
    ),
    "name-of-a-file-and-a-folder": Situation(
        [write("a")],
        _file_is(_is_ordinary, "a"),
        name="a",
        steps=FILE_STEPS & _BULK,
        varied=(),
        impossible={"put_file"},
        expects_refusals=True,
    ),
    "followed-file": Situation(
        [write(NAME)],
        lambda world: world.unchecked and _file_is(_is_ordinary)(world),
        circumstances=[call("start_standby", folder="")],
        checks=[call("check_standby"), call("check_mirror"), call("check_followed_directory")],
        steps=_CHANGES - {"let_expire"} | {"remove", "move_or_copy", "tag", "take_lock", "delete_all", "rename_all"},
        varied=(),
    ),
    "file-with-a-webhook": Situation(
        [write(NAME)],
        _file_is(_is_ordinary),
        circumstances=[call("check_webhook")],
        checks=[call("check_webhook")],
        steps=_steps_of("webhooks") | _CREATIONS | {"delete", "patch", "rename_all", "revert_file", "take_lock"},
        varied=_steps_of("webhooks"),
    ),
    "user-who-may-write": _as_anna("write", "", varied={"write"}),
    "user-who-may-only-read": _as_anna("read", "", {"create_lock_file"}, varied=_CHANGES, expects_refusals=True),
    "user-of-another-folder": _as_anna(
        "admin",
        "z/",
        {
            "browse",
            "create_lock_file",
            "download_archive",
            "measure",
            "read_versions",
            "replace_version",
        },
        varied=_READS | {"duplicate"},
        expects_refusals=True,
    ),
    "full-quota": Situation(
        # A prelude may have switched to a cluster that lacks the neighbours, so write all the files that count.
        [write("a/c d"), write("a/d/e"), write("a/db-wal"), write(NAME), delete(NAME)],
        lambda world: world.model.quotas and _is_missing(world) and len(world.model.tree.under("a/")) >= 3,
        circumstances=[call("set_quota", folder="a/", limit=("--files", 3))],
        exit=[call("set_quota", folder="a/", limit=None)],
        varied=_CREATIONS,
        impossible={*_NEED_THE_FILE, "expire_by_lifecycle", "hold_election", "insert_row", "queue_for_lock"},
        expects_refusals=True,
    ),
    "locked-rule": Situation(
        [write(NAME), call("lock_rule", folder=""), write(NAME, 5000)],
        _has_protected_past,
        steps=_DESTRUCTIVE | {"read_versions", "remove_delete_marker"},
        varied=_ATTACKS | {"write", "delete", "remove_delete_marker"},
        impossible={"purge without a rule"},
    ),
    "object-lock": Situation(
        [call("enable_object_lock"), write(NAME), write(NAME, 5000)],
        _has_only_default,
        steps=_DESTRUCTIVE | _OBJECT_LOCK | {"lock_rule", "remove_delete_marker"},
        varied=_ATTACKS | _OBJECT_LOCK | {"write", "upload"},
        impossible={"purge without a rule"},
    ),
    "governance-mode": Situation(
        [
            write(NAME),
            call("enable_object_lock", has_default=False),
            call("protect_version", name=NAME, how="governance"),
        ],
        lambda world: world.model.protection.governed and _file_is(_is_ordinary)(world),
        steps=_steps_of("governance") | _REMOVALS | {"try_to_destroy_versions", "prune_unprotected_versions"},
        varied=_steps_of("governance"),
        impossible={"purge without a rule"},
    ),
    "governance-under-a-locked-rule": Situation(
        [write(NAME), call("enable_object_lock"), call("lock_rule", folder="a/")],
        lambda world: world.model.protection.folders and _file_is(_is_ordinary)(world),
        steps=_steps_of("governance"),
        varied=(),
    ),
    "former-locks": Situation([write(NAME)], _file_is(_is_ordinary), steps=_steps_of("former_locks")),
    "database-mistakes": Situation([write(NAME)], _file_is(_is_ordinary), steps=_steps_of("database_mistakes")),
    "half-undos": Situation([write(NAME)], _file_is(_is_ordinary), steps=_steps_of("half_undos")),
    "passing-time": Situation(
        [call("switch_over")],
        lambda world: world.here is world.other and not world.other.is_spoilt,
        steps={"await_lifecycle", "outlast_protection", "repeat_within_the_hour"},
    ),
    "keyed-requests": Situation([write(NAME)], _file_is(_is_ordinary), steps=_steps_of("retries")),
    "packed-files": _in_use(_steps_of("packing")),
    "blocked-standby": Situation([write(NAME)], _file_is(_is_ordinary), steps=_BLOCKADES),
    "changed-standby": Situation([write(NAME)], _file_is(_is_ordinary), steps=_FAILOVERS),
    "protection-under-stress": Situation(
        [
            call("switch_over"),  # Only the other cluster's disk and clock can be changed.
            write("ab"),
            write(ELSEWHERE),
            call("lock_rule", folder="z/"),
            write(ELSEWHERE),
            call("enable_object_lock"),
            call("protect_version", name="ab", how="legal hold"),
            write("a/d/e"),
            call("protect_version", name="a/d/e", how="governance"),
            write(NAME, 140_000),
            write(NAME),
        ],
        lambda world: world.here is world.other and not world.other.is_spoilt and _has_protected_past(world),
        checks=[
            write("ab"),
            call("prune_unprotected_versions"),
            *(call("try_to_destroy_versions", name=name) for name in (NAME, ELSEWHERE, "ab", "a/d/e")),
            call("unlock"),
        ],
        steps={"fill_disk", "restart_with_clock_ahead", "restore_everything"},
        varied=(),
    ),
    "lost-server": Situation(
        [write(NAME)],
        lambda world: not all(machine.serves for machine in world.main.machines),
        circumstances=[call("lose_server", place=2)],
        steps={"ask_for_health", "stop_server_if_health_allows", "write", "read", "take_lock"},
    ),
    "administration": _in_use(CLUSTER_STEPS & _CHEAP - _steps_of("mishaps") - _FIRST_RULE),
    "bucket-without-rules": Situation(
        [write(NAME)],
        _file_is(_is_ordinary),
        checks=[write(NAME, 140_000), write(NAME), call("read_earlier_file", name=NAME)],
        steps=_FIRST_RULE,
    ),
    "faults": _in_use(CLUSTER_STEPS & _steps_of("servers") - _CHEAP),
    "mishaps": _in_use(CLUSTER_STEPS & _steps_of("mishaps")),
    "changes-of-members": _in_use(CLUSTER_STEPS & _steps_of("members")),
    "disasters": _in_use(CLUSTER_STEPS - _CHEAP - _steps_of("servers", "mishaps", "members") - _BLOCKADES - _FAILOVERS),
}

_UNDONE_IN = (
    *("ordinary-file", "deleted-file", "expiring-counter", "expired-file", "large-file", "private-file-with-tags"),
    *("held-lock", "open-database", "name-of-a-file-and-a-folder", "full-quota", "locked-rule", "object-lock"),
    *("user-who-may-write", "user-who-may-only-read", "user-of-another-folder"),
)
"""The situations that are repeated for undo, which needs a longer past than other steps."""
_UNDO_VARIED_IN = {"ordinary-file", "deleted-file", "user-who-may-write"}
SITUATIONS |= {
    f"undo-{title}": SITUATIONS[title]._replace(
        steps=_steps_of("undoing"), varied=_steps_of("undoing") if title in _UNDO_VARIED_IN else (), impossible=()
    )
    for title in _UNDONE_IN
}

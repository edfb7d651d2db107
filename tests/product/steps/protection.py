"""Locked rules and Object Lock, and attempts to get around them. The world checks promise 8 after every step."""

from datetime import UTC, datetime, timedelta

from fileserver.gateway.s3.api.versions import id_of
from tests.product.clusters import eventually
from tests.product.model import FOLDERS, NAMES, require
from tests.product.protection import stored_versions
from tests.product.steps import step
from tests.product.steps.files import write
from tests.product.steps.s3 import answer, ask, id_at
from tests.product.world import assume

_RETENTION = {"RetainUntilDate": f"{datetime.now(UTC) + timedelta(days=2):%Y-%m-%dT%H:%M:%SZ}"}
"""Later than a default retention ends, but earlier than the clock of ``restart_with_clock_ahead``."""
_LAST_KEY = "zz"


def _keep_every_version(world):
    """Remove the limits that rule out a lock."""
    admin = world.admin(world.here)
    assume(not world.model.lacks_room)
    for rule in admin.rules(world.top):
        if rule.versions or rule.state == "suspended":
            world.manage("keep", rule.prefix.decode())


@step("keep", opens=True, folder=FOLDERS)
def lock_rule(world, folder):
    assume(not world.model.protection.folders)
    _keep_every_version(world)
    world.manage("keep", world.top + folder, "--days", 1, "--lock", "--yes")
    world.model.protection.folders.add(folder)


def configure_object_lock(world, default_mode):
    rule = {"Rule": {"DefaultRetention": {"Mode": default_mode, "Days": 1}}} if default_mode else {}
    answer(world, "put_object_lock_configuration", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", **rule})


@step(opens=True, has_default=(True, False))
def enable_object_lock(world, has_default):
    protection = world.model.protection
    assume(world.model.tree.names())
    _keep_every_version(world)
    answer(world, "put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
    configure_object_lock(world, "COMPLIANCE" if has_default else None)
    protection.has_object_lock = True
    protection.default_since = world.observe(world.here).version if has_default else None


def newest_version(world, name):
    stored = stored_versions(world.admin(world.here), world.top)
    return stored[max(key for key in stored if key[0] == name)]


def _write_without_default(world, name):
    with world.using(world.here):
        configure_object_lock(world, None)
        world.break_lock(name)
        write(world, "client", name, 9)
        configure_object_lock(world, "COMPLIANCE" if world.model.protection.default_since else None)


@step(weight=2, name=NAMES, how=("retention", "legal hold", "governance"))
def protect_version(world, name, how):
    model = world.model
    file = model.tree.files.get(name)
    assume(model.protection.has_object_lock and file and not file.has_lock_mark and not model.may_refuse_content)
    protection = model.protection
    if how == "legal hold":
        result = ask(world, "put_object_legal_hold", Key=name, LegalHold={"Status": "ON"})
    else:
        if (name, newest_version(world, name).id) in protection.versions:  # The mode may be unchangeable.
            _write_without_default(world, name)
        retention = _RETENTION | {"Mode": "GOVERNANCE" if how == "governance" else "COMPLIANCE"}
        result = ask(world, "put_object_retention", Key=name, Retention=retention)
        if result.status:  # The model takes no version under a default for unprotected.
            answer(world, "put_object_retention", Key=name, Retention=retention)
    require(model.may(world.user, "write", name) != bool(result.status), f"a {how} ignores the permissions")
    newest = name, newest_version(world, name).id
    if not result.status or how != "legal hold":
        protection.chosen.add(newest)
    if how == "governance":
        protection.governed.add(newest)


@step("purge", weight=3, name=NAMES)
def try_to_destroy_versions(world, name):
    numbers = [number for each, number in world.model.protection.versions if each == name]
    assume(numbers)
    admin, path = world.admin(world.here), world.top + name
    stored = stored_versions(admin, world.top)
    for number in sorted({min(numbers), max(numbers)}):
        version = stored[name, number]
        place = sum(each.version > version.file.version for each in admin.versions(path))
        options = {"Key": name, "VersionId": id_at(world, name, place, id_of(version))}
        options["BypassGovernanceRetention"] = (name, number) not in world.model.protection.governed
        ask(world, "put_object_retention", "admin", **options, Retention={})
        result = ask(world, "delete_object", "admin", **options)
        require(result.status, f"a protected version of {name} can be deleted")
    if not stored[name, min(numbers)].is_latest:
        for words in ((path,), ("-r", world.top)):
            require(world.fs("purge", *words, user="admin").status, f"a protected version of {name} can be purged")


@step("keep", how=("--versions 1", "--off", "--leave-out"))
def try_to_weaken_rule(world, how):
    protection = world.model.protection
    assume(protection.is_used and world.model.tree.names())
    folder = min(protection.folders, default="")
    for prefix in (folder, f"{folder}narrower/"):
        result = world.fs("keep", world.top + prefix, *how.split(), "--yes", user="admin")
        require(result.status, f"keep {how} has weakened the protection of '{prefix}'")


@step("keep")
def prune_unprotected_versions(world):
    """Object Lock allows any age limit. A delete marker that sorts last shows when the pruner has been through."""
    model = world.model
    assume(model.protection.has_object_lock and "" not in model.protection.folders)
    assume(not model.may_refuse_content and not world.unchecked)
    model.known_since = None
    answer(world, "delete_object", Key=_LAST_KEY)
    world.manage("keep", world.top, "--days", 0.000001, "--yes")
    eventually(
        lambda: "DeleteMarkers" not in answer(world, "list_object_versions", Prefix=_LAST_KEY),
        "protected versions hold up the pruner",
    )
    world.manage("keep", world.top)


@step(weight=0.3)
def unlock(world):
    assume(world.model.protection.is_used)
    require(world.fs("keep", world.top, "--unlock", user="admin").status, "an admin can lift protection")
    world.unlock(world.here)
    world.manage("purge", "-r", world.top)
    world.model.known_since = None

"""Backups, and restoring them in part or as a whole."""

import copy
import os
import shutil
import time
from pathlib import Path
from typing import NamedTuple

from fileserver.model.sqlite_files import has_magic_number
from tests.product import clusters
from tests.product.model import (
    FOLDERS,
    NAMES,
    PARTLY_DONE,
    SUBFOLDERS,
    File,
    Instant,
    Intent,
    Model,
    check_outcome,
    have_clash,
    require,
)
from tests.product.protection import check_restored_fates
from tests.product.steps import step
from tests.product.steps.files import json_lines
from tests.product.steps.folders import tree_at
from tests.product.steps.locks import locked_in_mount, note_lock
from tests.product.world import assume


class Backup(NamedTuple):
    path: Path
    model: Model


def _new_backup(world, path):
    world.notes["backup"] = Backup(path, copy.deepcopy(world.model))
    world.manage("restore", "--check", path)


def last_backup(world):
    if "backup" not in world.notes:
        back_up_to_file(world)
    return world.notes["backup"]


@step("backup", "restore", opens=True)
def back_up_to_file(world):
    path = world.directory / f"backup-{world.number()}"
    world.cleanups.callback(path.unlink, missing_ok=True)
    world.manage("backup", path)
    _new_backup(world, path)


@step("backup", keep=(1, 2))
def back_up_into_directory(world, keep):
    series = world.directory / f"backups-of-{world.here.name}"
    world.cleanups.callback(shutil.rmtree, series, ignore_errors=True)
    world.manage("backup", "--into", series, "--keep", keep)
    _new_backup(world, (series / "latest").resolve())
    tree, saved = world.model.tree, tree_at(series / "latest" / "files" / world.top).files
    for name in {*tree.files, *saved}:
        found, wanted = saved.get(name), tree.files.get(name)
        if tree.has_lock(name):
            require(not found, f"the backup has the lock {name} as a plain file")
        elif not have_clash(tree.names(), near=name):
            require(found and wanted and found.content == wanted.content, f"the backup has {found} as {name}")
    require(world.here.generation or len([*series.glob("2*")]) <= keep, f"more than {keep} backups are left")


@step("restore", weight=4, folder=FOLDERS, into=(None, None, *SUBFOLDERS), overwrites=(True, True, False))
def restore_some(world, folder, into, overwrites):
    backup, now = last_backup(world), world.model.tree
    saved, target = backup.model.tree, folder if into is None else into
    wanted = {target + name.removeprefix(folder): file for name, file in saved.data_under(folder).items()}
    markers = {target + name.removeprefix(folder) for name in saved.markers if name.startswith(folder)}
    present = wanted.keys() & now.files.keys()
    differing = {name for name in present if _compared(now.files[name]) != _compared(wanted[name])}
    spared = {name for name in present if now.has_lock(name) or not overwrites}
    locked = overwrites and locked_in_mount(world, differing - spared | wanted.keys() - present)
    options = *(["--into", world.top + target] if into else []), *["--overwrite"] * overwrites
    result = world.fs("restore", backup.path, "--only", world.top + folder, *options)
    require(result.status or not locked, f"restore has succeeded, although a mount has locked {locked}")
    may_fail = bool(spared or (markers & {*now.markers} and not overwrites))  # The attributes of folders may differ.
    may_fail |= have_clash({*now.names(), *wanted, *markers}, near=target) or not wanted
    may_fail |= bool(locked_in_mount(world, wanted))
    changes = {name: file for name, file in wanted.items() if name not in spared and not locked}
    obstacle = f"restore has left {differing & spared} as they were" if differing & spared else ""
    logs = {name + suffix for name in wanted for suffix in ("-wal", "-journal")}
    for log in (logs - wanted.keys()) & now.files.keys():
        may_fail = True
        related = (now.files[name] for name in (log, log.rpartition("-")[0]) if name in now.files)
        if now.files[log].content and not now.has_lock(log) and any(has_magic_number(it.content) for it in related):
            obstacle = f"SQLite would apply {log}"
            is_in_use = not overwrites and log.rpartition("-")[0] in present
            is_called_stale = f"SQLite would apply {world.top}{log}:" in result.errors
            require(not (is_in_use and is_called_stale), f"restore calls {log} stale, but has left its database alone")
    world.expect(result, Intent(changes, obstacle, may_fail, goes_on=True))


def _compared(file):
    return file._replace(is_private=False)  # A replaced file keeps its mode if the backup has none.


def flip_last_byte(path: Path) -> None:
    """Damage a file as a disk does, without changing its size or time."""
    content, times = path.read_bytes(), path.stat()
    path.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    os.utime(path, ns=(times.st_atime_ns, times.st_mtime_ns))


@step("restore", is_costly=True, name=NAMES, remedy=("check", "restore", "skip", "30 nights", "30 nights"))
def let_backup_rot(world, name, remedy):
    """Rot is never restored. A check finds it at once, and the nightly job within a month."""
    tree = world.model.tree
    assume(tree.data_under("").get(name, File(b"")).content and not have_clash(tree.names(), near=name))
    back_up_into_directory(world, keep=2)
    latest = last_backup(world).path.with_name("latest")
    world.note("rot", latest / "files" / world.top / name)
    flip_last_byte(latest / "files" / world.top / name)
    if remedy == "skip":
        _restore_all_but(world, name)
        return
    if remedy == "restore":
        result = world.fs("restore", latest, "--only", world.top + name, "--exact", "--into", f"{world.top}z/new")
        world.expect(result, Intent(obstacle="the file is damaged in the backup"))
    if remedy != "30 nights":
        require(world.fs("restore", "--check", latest).status, "the check overlooks a damaged file")
    for _ in range(30 if remedy == "30 nights" else 1):
        world.manage("backup", "--into", latest.parent, "--keep", 2)
    world.notes["backup"] = last_backup(world)._replace(path=latest.resolve())
    is_repaired = (latest / "files" / world.top / name).read_bytes() == tree.files[name].content
    require(is_repaired, f"after {remedy}, the latest backup is still damaged")


def _restore_all_but(world, damaged):
    backup = world.notes.pop("backup")  # Later steps expect an intact one.
    replace_cluster(world, world.there, keeps_authority=True)
    result = world.fs("restore", backup.path, "--skip-damaged", "--yes", on=world.there, user="admin")
    require(result.status == PARTLY_DONE, f"--skip-damaged has ended with {result.status}")
    require(f"{world.top}{damaged}: left out" in result.errors, f"--skip-damaged doesn't name {damaged}")
    _check_restored(world, world.there, backup.model, damaged)


@step("backup", is_costly=True, begins_here=(True, False))
def back_up_both_clusters(world, begins_here):
    """A job that reaches another cluster names the first one's backups, and removes none of them."""
    # An empty backup displaces no other one, however old that is, and isn't sent.
    assume(not world.unchecked)
    assume(all(any(not path.endswith("/") for path in it.model.tree.files) for it in (world.here, world.there)))
    series, newest = world.directory / f"backups-{world.number()}", {}
    world.cleanups.callback(shutil.rmtree, series, ignore_errors=True)
    first, second = (world.here, world.there) if begins_here else (world.there, world.here)
    is_complete = "test -f manifest && test . -ef ../latest"
    for cluster, command in ((first, is_complete), (second, is_complete), (second, "false"), (first, is_complete)):
        result = world.fs("backup", "--into", series, "--keep", 1, "--then", command, on=cluster, user="admin")
        require(result.status == (PARTLY_DONE if command == "false" else 0), f"backup has ended with {result.status}")
        others = [path for name, path in newest.items() if name != cluster.name]
        require(all(path.name.encode() in result.output for path in others), "the other cluster's backup isn't named")
        newest[cluster.name] = (series / "latest").resolve()
        require({*series.resolve().glob("2*")} == {*newest.values()}, "--keep has left the wrong backups")
    result = world.fs("restore", series / "latest", user="admin")
    require(result.status and "another cluster" in result.errors, "restore takes latest although two clusters share it")


def replace_cluster(world, cluster, *, keeps_authority):
    """Lose a cluster with all of its disks, and make a new one of one server at its first address."""
    assume(not world.unchecked)
    cluster.is_spoilt = True
    if cluster.machine(1).address not in cluster.login().servers:
        world.unmount(cluster)  # The mount couldn't find the new cluster.
    world.note("replace_cluster", cluster.name, *["--keep-authority"] * keeps_authority)
    world.disconnect()
    cluster.erase()
    clusters.found({cluster: 1}, world.directory / "admin.token", keeps_authority=keeps_authority)
    cluster.generation += 1
    world.notes.pop(("locks", cluster.name), None)
    cluster.model, world.user = Model(), "admin"
    if not keeps_authority and cluster.mount:  # The mount doesn't trust the new servers, but has to stay.
        world.note("sleep", 3)
        time.sleep(3)
        cluster.check_processes()
        world.unmount(cluster)


@step("restore", weight=2, is_costly=True, is_here=(True, False), keeps_authority=(True, True, False))
def restore_everything(world, is_here, keeps_authority):
    backup, cluster = last_backup(world), world.here if is_here else world.there
    replace_cluster(world, cluster, keeps_authority=keeps_authority)
    result = world.fs("restore", backup.path, on=cluster, user="admin")
    if result.status:  # A bucket may have been public.
        require("lets anyone do more" in result.errors, f"restore has failed: {result.errors}")
        world.manage("restore", backup.path, "--yes", on=cluster)
    _check_restored(world, cluster, backup.model)


def _check_restored(world, cluster, saved: Model, damaged: str = ""):
    check_outcome(saved.tree, world.adopt(cluster), 0, Intent({damaged: None} if damaged else {}))
    for name in filter(cluster.model.tree.has_lock, cluster.model.tree.files):
        note_lock(world, cluster, name)
    cluster.model.quotas = dict(saved.quotas)
    cluster.model.protection = copy.deepcopy(saved.protection)
    if damaged:  # Versions of any name may have shared the damaged content.
        cluster.model.protection.versions.clear()
    else:
        check_restored_fates(world, world.admin(cluster), saved.protection)
    users = {each["name"]: each for each in json_lines(world.manage("users", "--json", on=cluster))}
    require(users.keys() == {"admin", "anna", *saved.permissions}, f"the users are {[*users]}")
    for name, (level, folder) in saved.permissions.items():
        require(users[name][level] == [world.top + folder], f"the restored permissions are {users[name]}")
    quotas = {each.prefix.decode().removeprefix(world.top) for each in world.admin(cluster).users.quotas()}
    require(quotas == saved.quotas.keys(), f"the restored quotas are those of {quotas}")
    for name in users.keys() - {"admin"}:
        world.manage("users", "remove", name, on=cluster)
    world.note("make_users", cluster.name)
    world.make_users(cluster)
    for then in [each for each in saved.instants if saved.knows(each)][-3:]:
        _check_instant(world, cluster, then, damaged)


def _check_instant(world, cluster, then: Instant, damaged: str):
    admin = world.admin(cluster)
    for name, file in then.tree.files.items():
        if name == damaged:  # Its versions may have shared the damaged content.
            continue
        require(
            admin.read(world.top + name, at=then.version).content == file.content,
            f"the past of {name} differs",
        )

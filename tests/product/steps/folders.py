"""The commands that work on many files: ``mv``, ``cp``, ``rm``, ``mkdir``, ``put`` and ``get``."""

import os
import shutil
from pathlib import Path

import attrs

from tests.product.model import (
    FOLDERS,
    NAMES,
    SIZES,
    SUBFOLDERS,
    File,
    Intent,
    Tree,
    check_outcome,
    have_clash,
    may_split_database,
    require,
)
from tests.product.steps import step
from tests.product.world import assume

PATTERNS = ("", "", "b", "d")


def excluding(pattern):
    return ["--exclude", pattern] if pattern else []


def included(files, folder, pattern):
    """Return the files that ``--exclude`` leaves."""
    return {name: file for name, file in files.items() if pattern not in name.removeprefix(folder).split("/")}


@step("mv", "cp", weight=2, command=("mv", "cp"), source=NAMES + SUBFOLDERS * 3, target=NAMES + SUBFOLDERS * 3)
def move_or_copy(world, command, source, target):
    tree, is_folder = world.visible, source.endswith("/")
    assume(tree.has_folder(source) if is_folder else source in tree.files)
    if is_folder:
        new_prefix = target.removesuffix("/") + "/"
    elif target.endswith("/") or (target not in tree.files and tree.has_folder(f"{target}/")):
        new_prefix = f"{target.removesuffix('/')}/{source.rpartition('/')[2]}"
    else:
        new_prefix = target
    sources = tree.under(source) if is_folder else {source: tree.files[source]}
    targets = {}
    for name, file in sources.items():
        new_name = new_prefix + name.removeprefix(source)
        copy = world.derived(file)._replace(expires=False)
        targets[new_name] = world.derived(file) if command == "mv" else copy
    accepts_loss = command == "mv" and world.model.protection.is_used
    options = *["-r"] * (is_folder and command == "cp"), *["--yes"] * accepts_loss
    result = world.fs(command, *options, world.top + source, world.top + target)
    if (is_folder and new_prefix.startswith(source)) or sources.keys() & targets:
        world.expect(result, Intent(obstacle="the target overlaps the source"))
        return
    moved = {new_prefix + name.removeprefix(source) for name in tree.markers if is_folder and name.startswith(source)}
    may_fail = have_clash({*tree.names(), *targets, *moved}, near=new_prefix) or bool(moved & {*tree.markers})
    may_fail |= may_split_database(tree)
    world.expect(result, Intent((dict.fromkeys(sources) if command == "mv" else {}) | targets, may_fail=may_fail))


@step("rm", name=NAMES + FOLDERS)
def remove(world, name):
    tree = world.visible
    folder = name if name in FOLDERS else f"{name}/"
    names = tree.data_under(folder) if tree.has_folder(folder) else tree.files.keys() & {name}
    obstacle = "" if names or tree.has_folder(folder) else f"{name} doesn't exist"
    world.expect(world.fs("rm", "-r", world.top + name), Intent(dict.fromkeys(names), obstacle))


@step("mkdir", weight=0.3, folder=SUBFOLDERS)
def make_folder(world, folder):
    result = world.fs("mkdir", "-p", world.top + folder)
    world.expect(result, Intent(may_fail=have_clash(world.model.tree.names(), near=folder)))
    require(result.status or folder in world.model.tree.markers, f"{folder} doesn't exist")


def tree_at(directory: Path) -> Tree:
    """Return what a local directory has."""
    files, folders = {}, set()
    for parent, _, names in os.walk(directory):
        prefix = f"{parent}/".removeprefix(f"{directory}/")
        folders.add(prefix)
        for name in names:
            path = Path(parent, name)
            files[prefix + name] = File(path.read_bytes(), is_private=not path.stat().st_mode & 0o077)
    return Tree(files, folders)


def as_local(file):
    return File(file.content, is_private=file.is_private)


@step(weight=2, opens=True, name=NAMES, size=SIZES, mode=("644", "644", "600"))
def write_locally(world, name, size, mode):
    assume(not have_clash({*tree_at(world.local).names(), name}))
    path, data = world.local / name, world.data(size)
    world.note("install", "-D", "-m", mode, "/dev/stdin", path, before=f"{data.command} |")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data.content)
    path.chmod(int(mode, 8))


@step(weight=0.3)
def clear_locally(world):
    world.note("find", world.local, "-mindepth", 1, "-delete")
    shutil.rmtree(world.local)
    world.local.mkdir()


def stale_journals(sent, local, remote):
    """Return the journals that only the cluster has, and that ``put`` may delete together with their databases."""
    journals = {f"{name}-wal" for name in sent} & remote.files.keys() - sent.keys()
    return [*journals] if may_split_database(local, remote) else []


@step("put", weight=3, folder=FOLDERS, deletes=(True, False), pattern=PATTERNS)
def put(world, folder, deletes, pattern):
    local, remote = tree_at(world.local), world.visible
    assume(local.has_folder(folder))
    sent = included(local.under(folder), folder, pattern)
    same = [name for name, file in remote.files.items() if name in sent and file.content == sent[name].content]
    sent |= {name: sent[name]._replace(tags=None, expires=None) for name in same}
    changes = dict.fromkeys(included(remote.data_under(folder), folder, pattern) if deletes else ()) | sent
    stale = [name for name in stale_journals(sent, local, remote) if name not in changes]
    locks = [*filter(remote.has_lock, sent)]
    intent = Intent(
        {name: file for name, file in changes.items() if name not in locks} | dict.fromkeys(stale),
        obstacle=f"{locks} are locks" if locks else "",
        may_fail=have_clash({*local.names(), *remote.names()}, near=folder)
        or bool(world.model.quotas)
        or may_split_database(local, remote),
        optional=same + stale,
        goes_on=True,
    )
    options = *["--delete"] * deletes, *excluding(pattern)
    if changes and not sent and not intent.may_fail:
        result = world.fs("put", *options, world.local / folder, world.top + folder)
        world.expect(result, Intent(obstacle="an empty source would empty the target"))
    options += ("--yes",) * (deletes and not sent)
    world.expect(world.fs("put", *options, world.local / folder, world.top + folder), intent)


@step("put", name=NAMES, names_target=(True, False))
def put_file(world, name, names_target):
    local, remote = tree_at(world.local), world.visible
    assume(name in local.files and not have_clash({name, *world.model.tree.names()}, near=name))
    target = name if names_target else name[: name.rfind("/") + 1]
    same = [name] * (remote.files.get(name, File(None)).content == local.files[name].content)
    sent = local.files[name]._replace(tags=None, expires=None) if same else local.files[name]
    stale = stale_journals({name: sent}, local, remote)
    may_fail = bool(world.model.quotas) or may_split_database(local, remote)
    intent = Intent({name: sent} | dict.fromkeys(stale), may_fail=may_fail, optional=same + stale)
    result = world.fs("put", world.local / name, world.top + target)
    world.expect(result, Intent(obstacle=f"{name} is a lock") if remote.has_lock(name) else intent)


def has_had_files(world, folder):
    """Return whether the history shows a deletion in a folder, which then still exists for ``get --delete``."""
    return any(change.what in ("delete", "expire") for change in world.admin(world.here).log(world.top + folder))


def check_get(world, remote, folder, deletes, pattern, *options, may_fail=False):
    """Run ``get``, and check that the directory has got these files."""
    before = tree_at(world.local)
    data = remote.data_under(folder)
    changes = {name: as_local(file) for name, file in included(data, folder, pattern).items()}
    may_be_empty = all(data[name].has_lock_mark for name in changes)
    flags = *["--delete"] * deletes, *["--yes"] * (deletes and may_be_empty), *excluding(pattern)
    arguments = *flags, *options, world.top + folder, f"{world.local}/{folder}"
    result = world.fs("get", *arguments)
    if result.status and "was filled from the cluster" in result.errors:  # An earlier step has replaced the cluster.
        require(tree_at(world.local).files == before.files, "get has changed files although it has refused")
        result = world.fs("get", "--yes", *arguments)
    optional = [name for name in changes if options and data[name].has_lock_mark]  # The past has no expiry.
    may_fail |= not world.model.may(world.user, "read", folder) or may_split_database(before, remote)
    if deletes and world.model.may(world.user, "read", folder):
        extra = included(before.under(folder), folder, pattern).keys() - remote.files.keys()
        # Only a folder with data takes the place of a file. Patterns may exclude a marker, so look at the outcome.
        solid, left = Tree(data, remote.markers), tree_at(world.local).files
        displaced = [
            it for it in before.under(folder).keys() - left if solid.has_folder(f"{it}/") and it in remote.files
        ]
        changes |= dict.fromkeys([*extra, *displaced])
        optional += displaced
    may_fail |= have_clash({*before.names(), *remote.names()}, near=folder) or len(optional) == len(data)
    is_missing = not data and not any(each.startswith(folder) for each in remote.markers)
    if deletes and is_missing and not options and not has_had_files(world, folder):
        intent = Intent(obstacle="the source has no files")
    else:
        intent = Intent(changes, may_fail=may_fail, optional=optional, goes_on=True)
    after = tree_at(world.local)
    lost = {name for name in before.files.keys() - after.files.keys() if remote.has_lock(name)}
    check_outcome(before, after, result.status, attrs.evolve(intent, changes=dict.fromkeys(lost) | intent.changes))
    require(not lost, f"it has deleted local files because the cluster has locks of their names: {lost}")


@step("get", weight=3, folder=FOLDERS, deletes=(True, False), pattern=PATTERNS)
def get(world, folder, deletes, pattern):
    check_get(world, world.visible, folder, deletes, pattern)

"""Rules that keep versions, reading the past, reverts and purges."""

from contextlib import suppress

from fileserver.client import GoneError, NoSuchFileError
from tests.product.model import FOLDERS, NAMES, PARTLY_DONE, SUBFOLDERS, Broken, File, Intent, have_clash, require
from tests.product.steps import step
from tests.product.steps.files import check_read, json_lines
from tests.product.steps.folders import PATTERNS, check_get, excluding, included
from tests.product.steps.locks import locked_in_mount
from tests.product.world import assume

AGES = (1, 2, 3, 6)
"""How many changes ago an instant was."""


@step("keep", weight=0.5, opens=True)
def keep_everything(world):
    model = world.model
    assume(not model.lacks_room)
    world.manage("keep", world.top)
    if model.known_since is None and len(world.admin(world.here).rules(world.top)) == 1:
        model.known_since = world.observe(world.here).version


@step("keep", weight=0.5, folder=FOLDERS, options=("--versions 1", "--days 1", "--off", "--leave-out"))
def change_rule(world, folder, options):
    status = world.fs("keep", world.top + folder, *options.split(), "--yes", user="admin").status
    may_fail = world.model.lacks_room or world.model.protection.is_used or options in {"--off", "--leave-out"}
    require(not status or may_fail, "the rule is refused")
    protection = world.model.protection
    if protection.has_object_lock and (status, folder, options) == (0, "", "--off"):
        require(not world.model.tree.names(), "Object Lock has ended although its bucket has files")
        protection.has_object_lock, protection.default_since = False, None
    world.model.known_since = None


def _is_touched(model, name, old):
    """Return whether a version may have been both permanent and expiring. Instants can't date a touch exactly."""
    states = (it.tree.files.get(name, old) for it in model.instants)
    return any(file.content == old.content and file.expires != old.expires for file in states)


def _as_kept(model, then):
    """Return the tree of an instant without the locks that have been released since. No rule keeps those."""
    files = dict(then.tree.files)
    later = model.instants[model.instants.index(then) :]
    for name, file in then.tree.files.items():
        if file.is_lock and any(it.tree.files.get(name) != file for it in later):
            del files[name]
    return then.tree._replace(files=files)


def _has_touched_lock(model, then):
    """Return whether a marked file may be kept or not, because it has been both permanent and expiring."""
    permanent = (file for it in model.instants for file in it.tree.files.values() if not file.expires)
    marked = {file.content for file in permanent if file.has_lock_mark} | model.converted_locks
    return any(file.is_lock and file.content in marked for file in then.tree.files.values())


@step(name=NAMES, age=AGES)
def read_earlier_file(world, name, age):
    check_earlier_read(world, name, age, lambda version: world.fs("read", "--at", version, world.top + name))


def check_earlier_read(world, name, age, read):
    then = world.model.instant(age)
    assume(not _has_touched_lock(world.model, then))
    result = read(world.version_of(then))
    if world.model.knows(then) or not result.status:
        check_read(result, world.model.seen_by(world.user, _as_kept(world.model, then)).files.get(name))


@step(folder=FOLDERS, age=AGES, deletes=(True, False), pattern=PATTERNS)
def get_earlier_folder(world, folder, age, deletes, pattern):
    then = world.model.instant(age)
    assume(not _has_touched_lock(world.model, then))
    tree = world.model.seen_by(world.user, _as_kept(world.model, then))
    check_get(
        world, tree, folder, deletes, pattern, "--at", world.version_of(then), may_fail=not world.model.knows(then)
    )


def reverted(model, name, old):
    """An existing file keeps its expiry. A deleted one gets that of the version, if a rule has recorded it."""
    if name in model.tree.files:
        expires = model.tree.files[name].expires
    elif old.expires or _is_touched(model, name, old):
        expires = None
    else:
        expires = False
    has_lock_mark = old.has_lock_mark and not expires
    return old._replace(
        expires=expires, has_lock_mark=has_lock_mark, tags=None
    )  # The past has each version's last tags.


def may_split_database(model, is_covered):
    """Return whether a command covers only one of a database and its journal, so that it may be refused."""
    has_journal = any("a/db-wal" in each.tree.files for each in model.instants) or "a/db-wal" in model.passing_names
    return has_journal and is_covered("a/db") != is_covered("a/db-wal")


def file_revert(model, name, old, may_fail):
    if model.tree.has_lock(name):
        return Intent(obstacle=f"{name} is a lock")
    assume(not (old.has_lock_mark and any(_has_touched_lock(model, each) for each in model.instants)))
    if old.is_lock and name not in model.tree.files:
        return Intent(obstacle=f"{name} was a lock")
    if old.is_lock:  # Only the current version can be chosen, and the model can't tell it from an equal one.
        if old.content != model.tree.files[name].content:
            return Intent(obstacle=f"{name} was a lock")
        may_fail = True
    may_fail |= may_split_database(model, name.__eq__)
    return Intent({name: reverted(model, name, old)}, may_fail=may_fail, may_exceed_quota=True)


@step("revert", name=NAMES, age=AGES, is_recursive=(False, True))
def revert_file(world, name, age, is_recursive):
    model = world.model
    then = model.instant(age)
    assume(name in then.tree.files)
    old, now = then.tree.files[name], model.tree.files.get(name, File(b""))
    may_fail = not model.knows(then) or have_clash(model.tree.names() | {name}, near=name)
    intent = file_revert(model, name, old, may_fail)
    if is_recursive:  # The name then has to be that of a file only, and locks of both kinds are respected.
        assume(not any(each.tree.has_folder(f"{name}/") for each in model.instants))
        if old.is_lock or now.is_lock:
            intent = Intent(may_fail=True, obstacle="" if old.is_lock else f"a lock keeps {name} from coming back")
        elif locked := locked_in_mount(world, {name}):
            intent = Intent(obstacle=f"a mount has locked {locked}")
    world.expect(world.fs("revert", *["-r"] * is_recursive, "--at", world.version_of(then), world.top + name), intent)


@step("revert", weight=3, folder=FOLDERS, age=AGES, pattern=PATTERNS)
def revert_folder(world, folder, age, pattern):
    def run(version):
        return world.fs("revert", "-r", *excluding(pattern), "--at", version, world.top + folder)

    check_revert(world, folder, age, pattern, run)


def _is_former_lock(then, now):
    return all(file and file.has_lock_mark for file in (then, now)) and then.content == now.content


def check_revert(world, folder, age, pattern, run):
    model = world.model
    then, now = model.instant(age), world.visible
    old = model.seen_by(world.user, then.tree)
    if any(file.has_lock_mark for file in old.under(folder).values()):
        assume(not _has_touched_lock(model, then))
    changes = dict.fromkeys(now.data_under(folder))
    doubtful = set()
    for name, file in old.under(folder).items():
        if file.is_lock or now.has_lock(name):
            continue
        changes[name] = reverted(model, name, file)
        expired = model.file_before_expiry(name, then)
        if not file.expires and not _is_touched(model, name, file):
            continue  # No later deadline keeps a permanent file from coming back.
        if expired is None:
            if any(version > then.version for version, _ in model.expiries):  # It may have been renamed first.
                doubtful.add(name)
        elif expired.content == file.content and not _is_touched(model, name, file):
            del changes[name]
        else:  # The step that changed it may have deleted it first, and then the expiry was that of another file.
            doubtful.add(name)
    changes = included(changes, folder, pattern)
    same = {name for name, file in now.files.items() if changes.get(name) == file._replace(tags=None)}
    # A lock that `touch` has made permanent still has the version that it had then.
    same |= {name for name in changes if _is_former_lock(old.files.get(name), now.files.get(name))}
    locked = locked_in_mount(world, changes.keys() - same - doubtful)
    may_fail = not model.knows(then) or not old.has_folder(folder) or have_clash(old.names() | now.names(), near=folder)
    may_fail |= not model.seen_by(world.user, _as_kept(model, then)).has_folder(folder)
    may_fail |= bool(locked_in_mount(world, changes))  # Equal content may still be another version.
    may_fail |= may_split_database(
        model, lambda name: name.startswith(folder) and bool(included({name: None}, folder, pattern))
    )
    blocked = included(
        {name: file for name, file in old.data_under(folder).items() if now.has_lock(name)}, folder, pattern
    )
    result = run(world.version_of(then))
    may_be_blocked = blocked or (may_fail and any(file.has_lock_mark for file in now.files.values()))
    if result.status == PARTLY_DONE and may_be_blocked:
        if model.may_refuse_content:  # The status is the same if a later batch was refused.
            may_fail = True
        else:  # All other files must be done.
            result = result._replace(status=0)
    elif blocked and result.errors and not may_fail:
        require(result.status, f"revert has succeeded, although a lock keeps {sorted(blocked)} from coming back")
    if locked:
        require(result.status, f"revert has succeeded, although a mount has locked {locked}")
    optional = same | doubtful
    world.expect(result, Intent({} if locked else changes, may_fail=may_fail, optional=optional, may_exceed_quota=True))


@step("versions", name=NAMES)
def read_versions(world, name):
    """A rule keeps every version, except for locks."""
    model, path = world.model, world.top + name
    assume(model.may(world.user, "read", name))
    versions = [each for each in json_lines(world.fs("versions", "--json", path)) if not each.get("deleted")]
    sizes = {each["size"] for each in versions}
    lines = world.fs("versions", path).output.splitlines()
    require(all(len(line.split()) == 5 for line in lines), f"scripts can't split the lines {lines}")
    known = [it.tree.files[name] for it in model.instants if name in it.tree.files and model.knows(it)]
    kept = {len(file.content) for file in known if not file.is_lock}
    require(kept <= sizes, f"the list lacks versions with {kept - sizes} bytes")
    if (held := [each for each in versions if each.get("kept")]) and not model.tree.has_lock(name):
        _check_space(world, path, held, is_deleted=name not in model.tree.files)


def _check_space(world, path, kept, *, is_deleted):
    """``du --versions`` and ``ls --deleted`` agree with the kept versions of a file."""
    (usage,) = json_lines(world.fs("du", "--versions", "-s", "--json", world.top))
    require(usage["kept_bytes"] >= sum(each["size"] for each in kept), f"{usage} lacks kept versions")
    deleted = json_lines(world.fs("ls", "--deleted", "--json", world.top))
    listed = [each["version"] for each in deleted if each["name"] == kept[0]["name"]]
    if is_deleted and not listed:
        changes = json_lines(world.fs("log", "--json", path))
        require(any("renamed_to" in each for each in changes), "ls --deleted lacks a file that was never renamed")
        return
    require(listed == [kept[0]["version"]] * is_deleted, f"ls --deleted has the versions {listed}")


@step("log", weight=0.3, folder=FOLDERS)
def read_log(world, folder):
    result = world.fs("log", "--json", "--name", world.top + folder)
    require(not result.status or not world.model.may(world.user, "read", folder), "the log can't be read")
    changes = json_lines(result)
    versions = [each["version"] for each in changes]
    require(versions == sorted({*versions}), f"the log has the versions {versions}")
    names = {each["path"].removeprefix(world.top) for each in changes}
    require(all(world.model.may(world.user, "read", name) for name in names), "the log names unreadable files")


@step("purge", target=NAMES + SUBFOLDERS * 3)
def purge(world, target):
    model, is_folder = world.model, target.endswith("/")
    earlier = [
        (name, file, instant)
        for instant in model.instants
        for name, file in instant.tree.under(target).items()
        if (is_folder or name == target) and file.content != model.tree.files.get(name, File(b"")).content
    ]
    names = {name for name in model.tree.under(target) if is_folder or name == target}
    assume(earlier or names)
    left = {name for name in _former_names(world, names) if not (is_folder and name.startswith(target))}
    versions = _earlier_versions(world, {name for name, _, _ in earlier})
    result = world.fs("purge", *["-r"] * is_folder, world.top + target)
    model.known_since = None
    is_incomplete = "the purge is incomplete" in result.errors
    if not result.status or is_incomplete:
        require(model.may(world.user, "admin", target), f"{world.user} isn't an admin of {target}")
        is_seen = any(model.may(world.user, "read", name) for name in left)
        is_admitted = (is_incomplete and result.status) or "cut short" in result.errors
        require(is_admitted or not is_seen, f"purge succeeds, although versions remain under {left}")
        for name, file, instant in earlier[-2:]:
            read = world.fs("read", "--at", world.version_of(instant), world.top + name)
            require(read.status or read.output != file.content, f"a purged version of {name} can still be read")
        # Without a rule, only the history has these versions, and it serves them by number.
        for name, version in versions:
            with suppress(GoneError, NoSuchFileError):
                world.admin(world.here).read(world.top + name, version=version)
                raise Broken(f"the purged version {version} of {name} can still be read")


def _earlier_versions(world, names):
    """Return the name and number of each version that these files had before their current one."""
    found = []
    for name in sorted(names):
        with suppress(NoSuchFileError):
            versions = world.admin(world.here).versions(world.top + name)
            found += [(name, each.version) for each in versions if not each.is_latest and not each.is_deletion]
    return found


def _former_names(world, names):
    """Return the names from which these files were moved, while a rule kept everything, and unchanged since."""
    model, former = world.model, set()
    for before, after in zip(model.instants, model.instants[1:], strict=False):
        for name in model.tree.files.keys() & names if model.knows(before) else ():
            file, later = model.tree.files[name], [it for it in model.instants if it.version >= after.version]
            is_data = file.content and not file.has_lock_mark
            if is_data and name not in before.tree.files and all(it.tree.files.get(name) == file for it in later):
                former |= {it for it, old in before.tree.files.items() if old == file and it not in after.tree.files}
    return former

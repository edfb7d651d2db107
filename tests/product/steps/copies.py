"""Copies to the other cluster, the standby, and switching over."""

import json
import shutil
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from fileserver.backup.standby.divergence import COPY_BACK_OR_DISCARD
from fileserver.backup.standby.unrecorded import IF_MISSING, IF_UNEXPLAINED
from fileserver.client import NoSuchFileError, VersionError
from fileserver.model.sqlite_files import is_journal
from tests.product.clusters import PATIENCE_SECONDS, await_servers, eventually
from tests.product.losses import is_refused_for_loss
from tests.product.model import FOLDERS, File, Intent, check_outcome, require
from tests.product.steps import step
from tests.product.steps.backups import replace_cluster
from tests.product.steps.locks import held_locks
from tests.product.steps.s3 import ask
from tests.product.steps.servers import send, start
from tests.product.world import Computed, Result, assume
from tests.support.processes import Process

_HEARTBEAT_WAIT_SECONDS = 0.7
"""Long enough for a standby to report to its source, with the interval in ``limits``."""
_UNDO_ATTEMPTS = 31
"""An undo is conditional, so it can lose against each of the writes that a running copy has yet to send."""
_CHANGES = (
    "write",
    "append",
    "delete",
    "create",
    "patch",
    "truncate",
    "rename",
    "copy",
    "make_private",
    "touch",
    "tag",
    "undo",
)


class Standby(NamedTuple):
    process: Process
    output: Path
    folder: str
    deletes: bool
    user: str
    locks: set[str]
    """The locks that programs hold in the target."""


def _copy(world, folder):
    """Return the command. A copy can add rules, so the model forgets the target's past."""
    login = world.there.login()
    world.there.model.known_since = None
    servers = Computed(",".join(login.servers), f"$(servers {world.there.name})")
    return "copy", world.top + folder, "--to", servers, "--to-ca", login.authority


def _copy_with_consent(world, folder, *options, must_ask=False):
    """Run one pass. If it asks, check that it has changed nothing, and repeat it with --yes."""
    result = world.fs(*_copy(world, folder), *options)
    has_asked = is_refused_for_loss(result)
    require(has_asked or result.status == 2 or not must_ask, "a pass discards the target's files without asking")
    if not has_asked:
        return result
    check_outcome(world.there.model.tree, world.adopt(world.there), 0, Intent({}))
    return world.fs(*_copy(world, folder), *options, "--yes")


@step("copy", folder=FOLDERS)
def copy_once(world, folder):
    assume(not world.unchecked)
    files, locks = world.visible.under(folder), held_locks(world, world.there)
    reads_all = world.model.may(world.user, "read", folder)
    result = _copy_with_consent(world, folder)
    require(result.status or reads_all, "a copy that could read only a part exits with 0")
    changes = {name: file for name, file in files.items() if name not in locks}
    changes |= dict.fromkeys(_stale_journals(files, world.there.model.tree.files), File(b"", expires=None, tags=None))
    may_fail = not reads_all or not files or bool(locks & files.keys())
    optional = [name for name, file in files.items() if file.is_lock]
    blocked = {name for name in locks & files.keys() if not files[name].is_lock}
    obstacle = f"the locks {blocked} are in the way" if blocked else ""
    if folder and not any(name.startswith(folder) for name in world.model.tree.names()):
        obstacle = "the source doesn't exist"
    with world.using(world.there):
        world.expect(result, Intent(changes, obstacle, may_fail, optional, goes_on=True, names_version=True))


def _stale_journals(originals, copies):
    """Return the journals that only the target has, and that SQLite would apply to a replaced database."""
    replaced = [name for name, file in originals.items() if name not in copies or copies[name].content != file.content]
    journals = {name + suffix for name in replaced for suffix in ("-wal", "-journal")}
    extra = (journals & copies.keys()) - originals.keys()
    return [name for name in extra if is_journal(name.encode(), copies[name].content)]


def _has_files(tree, folder):
    files = tree.under(folder).items()
    return any(not file.is_lock and (file.content or not name.endswith("/")) for name, file in files)


def _is_swapped(world, folder):
    """Return whether --delete would remove more files that the source has never had than the source has."""
    source, target = world.model, world.there.model.tree
    foreign = target.under(folder).keys() - source.passing_names.union(*(it.tree.files for it in source.instants))
    own = [name for name in source.tree.names() if name.startswith(folder)]
    return _has_files(source.tree, folder) and len(foreign) > len(own) and not any(map(target.has_lock, foreign))


@step("copy", folder=("", *FOLDERS), is_dry_run=(False, False, True))
def copy_and_delete(world, folder, is_dry_run, *, must_ask=False):
    assume(not world.unchecked and not held_locks(world, world.there) and not held_locks(world, world.here))
    files, is_swapped = world.model.tree.under(folder), _is_swapped(world, folder)
    reads_all = world.model.may(world.user, "read", folder)
    extra = world.there.model.tree.under(folder).keys() - files.keys()
    result = _copy_with_consent(world, folder, "--delete", *["--dry-run"] * is_dry_run, must_ask=must_ask)
    require(result.status == 2 or (reads_all and not is_swapped), "the copy goes on, although it has to stop")
    # A short history may have forgotten the files that the copy didn't write itself.
    has_stopped = result.status == 2 and (not reads_all or (extra and "never came" in result.errors))
    has_stopped |= result.status == 1 and not files and not extra  # The source doesn't exist.
    with world.using(world.there):
        if has_stopped or is_dry_run:
            check_outcome(world.model.tree, world.adopt(world.here), 0, Intent({}))
        else:
            optional = [name for name, file in files.items() if file.is_lock]
            changes = dict.fromkeys(extra) | files
            world.expect(result, Intent(changes, optional=optional, goes_on=True, names_version=True))
    if not result.status:
        has_differences = is_dry_run and any(not line.startswith(b"keep ") for line in result.output.splitlines())
        check = world.fs(*_copy(world, folder), "--check")
        require(check.status in (0, int(has_differences)), "--check finds differences between equal clusters")
        lasting = [name for name in extra if is_dry_run and not world.there.model.tree.files[name].expires]
        require(check.status == 1 or not lasting, f"--check overlooks {lasting}")


@step("copy", opens=True, folder=("", *FOLDERS), deletes=(True, True, False))
def start_standby(world, folder, deletes):
    if world.unchecked:
        stop_standby(world, "TERM")
    source, target = world.model, world.there.model.tree
    is_swapped = deletes and _is_swapped(world, folder)
    own = [name for name in source.tree.names() if name.startswith(folder)]
    is_untouched = world.notes.get("stopped standby") == _standby_state(world, folder)
    has_extra = any(it.startswith(folder) for it in target.names() - {*own})

    def follow():
        process, output = world.start_fs(*_copy(world, folder), "--follow", "--json", *["--delete"] * deletes)
        world.notes["standby"] = Standby(process, output, folder, deletes, world.user, held_locks(world, world.there))
        world.unchecked = world.there
        # Other steps use both clusters, so only an untouched standby of the same source is sure to resume.
        return _catch_up(world, may_refuse=deletes and has_extra, may_have_diverged=not is_untouched)

    has_caught_up = follow()
    if not has_caught_up and _advises_one_pass(world.last):  # Earlier examples have overflowed the history.
        world.fs(*_copy(world, folder), "--delete", "--yes")
        has_caught_up = follow()
        require(has_caught_up or not _advises_one_pass(world.last) or _is_swapped(world, folder), "a pass is no help")
    require(not (has_caught_up and is_swapped), "the standby has deleted files that never came from this source")


def _advises_one_pass(result):
    """Return whether a copy has stopped for lack of a record. All refusals share a status, so the advice tells."""
    return IF_MISSING in result.errors or IF_UNEXPLAINED in result.errors


def _standby_state(world, folder):
    source, target = (world.admin(cluster).status() for cluster in (world.here, world.there))
    files = world.there.model.tree.under(folder)
    return folder, source["cluster_id"], target["cluster_id"], target["version"], files


def _reports(standby):
    return [json.loads(line) for line in standby.output.read_text().split("\n")[:-1]]


def _catch_up(world, *, may_refuse=False, may_have_diverged=False):
    """Wait until the standby reports all changes up to now, and check its files. If it stalls, stop it."""
    standby, model = world.notes["standby"], world.model
    version, asked_at = world.observe(world.here).version, time.monotonic()
    reads_all = model.may(standby.user, "read", standby.folder)
    may_stall = not reads_all or world.there.model.may_refuse_content or bool(standby.locks)
    world.note(before=f"sleep 1; fs {world.there.name} admin ls -lR {world.top}")

    def look():
        # The next line may have been computed already, but the one after it is newer than this moment.
        waited_seconds, count = time.monotonic() - asked_at, len(_reports(standby))
        eventually(lambda: len(_reports(standby)) > count + 1 or standby.process.poll() is not None, "no reports")
        if standby.process.poll() is not None:
            return "ended"
        report = _reports(standby)[-1]
        if (report["version"] or 0) >= version and report["behind_seconds"] is not None:
            if report["behind_seconds"] < waited_seconds:
                return "caught up"
            return may_stall and report["problem"] and "stalled"  # No change need follow the loss of a permission.
        require(may_stall and report["problem"], f"the report is {report}")
        return "stalled"

    state = eventually(look, f"the standby doesn't reach version {version}")
    world.last = Result(standby.process.poll() or 0, errors=standby.output.with_suffix(".err").read_text())
    if state != "caught up":
        has_diverged = COPY_BACK_OR_DISCARD in world.last.errors or _advises_one_pass(world.last)
        may_refuse = may_refuse or (may_have_diverged and has_diverged)
        require(may_stall or (may_refuse and world.last.status == 2), "the standby has ended")
        _stop(world, "KILL")
        return False
    require(reads_all, "the standby reports no delay, although its user may read only a part")
    before, files = world.there.model.tree, model.tree.under(standby.folder)
    after = world.adopt(world.there)
    for name, file in after.under(standby.folder).items():
        pasts = [it.files.get(name) for it in (before, *(each.tree for each in model.instants))]
        was_lasting = any(it and it.has_lock_mark and not it.expires for it in pasts)
        require(was_lasting or file.expires or not file.has_lock_mark, f"the copy of the lock {name} never expires")
    extra = (before.under(standby.folder).keys() | after.under(standby.folder).keys()) - files.keys()
    # Without --delete, a file that has gone from the source stays as it was at some time, or expires.
    changes = {name: None if standby.deletes else after.files.get(name) for name in extra} | files
    changes = {name: file for name, file in changes.items() if name not in standby.locks}
    check_outcome(before, after, 0, Intent(changes))
    return True


@step(weight=4)
def check_standby(world):
    assume(world.unchecked)
    _continue(world)
    _catch_up(world)


def _signal(world, name):
    standby = world.notes["standby"]
    world.note(before=f"kill -{name} ${standby.output.name}")
    standby.process.send_signal(signal.Signals[f"SIG{name}"])


def _continue(world):
    if world.notes.pop("standby is paused", False):
        _signal(world, "CONT")


@step()
def pause_standby(world):
    assume(world.unchecked)
    _signal(world, "STOP")
    world.notes["standby is paused"] = True


def _stop(world, how):
    standby, target = world.notes["standby"], world.there
    _signal(world, how)
    standby.process.wait(PATIENCE_SECONDS)
    world.admin(target).exists(world.top)  # A change that was on its way is in the log before this read.
    world.unchecked = None
    before, after = target.model.tree, world.adopt(target)
    inside = {name: after.files.get(name) for name in (*before.under(standby.folder), *after.under(standby.folder))}
    check_outcome(before, after, 0, Intent(inside))


@step(weight=0.7, how=("TERM", "KILL"))
def stop_standby(world, how):
    """Stop the standby when it is idle, since a change that it has just sent could arrive at any later time."""
    assume(world.unchecked)
    _continue(world)
    if _catch_up(world):
        _stop(world, how)
        require(how == "KILL" or not world.notes["standby"].process.returncode, "the exit status isn't 0")
        world.notes["stopped standby"] = _standby_state(world, world.notes["standby"].folder)


def _prepare_failover(world):
    """Let the standby receive two versions of a new file, and return its path."""
    assume(world.unchecked)
    standby = world.notes["standby"]
    assume(standby.user == world.user == "admin" and not standby.locks)
    assume(not world.model.may_refuse_content and not world.there.model.may_refuse_content)
    path = f"{world.top}{standby.folder}order-{world.number()}"
    for _ in range(2):
        _write_to_source(world, path)
        check_standby(world)
    return path


def _interrupt(world, copy_is):
    if copy_is == "stopped":
        _signal(world, "KILL")
        world.notes["standby"].process.wait(PATIENCE_SECONDS)
    elif copy_is != "running":
        pause_standby(world)


def _resume(world, copy_is):
    standby = world.notes["standby"]
    if copy_is == "disconnected":
        _restart(world, world.there)
    if copy_is == "stopped":
        options = ["--follow", "--json", *["--delete"] * standby.deletes]
        process, output = world.start_fs(*_copy(world, standby.folder), *options)
        world.notes["standby"] = standby._replace(process=process, output=output)
    _continue(world)


def _check_stops(world, cause, explanation):
    """Check that the copy exits, and leaves the standby as the model last saw it. Then discard the changes."""
    standby, files = world.notes["standby"], world.there.model.tree.files

    def is_kept():
        return world.observe(world.there).tree.files == files

    eventually(lambda: standby.process.poll() is not None or not is_kept(), f"the copy ignores {cause}")
    require(is_kept(), f"the copy has changed files despite {cause}")
    world.last = Result(standby.process.poll(), errors=standby.output.with_suffix(".err").read_text())
    require(world.last.status == 2 and explanation in world.last.errors, f"the copy doesn't explain {cause}")
    _stop(world, "KILL")
    if not held_locks(world, world.here) and not held_locks(world, world.there):
        copy_and_delete(world, standby.folder, is_dry_run=False, must_ask=True)


@step("copy", weight=2, is_costly=True, change=(*_CHANGES, "overflow"), copy_is=("stopped", "disconnected", "paused"))
def fail_over_unplanned(world, change, copy_is):
    """Change a file in the standby while the main site is away, and then let that return with its copy."""
    path = _prepare_failover(world)
    _interrupt(world, copy_is)
    _change_standby(world, change, path)
    _write_to_source(world, path)
    _resume(world, copy_is)
    _check_stops(world, "the work after a failover", "in the standby" if change == "overflow" else path)


@step("copy", weight=2, is_costly=True, change=_CHANGES, moment=(3, 0, 1, 10, 30))
def write_to_standby(world, change, moment):
    """Change a file in the standby amid the source's writes to it, while the copy is running."""
    path = _prepare_failover(world)

    def write_to_source(count, label):
        command = f"echo -n {label}$n | fs {world.here.name} admin write {path}"
        world.note(before=f"for n in $(seq {count}); do {command}; done")
        for number in range(1, count + 1):
            world.admin(world.here).write(path, f"{label}{number}")

    # No content repeats. Otherwise an undo could leave the file equal to the source's, which rightly stops nothing.
    write_to_source(moment, "before")
    _change_standby(world, change, path)
    write_to_source(2, "after")
    world.adopt(world.here)
    _check_stops(world, "a change in the standby", path)


@step(
    "copy",
    is_costly=True,
    how=("temporary file", "lock", "undone TTL", "same write"),
    copy_is=("paused", "stopped", "disconnected"),
)
def change_standby_harmlessly(world, how, copy_is):
    """The copy is at least paused, because a busy machine could exceed its grace period."""
    path = _prepare_failover(world)
    temporary, data = f"{path}.tmp", world.data(9)
    _interrupt(world, copy_is)
    if how == "same write":
        _ask(world, world.here, "write", path, data=data)
        _ask(world, world.there, "write", path, data=data)
        world.adopt(world.here)
    elif how == "undone TTL":
        _ask(world, world.there, "touch", path, 9000)
        _ask(world, world.there, "touch", path, 0)
    else:
        _ask(world, world.there, "create_lock_file" if how == "lock" else "write", temporary, data=data)
        _ask(world, world.there, "delete_current" if how == "lock" else "delete", temporary)
    _write_to_source(world, f"{path}.next")
    _resume(world, copy_is)
    check_standby(world)


@step("copy", is_costly=True, copy_is=("paused", "stopped"), change=("", "tag"))
def roll_back_standby(world, copy_is, change):
    """The copy sends the lost files again, unless somebody has changed the standby since."""
    path = _prepare_failover(world)
    _save_disks(world, world.there)
    _write_to_source(world, path)
    _await_arrival(world, path)
    _interrupt(world, copy_is)
    _restart(world, world.there, rolls_back=True)
    if change:
        _change_standby(world, change, path)
    _resume(world, copy_is)
    if change:
        _check_stops(world, "a change after a rollback", path)
    else:
        check_standby(world)


@step("copy", is_costly=True, copy_is=("paused", "stopped"), later_writes=(2, 0))
def roll_back_source(world, copy_is, later_writes):
    """The standby keeps what the source has lost, even if that reuses the version numbers."""
    path = _prepare_failover(world)
    _save_disks(world, world.here)
    _ask(world, world.here, "write", path, data=world.data(9))
    _await_arrival(world, path)
    world.adopt(world.there)
    _interrupt(world, copy_is)
    _restart(world, world.here, rolls_back=True)
    for _ in range(later_writes):
        _write_to_source(world, path)
    _resume(world, copy_is)
    _check_stops(world, "a rollback of the source", "rolled back")


def _await_arrival(world, path):
    content = world.admin(world.here).read(path).content
    world.note("sleep", 2)
    eventually(lambda: _content_in(world.admin(world.there), path) == content, f"{path} doesn't arrive")


def _saved_disk(machine):
    return machine.directory.with_name(f"{machine.directory.name}-saved")


def _save_disks(world, cluster):
    """Take a snapshot of all machines. Mounts and other watchers would have to be restarted after a rollback."""
    assume(all("standby" in str(key) for key in world.notes))
    assume(all(each.serves and not each.directory.is_mount() for each in cluster.machines))
    cluster.unmount()  # An earlier example may have left a mount.
    for machine in cluster.machines:
        send(world, machine, "STOP")
    for machine in cluster.machines:
        command = "cp", "-a", machine.directory, _saved_disk(machine)
        world.note(*command)
        world.cleanups.callback(shutil.rmtree, _saved_disk(machine), ignore_errors=True)
        subprocess.run(command, check=True)
    for machine in cluster.machines:
        send(world, machine, "CONT")


def _restart(world, cluster, *, rolls_back=False):
    running = [each for each in cluster.machines if each.serves]
    for machine in running:
        send(world, machine, "KILL")
    for machine in running:
        if rolls_back:
            world.note("rm", "-r", machine.directory)
            shutil.rmtree(machine.directory)
            world.note("mv", _saved_disk(machine), machine.directory)
            _saved_disk(machine).rename(machine.directory)
        start(world, machine)
    await_servers(cluster.machines)


@step("copy", is_costly=True, how=("release", "expiry", "deletion in the source", "restart"))
def block_standby_with_locks(world, how):
    """Locks that are held in the standby stay. Until the last has gone, the standby reports no progress."""
    first, second, bystander = _prepare_blockade(world)
    target = world.admin(world.there)
    with world.using(world.there):
        for path in (first, second):
            require(not world.via("client", "create_lock_file", path, data=world.data(9)).status, "a lock is refused")
    locks = {path: target.stat(path).version for path in (first, second)}
    versions = [_write_to_source(world, path) for path in (first, second, bystander)]
    _check_blocked(world, versions[0], "order")
    eventually(lambda: target.exists(bystander), "a lock in the standby holds up other files")
    if how == "restart":
        _restart_blocked(world)
        _check_blocked(world, versions[0], "order")
    require({path: target.stat(path).version for path in locks} == locks, "the copy has replaced a held lock")

    if how == "deletion in the source":
        world.expect(world.via("client", "delete", first), Intent({first.removeprefix(world.top): None}))
    else:
        with world.using(world.there):
            if how == "expiry":
                world.via("client", "touch_current", first, 1)
            else:
                world.via("client", "delete_current", first)
        content = world.admin(world.here).read(first).content
        eventually(lambda: _content_in(target, first) == content, "a file doesn't arrive once its lock has gone")
    _check_blocked(world, versions[1], second)
    with world.using(world.there):
        if how == "deletion in the source":
            require(target.stat(first).version == locks[first], "the copy has deleted a held lock")
            world.via("client", "delete_current", first)
        world.via("client", "delete_current", second)
    _await_recovery(world)


@step("copy", is_costly=True, how=("larger quota", "deletion in the source"))
def block_standby_with_quota(world, how):
    """A file that the standby refuses holds its report back, until the cause or the file has gone."""
    refused, _, bystander = _prepare_blockade(world)
    world.manage("quota", refused, "--bytes", 100, on=world.there)
    version = _write_to_source(world, refused, 5000)
    _write_to_source(world, bystander)
    _check_blocked(world, version, refused)
    if how == "deletion in the source":
        world.expect(world.via("client", "delete", refused), Intent({refused.removeprefix(world.top): None}))
        _await_recovery(world)
    world.manage("quota", refused, "--none", on=world.there)
    _await_recovery(world)


def _prepare_blockade(world):
    """Let the standby catch up, and return three paths that neither cluster has."""
    assume(world.unchecked)
    standby = world.notes["standby"]
    assume(standby.user == world.user == "admin" and standby.deletes and not standby.locks)
    assume(not world.model.may_refuse_content and not world.there.model.may_refuse_content)
    check_standby(world)
    return [f"{world.top}{standby.folder}order-{world.number()}." for _ in range(3)]


def _write_to_source(world, path, size=9):
    data = world.data(size)
    world.expect(
        world.via("client", "write", path, data=data), Intent({path.removeprefix(world.top): File(data.content)})
    )
    return world.admin(world.here).stat(path).version


def _content_in(client, path):
    with suppress(NoSuchFileError):
        return client.read(path).content
    return None


def _check_blocked(world, missing_version, culprit):
    """Check that the standby names a file that it lacks, and that neither it nor the source claims otherwise."""
    standby, written_at = world.notes["standby"], time.monotonic()
    world.note("sleep", 2)

    def latest():
        require(standby.process.poll() is None, "a blocked standby has ended")
        return _reports(standby)[-1] if _reports(standby) else {"problem": None}

    eventually(lambda: culprit in (latest()["problem"] or ""), f"the standby doesn't say that {culprit} is blocked")
    time.sleep(_HEARTBEAT_WAIT_SECONDS)
    waited_seconds, count = time.monotonic() - written_at, len(_reports(standby))
    eventually(lambda: len(_reports(standby)) > count + 1, "a blocked standby stops reporting")
    behind_seconds = latest()["behind_seconds"]
    is_honest = behind_seconds is None or behind_seconds > waited_seconds - 0.1  # The lag is rounded.
    require(is_honest, f"the standby has been blocked for {waited_seconds:.1f} s, but reports {latest()}")
    prefix = world.top + standby.folder
    listed = [each for each in world.admin(world.here).status()["standbys"] if each["prefix"] == prefix]
    for report in (*_reports(standby), *listed):
        require((report["version"] or 0) < missing_version, f"the standby lacks {missing_version}, but has {report}")


def _restart_blocked(world):
    """Check that single passes admit to the blocked files too, and start the copy again."""
    standby = world.notes["standby"]
    _signal(world, "TERM")
    standby.process.wait(PATIENCE_SECONDS)
    command = _copy(world, standby.folder)
    require(world.fs(*command, "--check").status == 1, "--check overlooks files that locks keep out")
    process, output = world.start_fs(*command, "--follow", "--json", "--delete")
    world.notes["standby"] = standby._replace(process=process, output=output)


def _await_recovery(world):
    standby, version = world.notes["standby"], world.observe(world.here).version

    def has_recovered():
        report = _reports(standby)[-1]
        return standby.process.poll() is not None or ((report["version"] or 0) >= version and not report["problem"])

    eventually(has_recovered, "the standby stays blocked although the cause has gone")
    check_standby(world)


def _ask(world, cluster, method, *arguments, **options):
    with world.using(cluster):
        for _ in range(_UNDO_ATTEMPTS if method == "undo" else 1):
            result = world.via("client", method, *arguments, **options)
            if not isinstance(result.exception, VersionError):
                break
        require(not result.status, f"{method} is refused")


def _change_standby(world, change, path):
    target, new_path = world.there, f"{path}.new"
    if change == "tag":
        with world.using(target):
            tags = {"TagSet": [{"Key": "state", "Value": "paid"}]}
            result = ask(world, "put_object_tagging", Key=path.removeprefix(world.top), Tagging=tags)
        require(not result.status, "the tags are refused")
    elif change == "overflow":
        for number in range(4):  # With `limits`, these fill the record, so that it can't name the real change.
            _ask(world, target, "write", f"{path}.{number}", data=world.data(9))
        _ask(world, target, "touch", path, 9000)
        for number in range(4):
            _ask(world, target, "delete", f"{path}.{number}")
    elif change == "create":
        _ask(world, target, change, new_path, data=world.data(9))
    else:
        arguments = {"patch": [1], "truncate": [1], "touch": [9000], "rename": [new_path], "copy": [new_path]}
        options = {"data": world.data(9)} if change in ("write", "append", "patch") else {}
        _ask(world, target, change, path, *arguments.get(change, ()), **options)
    world.adopt(target)


@step()
def switch_over(world):
    if world.unchecked:
        stop_standby(world, "TERM")
    world.here, world.there, world.user = world.there, world.here, "admin"


@step(weight=0.5, is_costly=True)
def refill_from_standby(world):
    """Lose the present cluster, and copy the other one into a new cluster at its address."""
    if world.unchecked:
        stop_standby(world, "TERM")
    cluster = world.here
    replace_cluster(world, cluster, keeps_authority=True)
    world.note("make_users", cluster.name)
    world.make_users(cluster)
    world.adopt(cluster)
    with world.using(world.there):
        copy_once(world, "")

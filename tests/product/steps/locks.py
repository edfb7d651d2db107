"""Locks of ``bin/fs lock``, elections, and files that programs keep open or locked in a mount."""

import fcntl
import os
import re
import sys
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import NamedTuple

from tests.product.clusters import PATIENCE_SECONDS, DeployedCluster, Login, eventually
from tests.product.model import DAY_SECONDS, NAMES, File, Intent, have_clash
from tests.product.recipes import RECIPES
from tests.product.steps import step
from tests.product.ways import Blocking
from tests.product.world import OpenFile, Result, assume
from tests.support.processes import Process


class Holder(NamedTuple):
    process: Process
    output: Path
    cluster: DeployedCluster
    generation: int
    login: Login
    name: str
    version: int


@step("lock", weight=1.5, opens=True, name=NAMES, makes_room=(True, True, False))
def take_lock(world, name, makes_room):
    assume(sys.platform == "linux")
    path = world.top + name
    if makes_room and name in world.model.tree.data_under(""):
        world.expect(world.fs("delete", path), Intent({name: None}))
    exists = name in world.model.tree.files
    command = "sh", "-c", "echo held; exec sleep 9999"
    process, output = world.start_fs("lock", "--wait", 0, "--lease", "1d", path, "--", *command)
    eventually(lambda: output.read_text() or process.poll() is not None, "lock neither runs its command nor ends")
    world.last = result = Result(process.poll() or 0, errors=output.with_suffix(".err").read_text())
    found = world.observe(world.here).tree.files.get(name, File(b""))
    lock = File(found.content, expires=True, has_lock_mark=True)
    world.expect(result, Intent(obstacle=f"{name} exists") if exists else Intent({name: lock}))
    if not result.status:
        version = _version(world, world.here, name)
        holder = Holder(process, output, world.here, world.here.generation, world.here.login(world.user), name, version)
        world.notes.setdefault("holders", []).append(holder)
        note_lock(world, world.here, name)


@step(opens=True, way=("client", "http"), name=NAMES)
def create_lock_file(world, way, name):
    """Create the file that a holder would, in a twentieth of the time that it takes to start and stop one."""
    path = world.top + name
    world.free_name(name)
    assume(name not in world.model.tree.files)
    data = world.data(9)
    result = world.via(way, "create_lock_file", path, data=data)
    world.expect(result, Intent({name: File(data.content, expires=True, has_lock_mark=True)}))
    if not result.status:
        note_lock(world, world.here, name)


def note_lock(world, cluster, name):
    """Remember a lock that no copy has made. It counts as held until its file changes, even if its holder is dead."""
    world.notes.setdefault(("locks", cluster.name), set()).add((name, _version(world, cluster, name)))


def _version(world, cluster, name):
    admin = world.admin(cluster)
    return admin.exists(world.top + name) and admin.stat(world.top + name).version


def held_locks(world, cluster):
    """Return the names of the locks that were taken or restored in a cluster, and are still held."""
    versions = world.notes.get(("locks", cluster.name), set())
    names = {name for name, _ in versions}
    return {name for name in names if (name, _version(world, cluster, name)) in versions}


@step(how=("TERM", "TERM", "HUP", "KILL"))
def end_lock_holder(world, how):
    assume(world.notes.get("holders"))
    process, output, cluster, generation, login, name, version = world.notes["holders"][0]
    assume(cluster is not world.unchecked and generation == cluster.generation)
    assume(cluster.login().servers[0] in login.servers)  # An idle holder hears nothing of new members.
    del world.notes["holders"][0]
    releases = how != "KILL" and version == _version(world, cluster, name)
    world.end_program(process, output, how)
    with world.using(cluster):  # Anna may have lost her permission or her token meanwhile.
        optional = [name] * (login.user != "admin")
        world.expect(Result(0), Intent({name: None} if releases else {}, optional=optional, names_version=True))


def _open_files(world) -> list[OpenFile]:
    return world.notes.get(world.here.mount, [])


def locked_in_mount(world, names):
    """Return a file that a mount has locked, if it has one of these names or is the database of one."""
    identities = _identities(world)
    locked = {identities.get(it.identity) for it in _open_files(world) if it.is_locked and _is_current(world, it)}
    databases = {name: re.sub("-(wal|shm|journal)$", "", name) for name in sorted(names)}
    return next((it for pair in databases.items() for it in pair if it in locked), None)


def _identities(world):
    admin = world.admin(world.here)
    return {admin.info(world.top + name).identity: name for name in world.model.tree.files}


def _is_current(world, file):
    return file.generation == world.here.generation


@step(weight=2, opens=True, name=NAMES, is_locked=(True, False))
def open_in_mount(world, name, is_locked):
    tree = world.model.tree
    assume(name in tree.files and not have_clash(tree.names(), near=name))
    assume(not is_locked or not (world.model.lacks_room or any(each.is_locked for each in _open_files(world))))
    world.await_mount()
    path, number = world.here.directory / "mnt" / world.top / name, 10 + world.number()
    world.note(path, before=f"exec {number}<", after=f"; flock {number}" * is_locked)
    descriptor = os.open(path, os.O_RDONLY)
    world.cleanups.callback(_close, descriptor)
    identity = world.admin(world.here).info(world.top + name).identity
    if is_locked:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
    _open_files(world).append(OpenFile(descriptor, number, name, is_locked, identity, world.here.generation))
    read_open_files(world)


@step()
def close_in_mount(world):
    assume(_open_files(world))
    world.await_mount()
    file = _open_files(world).pop(0)
    world.note(before=f"exec {file.number}<&-")
    if file.is_locked:
        fcntl.flock(file.descriptor, fcntl.LOCK_UN)  # Closing would unlock too, but in the background.
    with open(os.devnull) as nothing:  # The example's cleanup closes the descriptor, so it has to stay valid.
        os.dup2(nothing.fileno(), file.descriptor, inheritable=False)


def _close(descriptor):
    with suppress(OSError):  # The file may be stale.
        os.close(descriptor)


@step(weight=2)
def read_open_files(world):
    """An open file follows its changes, until it is deleted or its cluster is replaced."""
    assume(_open_files(world) and world.user == "admin")
    identities = _identities(world)
    for file in _open_files(world):
        world.note(before=f"reread {file.number}")

        def read(file=file):
            with suppress(OSError):
                return os.pread(file.descriptor, 1 << 20, 0)

        if not _is_current(world, file):
            world.await_mount()
            eventually(lambda: not read(), f"{file.name} can still be read, although its cluster was replaced")
        elif file.identity in identities:
            wanted = world.model.tree.files[identities[file.identity]]
            eventually(lambda wanted=wanted: read() == wanted.content, f"the open {file.name} isn't {wanted}")
    world.await_mount()  # Only now, because its listing would refresh a stale file.


@step(opens=True, name=NAMES)
def hold_election(world, name):
    """A watch names each leader, whatever has happened since the watch began."""
    cluster, login = world.here, world.here.login()
    key = "election", cluster.name, login.authority.read_text()
    name, servers, *watch = world.notes.get(key, (name, login.servers))
    assume(login.servers[0] in servers and not cluster.left_behind and not world.model.may_refuse_content)
    path, value = world.top + name, f"candidate {world.number()}"
    with world.using(cluster):
        world.free_name(name)
    with world.admin(cluster).election(path, value, lease_seconds=DAY_SECONDS):
        thread, leaders = watch if watch and watch[0].is_alive() else _watch_leader(world, path)
        world.notes[key] = name, servers, thread, leaders
        world.note("fs", cluster.name, "admin", "lock", path, "--", "sleep", 2)

        def is_named():
            if not thread.is_alive():  # Only an ordinary file of that name ends a watch.
                return watch and any(name in it.tree.files for it in cluster.model.instants)
            return leaders and leaders[-1] and leaders[-1].value == value.encode()

        eventually(is_named, f"the watch of {name} doesn't name the new leader")


@step(how=(*RECIPES, "queue_over_http"), name=NAMES)
def follow_recipe(world, how, name):
    assume(not world.model.may_refuse_content and not world.unchecked)  # A standby might keep a passing file.
    with world.using(world.here):
        world.free_name(name)
        world.model.passing_names.add(name)
        if how in RECIPES:
            result = world.via("client", "follow_recipe", world.top + name, how)
        else:
            result = world.via("http", "queue_for_lock", world.top + name)
        world.expect(result, Intent())


def _watch_leader(world, path):
    world.note("via", "client", world.here.name, "admin", "watch_leader", path, before="spawn", after="&")
    way, leaders = Blocking(world.here.login()), []
    thread = Thread(target=way.watch_leader, args=(path, leaders.append), daemon=True)
    thread.start()
    world.cleanups.callback(thread.join, PATIENCE_SECONDS)
    world.cleanups.enter_context(way)
    return thread, leaders

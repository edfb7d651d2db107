"""Faults of the main cluster's servers, and the commands that operators use on them."""

import json
import os
import re
import shutil
import signal
import subprocess
from contextlib import suppress

from tests.product.clusters import PATIENCE_SECONDS, await_servers, eventually
from tests.product.model import MAX_FILE_BYTES, require
from tests.product.steps import run_inside, step
from tests.product.world import assume

PLACES = (0, 1, 2)
"""Positions in the list of members."""


def member(world, place):
    return world.main.machines[place % len(world.main.machines)]


def send(world, machine, name):
    world.note("signal", name, machine.directory)
    machine.send(signal.Signals[f"SIG{name}"])


def start(world, machine):
    world.note("start", machine.directory)
    machine.launch()


def mend(world):
    """Let all members run, and wait until they have caught up."""
    for machine in world.main.machines:
        if machine.is_paused:
            send(world, machine, "CONT")
        elif machine.process is None:
            start(world, machine)
    await_servers(world.main.machines)


def can_lose(world, *machines):
    left = [each for each in world.main.machines if each.serves and each not in machines]
    return len(left) > len(world.main.machines) / 2


@step(weight=2, opens=True, is_costly=True, place=PLACES, how=("KILL", "TERM", "STOP"))
def lose_server(world, place, how):
    machine = member(world, place)
    assume(machine.serves and can_lose(world, machine))
    world.cleanups.callback(lambda: world.main.is_spoilt or mend(world))
    send(world, machine, how)


@step("health", is_costly=True)
def bring_servers_back(world):
    mend(world)
    assume(not world.main.model.lacks_room and not world.main.left_behind)
    world.manage("health", "--wait", PATIENCE_SECONDS, on=world.main)


@step(place=PLACES)
def restart_server(world, place):
    mend(world)
    send(world, member(world, place), "KILL")
    mend(world)


@step(weight=0.5, is_costly=True, place=PLACES)
def erase_disk(world, place):
    machine = member(world, place)
    mend(world)
    assume(can_lose(world, machine))
    send(world, machine, "KILL")
    world.note(before=f"rm -r {machine.directory}/server-*")
    shutil.rmtree(machine.directory / f"server-{machine.server_id}")
    mend(world)


@step("stop", weight=0.5, is_costly=True, command=("stop", "power cut"))
def restart_all_servers(world, command):
    mend(world)
    if command == "stop":
        world.manage("stop", on=world.main)
    for machine in world.main.machines:
        machine.finish() if command == "stop" else send(world, machine, "KILL")
    mend(world)


@step("leader", place=PLACES)
def move_leader(world, place):
    machine = member(world, place)
    assume(all(each.serves for each in world.main.machines))
    # On a busy machine, an election can come in between.
    eventually(
        lambda: not world.fs("leader", "--to", world.id_of(machine), on=world.main, user="admin").status, "no move"
    )


@step("health", weight=2, without=(None, *PLACES))
def ask_for_health(world, without):
    if without is not None:
        machine = member(world, without)
        result = world.fs("health", "--without", world.id_of(machine), on=world.main)
        require(result.status or can_lose(world, machine), "the cluster can't lose that server")
        is_whole = all(each.serves for each in world.main.machines) and not world.main.left_behind
        if result.status and is_whole and can_lose(world, machine):  # A server may just have been slow to answer.
            words = "health", "--without", world.id_of(machine)
            eventually(lambda: not world.fs(*words, on=world.main, user="admin").status, "health lets no server stop")
    elif not (result := world.fs("health", on=world.main)).status:
        require(all(each.serves for each in world.main.machines), "a member is down")
        named = re.findall(r"\d+", result.output.decode().splitlines()[0])
        members = sorted(str(each.server_id) for each in world.main.machines)
        require(sorted(named) == members, f"health counts on the servers {named}, but the members are {members}")


@step("health", is_costly=True, place=PLACES, how=("TERM", "KILL"))
def stop_server_if_health_allows(world, place, how):
    machine = member(world, place)
    assume(machine.serves)
    if world.fs("health", "--without", world.id_of(machine), on=world.main).status:
        return
    require(can_lose(world, machine), "the cluster can't lose that server")
    lose_server(world, place, how)
    run_inside(world, "write")


@step(
    "status", "members", "top", "verify", command=("status --json", "status", "members --json", "top --once", "verify")
)
def inspect_servers(world, command):
    assume(all(each.serves for each in world.main.machines))

    def is_answered():  # These commands give each server only a few seconds.
        status = world.fs(*command.split(), on=world.main, user="admin").status
        return not status or (command, status) == ("verify", 1)

    eventually(is_answered, f"{command} fails")
    require(not world.last.status, "the servers differ")


@step(weight=0.5, is_costly=True, command=("status", "status --json", "members", "health"))
def inspect_outage(world, command):
    """Diagnosis needs no majority."""
    mend(world)
    survivor, *others = world.main.machines
    assume(others)
    world.cleanups.callback(lambda: world.main.is_spoilt or mend(world))
    for machine in others:
        send(world, machine, "KILL")
    eventually(lambda: survivor.status().get("leader", 0) is None, "a single server still has a leader")
    ask = lambda user: world.fs("--timeout", 3, *command.split(), on=world.main, user=user).status  # noqa: E731
    wanted = 4 if command == "health" else 0
    eventually(lambda: ask("anyone") == wanted, f"the exit status isn't {wanted}")
    require(
        any(ask("admin") == wanted for _ in range(2)), "the command needs a majority, but only for a user who signs in"
    )
    mend(world)


@step(weight=0.5, is_costly=True, free_bytes=(0, 100_000, 1_000_000))
def fill_disk(world, free_bytes):
    """Move the other cluster's only server to a small disk, and fill that."""
    cluster = world.other
    (machine,) = cluster.machines
    assume(not cluster.model.lacks_room and not world.unchecked and _can_mount_disks(world))
    cluster.is_spoilt = cluster.model.lacks_room = True
    send(world, machine, "TERM")
    world.note("move_to_small_disk", machine.directory)
    files = shutil.copytree(machine.directory, world.directory / "moving")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=40m,mode=700", "quintet-test", machine.directory], check=True)
    shutil.copytree(files, machine.directory, dirs_exist_ok=True)
    shutil.rmtree(files)
    start(world, machine)
    await_servers([machine])
    filler = machine.directory / "filler"
    world.note(before=f"cat /dev/zero > other/1/filler; truncate -s -{free_bytes} other/1/filler")
    with suppress(OSError):
        filler.write_bytes(bytes(40 << 20))
    os.truncate(filler, filler.stat().st_size - free_bytes)
    _check_room(world, cluster)


def _can_mount_disks(world):
    command = 'mount -t tmpfs quintet-test "$0" && umount "$0"'
    return not subprocess.run(["sh", "-c", command, world.local], capture_output=True, check=False).returncode


def _check_room(world, cluster):
    """A cluster that refuses a file for lack of room doesn't call itself healthy without a warning."""
    if world.fs("write", "ballast", on=cluster, user="admin", data=world.data(MAX_FILE_BYTES)).status:

        def is_told():
            verdict = json.loads(world.fs("health", "--json", on=cluster, user="admin").output)
            return any("disk" in each for each in (*verdict["obstacles"], *verdict["warnings"]))

        eventually(is_told, "health says nothing about a disk that refuses files")
        world.manage("users", "change", "anna", "--requests", 0, on=cluster)  # Whoever fills a disk can be stopped.

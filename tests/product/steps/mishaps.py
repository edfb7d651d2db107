"""Other steps under bad conditions: a server dies during a command, a signal arrives, or a tunnel is in the way.

The moment of a fault depends on the machine's speed, but the checks hold for every moment.
"""

import re
import signal
import subprocess
import time
from contextlib import contextmanager
from threading import Timer

from tests.product.clusters import PATIENCE_SECONDS, environment, eventually
from tests.product.limits import PROGRAM
from tests.product.model import FOLDERS, NAMES, SIZES, Broken, require
from tests.product.steps import run_inside, step
from tests.product.steps.folders import tree_at
from tests.product.steps.servers import PLACES, can_lose, member, mend
from tests.product.world import Computed, Result, assume

_TUNNEL, _NOWHERE = 7, 9
"""Ports that no machine has, counted from the world's first port."""


def _act(world, action, **arguments):
    if action == "put" and not tree_at(world.local).files:
        run_inside(world, "write_locally", **arguments)
    run_inside(world, action, target="z/", **arguments)  # A move onto its own source would do nothing.


@step(
    weight=3,
    is_costly=True,
    action=("write", "append", "rename_all", "put", "get", "remove", "move_or_copy", "revert_folder", "restore_some"),
    way=("client", "async", "transaction"),
    name=NAMES,
    folder=FOLDERS,
    size=SIZES,
    place=PLACES,
    delay_ms=(0, 5, 20, 50),
)
def lose_server_during(world, action, place, delay_ms, **arguments):
    """For a command, the death of a server is only a pause."""
    assume(world.here is world.main and not (action == "rename_all" and not arguments["folder"]))
    mend(world)
    machine = member(world, place)
    assume(can_lose(world, machine))
    world.cleanups.callback(lambda: world.main.is_spoilt or mend(world))
    world.note(before=f"(sleep {0.3 + delay_ms / 1000:g}; signal KILL main/{machine.directory.name}) &")
    timer = Timer(delay_ms / 1000, machine.send, [signal.SIGKILL])
    timer.start()
    try:
        _act(world, action, **arguments)
    finally:
        timer.join()


@contextmanager
def _detour(world, run):
    world.detour = run
    try:
        yield
    finally:
        world.detour = None


@step(
    weight=2,
    action=("put", "get", "revert_folder", "back_up_into_directory"),
    folder=FOLDERS,
    how=("TERM", "INT", "KILL"),
    delay_ms=(30, 60, 100, 200),
)
def interrupt(world, action, folder, how, delay_ms):
    """An interrupted command does the rest when it is run again."""
    assume(world.user == "admin" and not world.model.may_refuse_content)
    assume(how != "KILL" or action != "get")  # Only a successful get removes the temporary files of a killed one.

    def run_twice(*words, data):
        world.detour = None
        process, output = world.start_fs(*words, pause_seconds=0)
        time.sleep(delay_ms / 1000)
        world.end_program(process, output, how)
        result = world.fs(*words, data=data)
        # Reverting to before a folder existed removes it. If the first run got that far, the second finds nothing.
        finds_nothing = action == "revert_folder" and "there was no such file or folder" in result.errors
        if finds_nothing and had_folder and not world.observe(world.here).tree.has_folder(folder):
            return result._replace(status=0)
        return result

    had_folder = world.model.tree.has_folder(folder)
    with _detour(world, run_twice):
        _act(world, action, folder=folder)


@contextmanager
def _behind_tunnel(world, *, has_twin):
    """Log in through a forwarded port. The members' own addresses lead nowhere, or to the other cluster."""
    assume(world.user == "admin" and not world.main.left_behind and not world.unchecked)
    mend(world)
    assume(all(each.address.startswith("127.0.0.1:") for each in world.main.machines))
    first = world.ports.first
    members = [each.port - first for each in world.here.machines]
    elsewhere = world.there.machines[0].port - first if has_twin else _NOWHERE
    offsets = {_TUNNEL: members[0]} | dict.fromkeys(members, elsewhere)
    routes = " ".join(f"{first + source}:{first + target}" for source, target in offsets.items())
    shown = " ".join(f"$((PORT + {source})):$((PORT + {target}))" for source, target in offsets.items())

    def run(*words, data=None):
        world.note("plain_fs", *words, before=f'{data.command} | ROUTES="{shown}"' if data else f'ROUTES="{shown}"')
        world.commands_run.add(words[0])
        command = [*PROGRAM, "fs", "--timeout", str(PATIENCE_SECONDS), *map(str, words)]
        content, variables = data.content if data else b"", environment() | {"ROUTES": routes}
        done = subprocess.run(command, env=variables, input=content, capture_output=True, check=False)
        world.last = Result(done.returncode, done.stdout, done.stderr.decode())
        return world.last

    authorities = world.directory / "both.pem"  # As if one company's authority had signed for both clusters.
    world.note("cat", "main/ca.pem", "other/ca.pem", after="> both.pem")
    authorities.write_text("".join(each.login().authority.read_text() for each in (world.main, world.other)))
    tunnel = Computed(f"127.0.0.1:{first + _TUNNEL}", f"127.0.0.1:$((PORT + {_TUNNEL}))")
    token = world.here.directory / "admin.token"
    require(not run("login", tunnel, "--ca", authorities, "--user", "admin", "--token-file", token).status, "no login")
    try:
        yield run
    finally:
        last = world.last
        world.note("plain_fs", "logout")
        world.run("fs", "logout")
        world.last = last


@step(
    "login",
    weight=2,
    action=("write", "read", *["put"] * 5, "get", "remove", "back_up_into_directory"),  # put looks for the leader.
    name=NAMES,
    folder=FOLDERS,
    has_twin=(False, True, True),
)
def work_through_tunnel(world, action, has_twin, **arguments):
    """A command uses only the cluster that the user has named."""
    with _behind_tunnel(world, has_twin=has_twin) as run, _detour(world, run):
        try:
            _act(world, action, **arguments)
            world.check_rest(reads_content=False)
        except Broken as error:
            raise Broken(f"with another cluster at the members' addresses, {error}") if has_twin else error from None


@step("verify", "top", is_costly=True, command=("health", "status", "members", "verify", "top"), has_twin=(False, True))
def inspect_through_tunnel(world, command, has_twin):
    """One reachable server is enough."""
    assume(not world.model.lacks_room)

    def works(result):
        fact = {"status": rb" (?:leader|follower|learner) +\d", "members": rb" runs\n"}.get(command)
        shows_all = fact is None or len(re.findall(fact, result.output)) == len(world.here.machines)
        return not result.status and shows_all and "left out" not in result.errors

    # Plain `health` also fails for a standby that an earlier step has stopped.
    words = ("health", "--wait", "0") if command == "health" else (command,)
    with _behind_tunnel(world, has_twin=has_twin) as run:
        for _ in range(3):  # These commands give each server only a few seconds.
            if works(result := run(*words)):
                return
            eventually(lambda: works(world.fs(*words)), f"even without a tunnel, {command} fails")
        raise Broken(f"{command} fails through a tunnel: {result.output.decode()}{result.errors}")

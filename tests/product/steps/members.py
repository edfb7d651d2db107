"""Changes of the main cluster's members, ``recover``, and the return of the servers that it has left behind."""

import json
import shutil
import sys

from tests.product import audit
from tests.product.clusters import await_servers, eventually
from tests.product.model import NAMES, File, Intent, require
from tests.product.steps import step
from tests.product.steps.servers import PLACES, member, mend, send, start
from tests.product.world import Computed, assume

_MACHINES_MAX = 7


def _begin(world):
    assume(not world.unchecked)  # A standby has the addresses that it was started with.
    mend(world)
    world.main.is_spoilt = True


def _new_machine(world):
    world.notes["machines"] = number = world.notes.get("machines", 3) + 1
    assume(number <= _MACHINES_MAX)
    return world.main.machine(number)


def _operate(world, *words, into=None):
    """Run ``members`` as the operator, since ``init`` has restricted it."""
    event, before = audit.event_of(("members", *words)), audit.changes(world.main)
    result = world.as_operator(world.main, "members", *words, into=into)
    require(not result.status, "the operator's command has failed")
    if event and "--off" not in words and not world.main.model.lacks_room:
        audit.check_recorded(world.main, event, before)


def _invite(world, user=None):
    """Return the file with a new join token of this user, or of the operator."""
    file = world.directory / f"invitation-{world.number()}"
    if user is None:
        _operate(world, "invite", into=file)
    else:
        result = world.fs("members", "invite", on=world.main, user=user, into=file)
        require(not result.status, "there is no invitation")
    return file


def _join(world, machine, invitation, *options):
    words = "join", "--encrypted-disks", "--token-file", invitation, *machine.place[:-1]
    port = Computed(machine.port, f"$((PORT + {machine.port - world.ports.first}))")
    world.note("fileserver", *words, port, *options)
    return world.run("fileserver", *words, port, *options)


def _retire(world, machine):
    """Wait until a removed server has shut down, and take its address away from the clients."""
    machine.finish()
    world.note("rm", "-r", machine.directory)
    shutil.rmtree(machine.directory)
    world.main.machines.remove(machine)
    await_servers(world.main.machines)


@step("members invite", is_costly=True, replaced=(None, *PLACES))
def join(world, replaced):
    _begin(world)
    machine, old = _new_machine(world), None if replaced is None else member(world, replaced)
    options = ("--replace", world.id_of(old)) if old else ()
    invitation = _invite(world)
    eventually(lambda: not _join(world, machine, invitation, *options).status, "a new machine can't join")
    world.main.machines.append(machine)
    start(world, machine)
    _retire(world, old) if old else await_servers(world.main.machines)


@step("members remove", is_costly=True, place=PLACES)
def remove_member(world, place):
    assume(len(world.main.machines) > 1)
    _begin(world)
    _operate(world, "remove", world.id_of(member(world, place)))
    _retire(world, member(world, place))


@step("members replace", is_costly=True, place=PLACES)
def call_off_replacement(world, place):
    """Announce a server that never starts, and remove it as the manual says."""
    _begin(world)
    address = world.address_of(_new_machine(world))
    _operate(world, "replace", world.id_of(member(world, place)), address)
    members = map(json.loads, world.manage("members", "--json", on=world.main).output.splitlines())
    _operate(world, "remove", next(it["id"] for it in members if it["client"] == address))
    await_servers(world.main.machines)


def _require_restriction(world):
    for words in (("invite",), ("restrict", "--off")):
        require(world.fs("members", *words, on=world.main, user="admin").status, "an admin gets past the restriction")


@step("members restrict", is_costly=True, ending=("revoke", "restrict", "demote", "token", "secrets"))
def join_with_ended_invitation(world, ending):
    _begin(world)
    main, machine = world.main, _new_machine(world)
    _require_restriction(world)
    _operate(world, "restrict", "--off")
    world.manage("users", "change", "anna", "--admin", "", on=main)
    invitation = _invite(world, "anna")
    if ending == "revoke":
        world.manage("members", "invite", "--revoke", on=main)
    elif ending == "restrict":
        world.manage("members", "restrict", on=main)
    elif ending == "token":
        world.manage("users", "token", "anna", on=main, into=main.directory / "anna.token")
    elif ending == "secrets":
        world.manage("users", "revoke", "anna", "--keys", on=main)
        world.manage("users", "key", "anna", on=main, into=main.directory / "anna.key")
    else:
        world.manage("users", "change", "anna", "--read", "elsewhere/", on=main)
        world.manage("users", "change", "anna", "--admin", "", on=main)
    require(_join(world, machine, invitation).status, "a machine has joined with an invitation that has ended")
    if ending != "restrict":  # Doing this earlier would revoke the invitation, whatever the ending has done.
        world.manage("members", "restrict", on=main)
    _require_restriction(world)
    world.manage("users", "change", "anna", "--read", "elsewhere/", on=main)
    main.model.permissions.pop("anna", None)


@step(weight=0.5, is_costly=True, count=(1, 2, 3))
def move_machines(world, count):
    """Give machines new addresses while they are stopped. The first one's configuration lists all."""
    assume(sys.platform == "linux")  # macOS has only one loopback address.
    assume(not world.main.left_behind)
    _begin(world)
    main = world.main
    moving = main.machines[:count]
    assume(moving[0].address.startswith("127.0.0.1:") and len(main.machines) > 2)
    world.disconnect()
    world.unmount(main)
    for machine in moving:
        send(world, machine, "TERM")
        file = machine.directory / "cluster.json"
        world.note("sed", "-i", "s/127.0.0.1/127.0.0.2/g", file)
        file.write_text(file.read_text().replace("127.0.0.1", "127.0.0.2"))
        machine.address = machine.address.replace("127.0.0.1", "127.0.0.2")
    if count > 1:
        world.note("list_all_servers", moving[0].directory)
        moving[0].configure(servers=[each.settings()["servers"][0] for each in main.machines])
    for machine in moving:
        start(world, machine)
    eventually(lambda: _serve(moving) or _have_stopped(moving), "no leader is elected")
    require(not _have_stopped(moving), f"a server doesn't start: {moving[0].complaints()}")
    mend(world)  # This also waits until every server shows the new addresses.
    for machine in main.machines:
        send(world, machine, "TERM")
    for machine in main.machines[1:]:
        start(world, machine)
    eventually(lambda: _serve(main.machines[1:]), "after a restart, the others need the server with the list")
    mend(world)


@step(weight=2, opens=True, is_costly=True, place=PLACES, is_hidden=(False, True))
def recover(world, place, is_hidden):
    """Lose all servers but one, and make a cluster of the survivor. The others can't find a hidden one's peer port."""
    main = world.main
    assume(len(main.machines) > 2 and not main.left_behind)
    assume(not is_hidden or sys.platform == "linux")
    assume(not is_hidden or member(world, place).address.startswith("127.0.0.1:"))
    _begin(world)
    survivor = world.notes["survivor"] = member(world, place)
    for machine in main.machines:
        send(world, machine, "TERM" if machine is survivor else "KILL")
    main.left_behind = [each for each in main.machines if each is not survivor]
    main.machines = [survivor]
    for machine in main.left_behind:
        place = machine.directory.with_name(f"old-{machine.directory.name}")
        world.note("mv", machine.directory, place)
        machine.directory = machine.directory.rename(place)
    world.note("fileserver", "recover", "--yes", survivor.directory)
    require(not world.run("fileserver", "recover", "--yes", survivor.directory).status, "recover fails")
    world.notes["survivor is hidden"] = is_hidden
    if is_hidden:
        file, old, new = survivor.directory / "cluster.json", '"peer": "127.0.0.1', '"peer": "127.0.0.2'
        world.note("sed", "-i", f"s/{old}/{new}/", file)
        file.write_text(file.read_text().replace(old, new))
    main.generation += 1
    main.model.known_since = None
    world.disconnect()
    mend(world)


def _return_old_servers(world):
    """Start the old servers, which have to stop unless their successor is hidden. Return all servers' addresses."""
    old = world.main.left_behind
    assume(old and world.notes["survivor"] in world.main.machines)  # Otherwise they can't find their successor.
    mend(world)
    if not world.notes.get("old servers have returned"):
        world.notes["old servers have returned"] = True
        if world.notes["survivor is hidden"]:
            world.unmount(world.main)  # The mount may have been given their addresses.
        for machine in old:
            start(world, machine)
        if world.notes["survivor is hidden"]:
            eventually(lambda: _serve(old), "the old servers don't serve, although they can't reach their successor")
        else:
            _require_end(old)
    return world.address_of(*world.main.machines, *old)


def _require_end(old):
    eventually(lambda: all(each.process.poll() is not None for each in old), "the old servers don't stop")
    for machine in old:
        says_how = "To undo it" in machine.complaints()
        require(machine.process.poll() == 1 and says_how, f"an old server ends wrongly: {machine.complaints()}")


def _serve(machines):
    return all(each.status().get("leader") for each in machines)


def _have_stopped(machines):
    return any(each.process.poll() is not None for each in machines)


@step(weight=2, is_costly=True, wait=(0, 1))
def ask_for_health_beside_old_servers(world, wait):
    everybody, old = _return_old_servers(world), world.main.left_behind

    def is_noticed():  # The command gives each server only two seconds.
        return world.fs("--servers", everybody, "health", "--wait", wait, on=world.main).status or not _serve(old)

    eventually(is_noticed, "health overlooks a second cluster")
    status = world.fs("--servers", world.address_of(old[-1]), "health", "--wait", wait, on=world.main).status
    require(status, "health calls a cluster healthy that has lost a member to recover")


@step(is_costly=True, name=NAMES)
def write_to_old_servers(world, name):
    """A client that lists the old servers first goes on to their successor."""
    assume(not world.notes.get("survivor is hidden"))
    _return_old_servers(world)
    data, servers = world.data(9), world.address_of(*world.main.left_behind, *world.main.machines)
    with world.using(world.main):
        result = world.fs("--servers", servers, "write", world.top + name, data=data)
        world.expect(result, Intent({name: File(data.content)}))


@step(is_costly=True)
def restart_old_servers(world):
    """The servers of a replaced cluster stay stopped, even while their successor doesn't answer."""
    assume(not world.notes.get("survivor is hidden"))
    _return_old_servers(world)
    send(world, world.notes["survivor"], "TERM")
    for machine in world.main.left_behind:
        start(world, machine)
    _require_end(world.main.left_behind)
    mend(world)


@step(is_costly=True)
def join_old_server(world):
    """Success means that the machine is a member."""
    assume(world.main.left_behind)
    mend(world)
    machine = world.main.left_behind[0]
    if not _join(world, machine, _invite(world)).status:
        members = world.manage("members", on=world.main).output.decode()
        require(machine.address in members, "join has succeeded without joining")

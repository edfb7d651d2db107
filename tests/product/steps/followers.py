"""Programs that follow a folder while the other steps change it: mirrors and ``get --follow``. Also lock queues."""

import shutil

from tests.product.clusters import eventually
from tests.product.model import NAMES, Intent, have_clash, require
from tests.product.steps import step
from tests.product.steps.folders import tree_at
from tests.product.world import assume


def _follower(world, kind, start):
    """Return the admin's follower of the present cluster, and start it if needed."""
    cluster, login = world.here, world.here.login()
    key = kind, cluster.name, login.authority.read_text()
    assume(not cluster.left_behind)
    if key not in world.notes:
        with world.using(cluster):
            world.notes[key] = login.servers, start()
    servers, follower = world.notes[key]
    assume(login.servers[0] in servers)  # The follower may have missed the new members.
    return follower


def _contents(files):
    return {name: file.content for name, file in files.items()}


@step(weight=2, opens=True)
def check_mirror(world):
    def start():
        world.note("via", "client", world.here.name, "admin", "mirror", world.top, before="spawn", after="&")
        client = world.cleanups.enter_context(world.here.login().client())
        return world.cleanups.enter_context(client.mirror(world.top))

    mirror, wanted = _follower(world, "mirror", start), _contents(world.model.tree.files)

    def is_equal():
        paths = {path.removeprefix(world.top): content for path, content in mirror.items()}
        found = {name: content for name, content in paths.items() if name and not name.endswith("/")}
        require(found == wanted, f"the names or contents of {[*found]} and {[*wanted]} differ")
        return True

    eventually(is_equal, "the mirror is out of date")


@step("get", weight=2, opens=True)
def check_followed_directory(world):
    tree = world.model.tree
    assume(tree.data_under("") and not have_clash(tree.names()))

    def start():
        directory = world.directory / f"followed-{world.number()}"
        world.cleanups.callback(shutil.rmtree, directory, ignore_errors=True)
        return directory, world.start_fs("get", "--follow", "--delete", world.top, directory)[1]

    directory, output = _follower(world, "get", start)
    world.note("ls", "-lR", directory)

    def is_equal():
        assume("lead to another cluster" not in output.with_suffix(".err").read_text())  # It stops after a recover.
        try:
            found = _contents(tree_at(directory).files)
        except OSError:  # The directory is changing.
            return False
        found = {name: content for name, content in found.items() if not tree.has_lock(name)}
        errors = output.with_suffix(".err").read_text()[-500:]
        require(found == wanted, f"the names or contents of {[*found]} and {[*wanted]} differ. {errors}")
        return True

    # A touch turns a lock into data without a change that a watch would show.
    assume(all(file.expires for file in tree.files.values() if file.has_lock_mark))
    assume(world.model.converted_locks.isdisjoint(file.content for file in tree.files.values()))
    wanted = _contents(tree.data_under(""))
    eventually(is_equal, "the directory is out of date")


@step(name=NAMES, count=(1, 3))
def queue_for_lock(world, name, count):
    """Waiters get a lock one at a time, in the order of their arrival, and leave nothing behind."""
    assume(name not in world.model.tree.files and world.user == "admin" and not world.model.may_refuse_content)
    result = world.via("client", "take_turns", world.top + name, count)
    world.expect(result, Intent())
    wanted = "".join(f"{number} begins\n{number} ends\n" for number in range(count))
    require(result.output.decode() == wanted, f"the turns were {result.output}")

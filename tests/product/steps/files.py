"""Single files, through every way in. Every example has these steps."""

import json

from tests.product.clusters import eventually
from tests.product.model import (
    DAY_SECONDS,
    FOLDERS,
    MAX_FILE_BYTES,
    NAMES,
    SIZES,
    File,
    Intent,
    have_clash,
    may_split_database,
    require,
)
from tests.product.steps import step
from tests.product.ways import as_argument, listing, ways_to
from tests.product.world import Computed, assume

EMPTY = File(b"")


def check_way(world, way, *names):
    """Skip the step if the way can't have these names."""
    tree = world.model.tree
    if way == "mount":
        assume(not any(have_clash({*tree.names(), *names}, near=name) for name in names))
    if way == "s3":
        assume(tree.has_folder("") and world.here.login().address(0)[0] == "127.0.0.1")


def _change(world, way, method, name, *words, new, needs_file=True, data=None, **intent):
    """Change one file. ``new`` makes the expected file from the present one."""
    check_way(world, way, name)
    old = world.model.tree.files.get(name)
    result = world.via(way, method, world.top + name, *words, data=data)
    if way == "mount" and result.status and data and world.model.may_refuse_content:
        # Opening, each write and closing are separate calls, as on a full disk.
        world.expect(result._replace(status=0), Intent({name: world.observe(world.here).tree.files.get(name)}))
    elif old is None and needs_file:
        world.expect(result, Intent(obstacle=f"{name} doesn't exist"))
    else:
        world.expect(result, Intent({name: new(old or EMPTY)}, needs_folder=False, **intent))


@step("write", "mount", weight=5, way=("fs", *ways_to("write")), name=NAMES, size=SIZES)
def write(world, way, name, size):
    data = world.data(size)

    def new(old):
        if way == "mount":
            return world.edited(old, data.content)
        return File(data.content, is_private=old.is_private)

    _change(world, way, "write", name, new=new, needs_file=False, data=data)


@step("write", way=("fs", *ways_to("write_expiring")), name=NAMES, size=SIZES)
def write_expiring(world, way, name, size):
    path, data = world.top + name, world.data(size)
    old = world.model.tree.files.get(name, EMPTY)
    if way == "fs":
        result = world.via(way, "write", path, "--expires", DAY_SECONDS, data=data)
    else:
        result = world.via(way, "write_expiring", path, DAY_SECONDS, data=data)
    new = File(data.content, expires=True, is_private=old.is_private)
    world.expect(result, Intent({name: new}, needs_folder=False))
    if not result.status:
        _check_lives_for_a_day(world, name)


def _check_lives_for_a_day(world, name):
    seconds = world.admin(world.here).stat(world.top + name).expires_in_seconds
    require(DAY_SECONDS - 600 < seconds <= DAY_SECONDS, f"{name} expires in {seconds} s instead of a day")


@step(weight=0.3, way=ways_to("prepend"), name=NAMES)
def prepend(world, way, name):
    data = world.data(9)
    new = lambda old: world.edited(old, data.content + old.content)  # noqa: E731
    _change(world, way, "prepend", name, new=new, data=data)


@step("append", weight=2, way=("fs", *ways_to("append")), name=NAMES, size=(9, 9, 5000, 70_000))
def append(world, way, name, size):
    present_bytes = len(world.model.tree.files.get(name, EMPTY).content)
    assume(way != "mount" or not present_bytes < MAX_FILE_BYTES < present_bytes + size)  # A part may fit.
    data = world.data(size)
    new = lambda old: world.edited(old, old.content + data.content)  # noqa: E731
    _change(world, way, "append", name, new=new, needs_file=way == "memcached", data=data)


@step(name=NAMES, size=(9, 70_000))
def append_twice_with_one_key(world, name, size):
    data = world.data(size)
    key = f"{world.top}{world.number()}"
    new = lambda old: world.edited(old, old.content + data.content)  # noqa: E731
    _change(world, "http", "append_with_key", name, key, new=new, needs_file=False, data=data)
    if not world.last.status:
        world.expect(world.via("http", "append_with_key", world.top + name, key, data=data), Intent({}))


@step(way=ways_to("patch"), name=NAMES, offset=(0, 1, 6000), size=(1, 5000, MAX_FILE_BYTES - 1))
def patch(world, way, name, offset, size):
    assume(way != "mount" or offset + size <= MAX_FILE_BYTES)  # A disk, too, takes the part that fits.
    data = world.data(size)

    def new(old):
        content = old.content.ljust(offset, b"\0")
        return world.edited(old, content[:offset] + data.content + content[offset + size :])

    _change(world, way, "patch", name, offset, new=new, data=data)


@step(weight=0.5, way=ways_to("truncate"), name=NAMES, size=SIZES)
def truncate(world, way, name, size):
    new = lambda old: world.edited(old, old.content[:size].ljust(size, b"\0"))  # noqa: E731
    _change(world, way, "truncate", name, size, new=new)


@step("delete", weight=1.5, way=("fs", *ways_to("delete")), name=NAMES)
def delete(world, way, name):
    may_fail = way in {"s3", "mount"} and bool(world.model.quotas)  # Both may add a delete marker or an empty folder.
    _change(world, way, "delete", name, new=lambda _: None, needs_file=way != "s3", may_fail=may_fail)


@step(weight=0.5, name=NAMES)
def delete_by_version(world, name):
    assume(name in world.model.tree.files)
    world.free_name(name)


@step("touch", way=("fs", *ways_to("touch")), name=NAMES, seconds=(DAY_SECONDS, 0))
def touch(world, way, name, seconds):
    obstacle = f"{name} is a held lock" * world.model.tree.has_lock(name)  # The model can't see a renewal.
    _change(world, way, "touch", name, seconds, new=lambda old: world.touched(old, seconds), obstacle=obstacle)
    if seconds and not world.last.status:
        _check_lives_for_a_day(world, name)


@step(weight=0.5, way=ways_to("make_private"), name=NAMES)
def make_private(world, way, name):
    _change(world, way, "make_private", name, new=lambda old: world.derived(old)._replace(is_private=True))


@step(weight=0.2, name=NAMES)
def let_expire(world, name):
    assume(name in world.model.tree.files and not world.unchecked)  # A copy would expire a little later.
    with world.using(world.here):
        if world.model.tree.has_lock(name):
            result = world.via("client", "touch_current", world.top + name, 1)
        else:
            result = world.fs("touch", world.top + name, 1)
        world.note("sleep", 2)
        eventually(lambda: not world.admin(world.here).exists(world.top + name), f"{name} doesn't expire")
        world.expect(result, Intent({name: None}, names_version=True))
        world.model.expiries.add((world.model.instants[-1].version, name))


@step("cas", weight=0.5, name=NAMES, is_current=(True, False))
def cas(world, name, is_current):
    path, data, version = world.top + name, world.data(9), 0
    exists = name in world.model.tree.files
    if exists and is_current:
        version = Computed(
            world.admin(world.here).stat(path).version, f"$(version {world.here.name} '{as_argument(path)}')"
        )
    obstacle = "the version is wrong" * (exists and not is_current)
    new = File(data.content, is_private=world.model.tree.files.get(name, EMPTY).is_private)
    world.expect(world.fs("cas", path, version, data=data), Intent({name: new}, obstacle, names_version=True))


def _transfer(world, way, method, name, target):
    assume(name != target)
    check_way(world, way, name, target)
    file = world.visible.files.get(name)
    result = world.via(way, method, world.top + name, world.top + target)
    may_fail = may_split_database(world.model.tree)
    if file is None:
        world.expect(result, Intent(obstacle=f"{name} doesn't exist or can't be read"))
    elif method == "rename":
        world.expect(result, Intent({name: None, target: world.derived(file)}, may_fail=may_fail))
    else:
        world.expect(result, Intent({target: world.derived(file)._replace(expires=False)}, may_fail=may_fail))


@step(way=ways_to("rename"), name=NAMES, target=NAMES)
def rename(world, way, name, target):
    _transfer(world, way, "rename", name, target)


@step(weight=0.5, way=ways_to("copy"), name=NAMES, target=NAMES)
def duplicate(world, way, name, target):
    _transfer(world, way, "copy", name, target)


def check_read(result, file):
    """Check that a read has returned this file, or has failed for None."""
    if file is None:
        require(result.status, "the command has read a file that doesn't exist, or that the user may not read")
    else:
        require((result.status, result.output) == (0, file.content), f"the result is {File(result.output)}, not {file}")


@step("read", weight=2, way=("fs", *ways_to("read")), name=NAMES)
def read(world, way, name):
    check_way(world, way, name)
    check_read(world.via(way, "read", world.top + name), world.visible.files.get(name))


@step(way=ways_to("read_range"), name=NAMES)
def read_middle(world, way, name):
    check_way(world, way, name)
    file = world.visible.files.get(name)
    assume(file is None or len(file.content) >= 3)
    third = len(file.content) // 3 if file else 1
    result = world.via(way, "read_range", world.top + name, third, third)
    check_read(result, file and File(file.content[third : 2 * third]))


@step(way=ways_to("list"), folder=FOLDERS)
def list_files(world, way, folder):
    check_way(world, way, folder)
    _check_listing(world, world.via(way, "list", world.top + folder), folder)


def _check_listing(world, result, folder):
    wanted = world.listing(world.visible.under(folder))
    may_fail = not world.model.may(world.user, "read", folder) or not world.model.tree.has_folder(folder)
    require(may_fail if result.status else result.output == wanted, f"the listing is {result.output}, not {wanted}")


def json_lines(result):
    return [json.loads(line) for line in result.output.splitlines()]


@step("list", "ls", command=("list", "ls -R"), folder=FOLDERS)
def list_with_fs(world, command, folder):
    result = world.fs(*command.split(), "--json", world.top + folder)
    sizes = sorted((each["path"], each.get("size")) for each in json_lines(result))
    _check_listing(world, result._replace(output=listing(sizes)), folder)


@step("stat", "info", "cat", command=("stat", "info", "cat"), name=NAMES)
def describe(world, command, name):
    file = world.visible.files.get(name)
    assume(file or not world.model.tree.has_folder(f"{name}/"))
    result = world.fs(command, *["--json"] * (command != "cat"), world.top + name)
    if command == "cat" or file is None or result.status:
        check_read(result, file)
    else:
        (shown,) = json_lines(result)
        require(
            (shown["size"], bool(shown["expires_in"])) == (len(file.content), file.expires),
            f"{shown} doesn't describe {file}",
        )


@step("du", weight=0.3, folder=FOLDERS)
def measure(world, folder):
    assume(world.visible.has_folder(folder) and world.model.may(world.user, "read", folder))
    size_bytes = sum(len(file.content) for file in world.visible.under(folder).values())
    shown = world.fs("du", "-s", world.top + folder).output
    require(shown.split()[:1] == [b"%d" % size_bytes], f"the folder has {size_bytes} bytes, not {shown}")

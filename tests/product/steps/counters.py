"""Counters, and the changes that preserve an expiry or depend on a version."""

import re

from tests.product.model import DAY_SECONDS, NAMES, SIZES, File, Intent, require
from tests.product.steps import step
from tests.product.steps.backups import back_up_to_file, restore_some
from tests.product.steps.files import EMPTY
from tests.product.ways import as_argument, ways_to
from tests.product.world import Computed, Data, assume

_RANGE = range(-(2**63), 2**63)


def _version_of(world, name):
    path = world.top + name
    return Computed(world.admin(world.here).stat(path).version, f"$(version {world.here.name} '{as_argument(path)}')")


@step("write", opens=True, weight=2, name=NAMES, number=(41, -1, 2**63 - 1))
def set_counter(world, name, number):
    data = Data(b"%d\n" % number, f"echo {number}")
    world.expect(world.fs("write", world.top + name, data=data), Intent({name: File(data.content)}))


@step("incr", weight=4, way=("fs", *ways_to("increment")), name=NAMES, by=(1, -50), seconds=(DAY_SECONDS, 0))
def increment(world, way, name, by, seconds):
    old = world.model.tree.files.get(name, File(b"0", expires=seconds > 0))
    if way == "fs":
        result = world.fs("incr", world.top + name, "--by", by, "--expires", seconds)
    else:
        result = world.via(way, "increment", world.top + name, by, seconds)
    is_counter = re.fullmatch(rb"-?\d+\s*", old.content)
    if not is_counter or int(old.content) + by not in _RANGE:
        world.expect(result, Intent(obstacle=f"{name} is no counter, or would overflow"))
        return
    total = b"%d" % (int(old.content) + by)
    world.expect(result, Intent({name: world.edited(old, total)}, needs_folder=False))
    if result.status == 0 and way != "transaction":
        require(result.output.strip() == total, f"the result is {result.output}, not {total}")


@step(name=NAMES, command=("incr", "decr"))
def count_through_memcached(world, name, command):
    """Memcached's counters have to exist, and stop at 0."""
    old = world.model.tree.files.get(name)
    if old and not re.fullmatch(rb"\d{1,9}", old.content):
        data = Data(b"41", "printf 41")
        with world.using(world.here):
            world.break_lock(name)
            world.expect(world.via("client", "write", world.top + name, data=data), Intent({name: File(data.content)}))
        assume(name in world.model.tree.files)
        old = world.model.tree.files[name]
        assume(old.content == data.content)
    by = 1 if command == "incr" else -50
    result = world.via("memcached", "count", world.top + name, by)
    if old is None:
        world.expect(result, Intent(obstacle=f"{name} doesn't exist"))
        return
    total = b"%d" % max(int(old.content) + by, 0)
    world.expect(result, Intent({name: world.edited(old, total)}, needs_folder=False))
    require(result.status or result.output == total, f"the result is {result.output}, not {total}")


@step("write", "cas", weight=2, way=("fs", "fs cas", *ways_to("write_keeping_expiry")), name=NAMES, size=SIZES)
def write_keeping_expiry(world, way, name, size):
    old = world.model.tree.files.get(name, EMPTY)
    path = world.top + name
    data = world.data(size)
    if way == "fs":
        result = world.via("fs", "write", path, "--keep-expiry", data=data)
    elif way == "fs cas":
        version = 0 if old is EMPTY else _version_of(world, name)
        result = world.via("fs", "cas", path, version, "--keep-expiry", data=data)
    else:
        result = world.via(way, "write_keeping_expiry", path, data=data)
    new = File(data.content, old.expires, is_private=old.is_private)
    world.expect(result, Intent({name: new}, needs_folder=False, names_version=way == "fs cas"))


@step(weight=2, way=("client", "async"), name=NAMES, seconds=(DAY_SECONDS, 0))
def update(world, way, name, seconds):
    old = world.model.tree.files.get(name, File(b"", expires=seconds > 0))
    result = world.via(way, "replace_by_size", world.top + name, seconds)
    if old.is_lock:
        world.expect(result, Intent(obstacle=f"{name} is a lock"))
        return
    new = old._replace(content=b"%d" % len(old.content))
    world.expect(result, Intent({name: new}, needs_folder=False))


@step(weight=2, way=ways_to("touch_version"), name=NAMES, seconds=(DAY_SECONDS, 0), is_current=(True, True, False))
def touch_version(world, way, name, seconds, is_current):
    old = world.model.tree.files.get(name)
    assume(old)
    version = _version_of(world, name) if is_current else 10**12
    result = world.via(way, "touch_version", world.top + name, seconds, version)
    if is_current:
        new = world.touched(old, seconds)
        world.expect(result, Intent({name: new}, needs_folder=False, names_version=True))
    else:
        world.expect(result, Intent(obstacle="the version is wrong"))


@step(weight=0.5, name=NAMES, seconds=(DAY_SECONDS, 0))
def count_across_restore(world, name, seconds):
    """A restored counter continues from its saved number, and still expires."""
    world.break_lock(name)
    if name in world.model.tree.files:
        set_counter(world, name, 41)
    increment(world, "client", name, 1, seconds)
    back_up_to_file(world)
    increment(world, "client", name, 1, 0)
    restore_some(world, "", into=None, overwrites=True)
    increment(world, "client", name, 1, 0)

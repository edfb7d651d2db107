"""Requests that depend on a file's version or existence, and transactions that must fail as a whole."""

import attrs

from tests.product.model import NAMES, File, Intent
from tests.product.steps import step
from tests.product.steps.files import EMPTY, check_way
from tests.product.ways import ways_to
from tests.product.world import assume


def _written(world, name, data):
    old = world.model.tree.files.get(name, EMPTY)
    return Intent({name: File(data.content, is_private=old.is_private)}, needs_folder=False)


@step(way=ways_to("create"), name=NAMES)
def create(world, way, name):
    check_way(world, way, name)
    data = world.data(9)
    result = world.via(way, "create", world.top + name, data=data)
    exists = name in world.model.tree.files
    world.expect(result, Intent(obstacle=f"{name} exists") if exists else _written(world, name, data))


@step(way=ways_to("replace"), name=NAMES)
def replace_version(world, way, name):
    """Try a version that the file doesn't have, and then the one that it has."""
    assume(name in world.visible.files)
    check_way(world, way, name)
    data = world.data(9)
    result = world.via(way, "replace", world.top + name, "wrong", data=data)
    world.expect(result, Intent(obstacle="the version is wrong"))
    result = world.via(way, "replace", world.top + name, "current", data=data)
    names_version = way != "s3"  # An ETag describes the content.
    world.expect(result, attrs.evolve(_written(world, name, data), names_version=names_version))


@step(way=("client", "http"), name=NAMES, target=NAMES)
def commit_if_missing(world, way, name, target):
    """Write one file, and then check another, in one transaction."""
    assume(name != target)
    data = world.data(9)
    result = world.via(way, "write_if_missing", world.top + target, world.top + name, data=data)
    if name in world.model.tree.files or not world.model.may(world.user, "read", name):
        world.expect(result, Intent(obstacle=f"{name} exists or can't be read"))
    else:
        world.expect(result, _written(world, target, data) if way == "http" else Intent({target: File(data.content)}))

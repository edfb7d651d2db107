"""Whatever is derived from a lock, or from data that was sent with a lock's mark, is data that retention rules keep.

The step relies on neither the model's nor the servers' idea of a lock. It only looks for the content afterwards.
"""

from tests.product.model import DAY_SECONDS, NAMES, require
from tests.product.protection import stored_versions
from tests.product.steps import step
from tests.product.steps.s3 import ask
from tests.product.world import assume

_ORIGINS = ("a lock", "marked data", "marked data that got a TTL")
_CHANGES = (
    *("append", "prepend", "patch", "truncate", "copy", "rename", "attributes", "the mark", "tags"),
    *("keep", "keep with the mark", "touch to 0 and back"),
)
_RULES = ((), ("--versions", 2), ("--days", 1), ("--days", 1, "--lock"))
_SOURCES, _TARGETS = NAMES[:3], (NAMES[3], *NAMES[6:8])


def _do(world, method, *words, data=None, way="client"):
    require(not world.via(way, method, *words, data=data).status, f"{method} has failed")


def _create(world, origin, path, how):
    if world.admin(world.here).exists(path):
        _do(world, "delete_current", path)
    if origin == "a lock":  # A held lock can only be copied. An announcement is a lock that allows all changes.
        _do(world, "create_lock_file" if how == "copy" else "create_announcement_file", path, data=world.data(9))
    else:
        _do(world, "write_marked", path, "drop", data=world.data(9))
    if origin == "marked data that got a TTL":
        _do(world, "touch", path, DAY_SECONDS)


def _change(world, how, name, target):
    """Change a file, and return the name of the result."""
    path = world.top + name
    match how:
        case "append" | "prepend":
            _do(world, how, path, data=world.data(9), way="memcached" if how == "prepend" else "client")
        case "patch":
            _do(world, how, path, 9, data=world.data(9))
        case "truncate":
            _do(world, how, path, 8)
        case "copy" | "rename":
            _do(world, how, path, world.top + target)
            return target
        case "attributes":
            _do(world, "make_private", path)
        case "the mark":
            _do(world, "add_mark", path)
        case "tags":
            result = ask(world, "put_object_tagging", Key=name, Tagging={"TagSet": [{"Key": "colour", "Value": "red"}]})
            require(not result.status, "the tags are refused")
        case "keep":
            _do(world, "write_keeping_expiry", path, data=world.data(9))
        case "keep with the mark":
            _do(world, "write_marked", path, "keep", data=world.data(9))
        case "touch to 0 and back":
            _do(world, "touch", path, 0)
    return name


def _derive(world, how):
    """Change a file of each origin. Return the name of each result, and its history."""
    results = {}
    for origin, source, target in zip(_ORIGINS, _SOURCES, _TARGETS, strict=True):
        _create(world, origin, world.top + source, how)
        name = _change(world, how, source, target)
        _do(world, "touch", world.top + name, DAY_SECONDS)  # With a TTL, an inherited mark would make a lock.
        results[name] = f"{origin}, changed by {how}"
    return results


def _check_kept(world, results, when):
    """Remove each file in another way, and look for its content among the kept versions."""
    admin = world.admin(world.here)
    for number, (name, history) in enumerate(results.items(), world.number()):
        path = world.top + name
        file = admin.read(path)
        if number % 2:
            _do(world, "write", path, data=world.data(9))
        else:
            _do(world, "delete", path)
        versions = {each.file.version for key, each in stored_versions(admin, world.top).items() if key[0] == name}
        require(file.version in versions, f"{history} {when}, isn't kept")
        require(admin.read(path, version=file.version).content == file.content, f"{history} {when}, has changed")


@step("keep", how=_CHANGES, rule=_RULES)
def derive_data_from_locks(world, how, rule):
    model = world.model
    assume(world.user == "admin" and not world.unchecked)
    rules = world.admin(world.here).rules(world.top)
    assume(not model.may_refuse_content and all(each.state == "ended" for each in rules))
    for name in _TARGETS:
        world.break_lock(name)
    earlier = _derive(world, how)
    world.manage("keep", world.top, *rule, "--yes")
    _check_kept(world, earlier, "before the rule")
    _check_kept(world, _derive(world, how), "under the rule")
    if "--lock" in rule:
        world.unlock(world.here)
    world.manage("keep", world.top, "--off")
    model.known_since = None
    model.passing_names.update(_SOURCES, _TARGETS)
    world.adopt(world.here)

"""Points from the method names of Redis, kazoo and pathlib to their equivalents."""

from __future__ import annotations

from typing import Final

_FOREIGN_NAMES: Final = {
    "write(name, content)": "set write_text write_bytes",
    "write(name, content, expires_in_seconds=seconds)": "setex psetex",
    "cas(name, 0, content)": "setnx create",
    "read(name).text": "read_text",
    "read(name).content": "read_bytes",
    "read_all(prefix)": "mget hgetall get_prefix",
    "increment(name, by)": "incr incrby Counter",
    "increment(name, -by)": "decr decrby decrement",
    "touch(name, seconds)": "expire pexpire expireat",
    "touch(name, 0)": "persist",
    "stat(name).expires_in_seconds": "ttl pttl",
    "update(name, function)": "getset hset",
    "delete(name)": "unlink remove rm",
    "delete_all('folder/')": "rmdir rmtree",
    "rename(name, target)": "move mv replace",
    "list(prefix) or scan(prefix)": "keys scan_iter glob rglob walk",
    "dir('folder/')": "get_children iterdir listdir ls",
    "write('folder/name', content), which needs no existing folder": "mkdir makedirs ensure_path",
    "transaction() in a `with` statement": "pipeline multi mset",
    "watch(prefix) or mirror(prefix)": "pubsub subscribe DataWatch ChildrenWatch",
    "lock(name) in a `with` statement": "Lock",
    "campaign(name, value, function)": "Election",
    "status(), although the client connects on demand": "ping connect start",
    "close()": "stop disconnect",
}


def missing_attribute(client: object, name: str) -> AttributeError:
    """Return the error for an attribute that a client lacks."""
    message = f"{type(client).__name__!r} object has no attribute {name!r}"
    for call, names in _FOREIGN_NAMES.items():
        if name in names.split():
            # Without name=None, Python adds a guess of its own, such as `get` for `set`.
            return AttributeError(f"{message}: use {call}", name=None)
    return AttributeError(message, name=name, obj=client)

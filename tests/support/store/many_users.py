"""Builds a store with many users, for measuring costs."""

from __future__ import annotations

from fileserver.model.access.users import ALL_RIGHTS
from fileserver.model.formats.released.users import user_from
from fileserver.store.store import Store
from fileserver.store.tables.users import Stamp


def store_with(users: int) -> Store:
    """Return a store whose users have old keys that end one after the other. The admin comes last."""
    store = Store()
    store.upgrade(4)
    for number in range(1, users + 1):
        store.users.put(user_from(name := b"%d" % number, number, b"read a/\nwrite b/"))
        for key in (b"a" * 20, b"b" * 20):
            store.users.replace_secret(ALL_RIGHTS, name, key, number, Stamp(), is_key=True)
    store.users.put(user_from(b"admin", users + 1, b"admin "))
    return store

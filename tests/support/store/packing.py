"""Stores that pack their files eagerly or never."""

from __future__ import annotations

from fileserver.model.access.users import BY_SERVER, Author
from fileserver.model.commands import ANY_VERSION, Seal
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.store import Store
from fileserver.store.tables.files.packing_limits import PackingLimits
from fileserver.store.tables.history.history import History
from tests.support.store import commands as do
from tests.support.store.commands import propose, run, write

EAGER = PackingLimits(unpacked_min=0, unpacked_max=0, page_files=4)
NEVER = PackingLimits(unpacked_min=1 << 40, unpacked_max=1 << 40)


def store_with(limits, history_bytes=0, cluster_version=SUPPORTED_VERSION):
    store = Store(History(history_bytes), packing=limits)
    store.upgrade(cluster_version)
    return store


def load(store, chunks):
    restore = store.begin_restore()
    for chunk in chunks:
        restore.feed(chunk)
    restore.finish()
    return store


def sealing(name):
    return do.by(Author(b"sealing", BY_SERVER), propose(Seal(name, ANY_VERSION, b"", 0)))


def remaining(view):
    return [file for some in iter(lambda: view.next_slice(7), []) for file in some]


def filled(count, limits=EAGER, **options):
    store = store_with(limits, **options)
    run(store, *(write(b"%04d" % number, b"secret %04d" % number) for number in range(count)))
    return store

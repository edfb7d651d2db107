"""Finding the locks of clients among the files that expire."""

from fileserver.model.commands import Write
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.store.queries.lock_files import has_waiters, held_locks, holder_of
from tests.support.fake_backend import Client


def test_only_held_locks_are_listed():
    backend = Client().backend
    backend.apply(
        Write(b"busy", b"anna", 5, (LOCK_MARK,)),
        Write(b"busy.waiting-0123456789abcdef", b"ben", 5, (LOCK_MARK,)),
        Write(b"quiet", b"cleo", 9, (LOCK_MARK,)),
        Write(b"cache", b"data", 5),
    )
    table = backend.store.table
    found = [(name, holder_of(file), has_waiters(table, name)) for name, file in held_locks(table, 0)]
    assert found == [(b"busy", b"anna", True), (b"quiet", b"cleo", False)]
    assert not [*held_locks(table, 1 << 60)]

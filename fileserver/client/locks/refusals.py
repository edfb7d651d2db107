"""Refuses to change a held lock where the servers can't tell that it would be a mistake.

They let a request through if it names the lock's version. But code that has only just read a version, to detect
concurrent changes, doesn't speak for the lock's holder.
"""

from __future__ import annotations

from fileserver.client.errors import LockHeldError
from fileserver.model.files import File, Name
from fileserver.model.locks.lock_marks import is_held_lock, lock_held
from fileserver.model.names import text_of


def refuse_held_lock(name: Name, file: File) -> None:
    """Raise the servers' LockHeldError if a file, with its details, is a held lock or election."""
    if is_held_lock(name, file):
        refusal = lock_held(name, file.version)
        error = LockHeldError(refusal.message)
        error.error = refusal
        error.escaped_name = text_of(name)
        raise error

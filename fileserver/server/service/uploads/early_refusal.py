"""Predicts that the store will refuse large content, so that gigabytes aren't staged only to be dropped."""

from __future__ import annotations

from collections import Counter

from fileserver.model.access.users import Author
from fileserver.model.commands import Cas, Compact, ImportFile, ImportVersion, Patch, PutPart, Write
from fileserver.model.files import Name
from fileserver.server.service.uploads.piece_queue import FileCommand
from fileserver.store.store import Store
from fileserver.store.tables.kept.file_change import FileChange


def is_denied(store: Store, author: Author | None, command: FileCommand) -> bool:
    """Return whether an author lacks the permission for a command."""
    rights = store.users.rights(author)
    return not (
        rights.has_all if isinstance(command, ImportFile | ImportVersion) else command.name.startswith(rights.write)
    )


def exceeds_quota(
    store: Store, command: FileCommand, size: int, *, is_in_transaction: bool, staging: tuple[int, int] | None = None
) -> bool:
    """Return whether a command exceeds a quota if it has at least ``size`` bytes of content.

    Given the session and number of its ``staging``, count what other uploads have reserved too. The rest of a
    transaction may still delete other files, so there only content counts that wouldn't fit even then.
    """
    if isinstance(command, ImportFile | ImportVersion | Compact):
        return False
    for quota in store.table.quotas.applying_to(command.name):
        needed = size
        if staging is not None:
            needed += _reserved_bytes(store, quota.prefix, command.name, staging)
        if is_in_transaction:
            if quota.bytes_max and needed > max(quota.bytes_max, quota.used_bytes + quota.unused_bytes):
                return True
        elif quota.is_exceeded_by(needed - _replaced_bytes(store, command), 0):
            return True
    return False


def competing_bytes(store: Store, name: Name, staging: tuple[int, int]) -> int:
    """Return the most that other uploads have reserved of any of a name's quotas."""
    quotas = store.table.quotas.applying_to(name)
    return max((_reserved_bytes(store, quota.prefix, name, staging) for quota in quotas if quota.bytes_max), default=0)


def _reserved_bytes(store: Store, prefix: Name, own_name: Name, own: tuple[int, int]) -> int:
    """Return how much the files with a prefix would grow by all other uploads in progress.

    Uploads of one name through different servers count once: a client repeats its upload when its server dies, and the
    first attempt stays for an hour.
    """
    by_server = Counter[tuple[int, Name]]()
    for key, reserved in store.stagings.reservations.items():
        for name, size in reserved.items():
            if name.startswith(prefix) and (key, name) != (own, own_name):
                by_server[key[0], name] += size
    largest = {name: size for (_, name), size in reversed(by_server.most_common()) if name != own_name}
    growth = sum(max(size - _freed_bytes(store, name), 0) for name, size in largest.items())
    return growth + by_server[own[0], own_name]


def _replaced_bytes(store: Store, command: FileCommand) -> int:
    if isinstance(command, PutPart):
        upload = store.multipart.get(command.name, command.upload)
        return upload.parts[command.number].size if upload and command.number in upload.parts else 0
    if isinstance(command, Patch):
        file = store.lookup(command.name)
        return max(file.size - command.offset, 0) if file else 0
    return _freed_bytes(store, command.name) if isinstance(command, Write | Cas) else 0


def _freed_bytes(store: Store, name: Name) -> int:
    """Return what replacing a file takes off its quotas."""
    if (file := store.lookup(name)) is None:
        return 0
    unused_bytes = store.table.unused.get(name, 0)
    growth = store.kept.growth([FileChange(name, file, file, 0, 0, 0, 0, old_unused_bytes=unused_bytes)])
    return file.size + unused_bytes - sum(size for _, size, _ in growth)

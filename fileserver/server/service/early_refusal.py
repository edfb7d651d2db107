"""Predicts that the store will refuse large content, so that gigabytes aren't staged only to be dropped."""

from __future__ import annotations

from fileserver.model.commands import Cas, ImportFile, PutPart, Write
from fileserver.model.users import Author
from fileserver.server.service.piece_queue import FileCommand
from fileserver.store.store import Store


def is_denied(store: Store, author: Author | None, command: FileCommand) -> bool:
    """Return whether an author lacks the permission for a command."""
    rights = store.users.rights(author)
    return not (rights.has_all if isinstance(command, ImportFile) else command.name.startswith(rights.write))


def exceeds_quota(store: Store, command: FileCommand, size: int, *, is_in_transaction: bool) -> bool:
    """Return whether a command exceeds a quota if it has at least ``size`` bytes of content.

    The rest of a transaction may still delete other files, so there only content counts that wouldn't fit even then.
    """
    if isinstance(command, ImportFile):
        return False
    quotas = [each for each in store.table.quotas.applying_to(command.name) if each.bytes_max]
    if is_in_transaction:
        return any(size > max(each.bytes_max, each.used_bytes) for each in quotas)
    return any(each.is_exceeded_by(size - _replaced_bytes(store, command), 0) for each in quotas)


def _replaced_bytes(store: Store, command: FileCommand) -> int:
    if isinstance(command, PutPart):
        upload = store.multipart.get(command.name, command.upload)
        return upload.parts[command.number].size if upload and command.number in upload.parts else 0
    file = store.lookup(command.name)
    return file.size if file and isinstance(command, Write | Cas) else 0

"""What ``put`` does with the journals of SQLite databases, so that a nightly upload needs no attention."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping

from fileserver.client.history.mount_locks import refuse_locked
from fileserver.client.selection.choosing import select_file
from fileserver.client.selection.journals import read_heads
from fileserver.client.transfer.local import Tree
from fileserver.client.transfer.refusals import local_side
from fileserver.client.transfer.remote import RemoteFile, remote_file
from fileserver.client.transfer.transfer import RemoteTree, Transfer
from fileserver.model.names import name_of
from fileserver.model.sqlite_files import database_of, files_of, has_magic_number, is_named_like_companion


async def exclude_companions(transfer: Transfer, local: Tree, remote: RemoteTree) -> None:
    """Exclude the journals and the index of each excluded database, on both sides."""
    companions = filter(is_named_like_companion, local.files.keys() | remote.files.keys())
    suspects = [path for path in companions if _has_excluded_database(transfer, path)]
    for path in suspects:
        if await _is_sqlite(transfer, database_of(path), database_of(transfer.remote_path(path))):
            if local.files.pop(path, None) is not None:
                local.excluded.add(path)
            if path in remote.files:
                remote.excluded[path] = remote.files.pop(path)


def _has_excluded_database(transfer: Transfer, companion: bytes) -> bool:
    database = database_of(transfer.for_patterns(companion))
    return not database.endswith(b"/") and database in transfer.rules.exclusions


async def find_stale_journals(
    transfer: Transfer,
    journals: Iterable[bytes],
    origins: Mapping[bytes, bytes],
    is_unchanged: Callable[[bytes], Awaitable[bool]],
) -> dict[bytes, RemoteFile]:
    """Return those of the target's own journals that would corrupt a replaced database, by their relative paths.

    The other arguments are as for `check_target`, which refuses the journals that are excluded. Raises LockHeldError if
    a mount has locked such a database.
    """
    stale = {}
    for journal in journals:
        database = database_of(journal)
        path = origins[database]
        suffix = journal.removeprefix(database)
        if transfer.for_patterns(path) + suffix in transfer.rules.exclusions:
            continue
        if await _is_sqlite(transfer, path, database) and not await is_unchanged(database):
            for name, file in (await select_file(transfer.client.session, name_of(journal))).files.items():
                stale[path + suffix] = remote_file(name, file)
    await refuse_locked(transfer.client.session, [journal.name for journal in stale.values()])
    return stale


async def _is_sqlite(transfer: Transfer, local_path: bytes, remote_path: bytes) -> bool:
    local_heads = await local_side(transfer, ()).read_heads(files_of(local_path))
    remote_heads = await read_heads(transfer.client.session, files_of(name_of(remote_path)))
    return any(map(has_magic_number, (*local_heads.values(), *remote_heads.values())))

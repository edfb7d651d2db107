"""What ``put`` and ``get`` check before they change anything: what ``--delete`` removes, and SQLite's journals."""

from __future__ import annotations

import shlex
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress

from fileserver.client.selection.journals import Side, journals_among, journals_around, read_heads
from fileserver.client.selection.paths import as_folder, is_directory
from fileserver.client.transfer.transfer import RemoteTree, Transfer
from fileserver.model.keeping.kept import At
from fileserver.model.names import name_of, path_of
from fileserver.model.sqlite_files import MAGIC_BYTES


def emptied_roots(
    transfer: Transfer, sources: Iterable[bytes], extra: Iterable[bytes]
) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield each root whose source has no files, with the files that ``--delete`` would remove from its target."""
    filled = {transfer.root_of(path) for path in sources if not is_directory(path)}
    for root in sorted(transfer.roots.keys() - filled):
        lost = sorted(path for path in extra if not is_directory(path) and transfer.root_of(path) == root)
        if lost:
            yield root, lost


def confirm_emptying(transfer: Transfer, root: bytes, lost: Collection[bytes], *, is_put: bool) -> None:
    """Return only if the user accepts that an empty source empties its target."""

    def shown(path: bytes) -> list[str]:
        return [each.decode(errors="backslashreplace") for each in transfer.whole_paths(path, is_put=is_put)]

    source, target = shown(root)
    paths = [shown(path)[1] for path in lost]
    files = "1 file" if len(paths) == 1 else f"{len(paths):,} files"
    loss = f"{source or 'the cluster'} has no files, so this deletes {files} from {target}, such as {paths[0]}"
    remedy = (
        "check that the source is the right one, and is mounted or restored; "
        "if it may be empty, keep a placeholder file in it"
    )
    transfer.report.confirm_loss(loss, paths, remedy)


def confirm_flattening(
    transfer: Transfer, name: bytes, sources: Iterable[bytes], extra: Collection[bytes], *, is_put: bool
) -> None:
    """Ask if the only source, which has this name, would replace its namesake and other folders in the target.

    Several sources go into the target under their names. So that happens when their glob matches only one directory.
    """
    if b"" not in transfer.roots or not extra:
        return
    removed = _top_folders(extra) - _top_folders(sources)
    namesake = name + b"/"
    if namesake not in removed or len(removed) == 1:
        return

    def shown(path: bytes) -> str:
        _, target = transfer.whole_paths(path, is_put=is_put)
        return target.decode(errors="backslashreplace")

    loss = (
        f"the contents of a single source go straight into {shown(b'')}, so this deletes {len(removed):,} folders "
        f"there, including {shown(namesake)} and {shown(min(removed - {namesake}))}"
    )
    paths = [shown(path) for path in sorted(extra) if not is_directory(path)]
    transfer.report.confirm_loss(loss, paths, f"give {shlex.quote(shown(namesake))} as the target")


def _top_folders(paths: Iterable[bytes]) -> set[bytes]:
    return {path[: path.index(b"/") + 1] for path in paths if b"/" in path}


def local_side(transfer: Transfer, scanned: Iterable[bytes]) -> Side:
    """Return the directory, by relative paths. ``scanned`` includes what is excluded."""
    directory = transfer.directory

    async def heads(paths: Collection[bytes]) -> dict[bytes, bytes]:
        found = {}
        for path in paths:
            with suppress(OSError):
                file = directory.find(path)
                if file is not None and stat.S_ISREG(file.mode):
                    # A journal that can't be read still isn't empty.
                    found[path] = directory.head_of(path, MAGIC_BYTES) or bytes(min(file.size_bytes, 1))
        return found

    single_files = [root for root in transfer.roots if not is_directory(root)]
    journals = journals_among(scanned) | journals_around(single_files)
    return Side(journals, heads, lambda path: as_folder(directory.path) + path)


def remote_side(transfer: Transfer, remote: RemoteTree) -> Side:
    """Return the cluster, by whole paths."""
    instant = transfer.client.shown_instant
    at = None if instant is None else At(instant.version)

    async def heads(paths: Collection[bytes]) -> dict[bytes, bytes]:
        found = await read_heads(transfer.client.session, [*map(name_of, paths)], at)
        return {path_of(name): head for name, head in found.items()}

    listed = map(transfer.remote_path, remote.files.keys() | remote.excluded.keys())
    single_files = [path for root, path in transfer.roots.items() if not is_directory(root)]
    return Side(journals_among(listed) | journals_around(single_files), heads, lambda path: path)

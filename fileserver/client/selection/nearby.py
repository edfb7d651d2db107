"""Finds out about many names with one listing. Names that are given together are usually neighbours."""

from __future__ import annotations

from collections.abc import Collection, Set
from os.path import commonprefix
from typing import Final, NamedTuple

from fileserver.client.errors import DeniedError
from fileserver.client.selection.paths import parents_of
from fileserver.client.session import Session, files_in
from fileserver.model.files import Name
from fileserver.model.names import AFTER_ALL_PATHS, path_of, up_to_slash
from fileserver.model.queries import ListFiles

LISTED_PER_LOOKUP: Final = 10
"""About how many files a server lists in the time of one lookup."""
_LISTED_MAX: Final = 20_000


class Nearby(NamedTuple):
    """The files and folders in a range of paths, as far as the user may list them. The default covers nothing."""

    present: Set[Name] = frozenset()
    first_path: bytes = b""
    end_path: bytes = b""

    def lacks(self, name: Name) -> bool:
        """Return whether the listing would have shown a file or folder, but hasn't."""
        path = path_of(name)
        return name not in self.present and self.first_path <= path and path + AFTER_ALL_PATHS <= self.end_path


async def list_nearby(session: Session, names: Collection[Name]) -> Nearby:
    """List from the first of some names on, but not so far that looking up each would be cheaper."""
    if len(names) < 2:
        return Nearby()
    first = min(names, key=path_of)
    shared = commonprefix([*names]) or b""  # noqa: RUF071 - it is cut at a slash below
    folder = up_to_slash(shared)
    limit = min(LISTED_PER_LOOKUP * len(names), _LISTED_MAX)
    try:
        listed = [name for name, _ in files_in(await session.call(ListFiles(folder, first, limit)))]
    except DeniedError:
        return Nearby()
    end_path = path_of(listed[-1]) if len(listed) == limit else path_of(folder) + AFTER_ALL_PATHS
    return Nearby(parents_of(listed).union(listed), path_of(first), end_path)

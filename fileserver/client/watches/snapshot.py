"""Files at one instant, as an immutable mapping from which the next one is cheap to derive.

Successive snapshots share a large dictionary, and each has a small one with the differences. An update copies only the
small one. They are merged when it reaches twice the square root of the files, which balances the two costs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from math import isqrt
from os import PathLike
from typing import Any, Final

from fileserver.client.arguments import AnyName, name_of
from fileserver.client.results import Change
from fileserver.model.names import path_of


def _as_path(key: Any) -> Any:
    """Return the path that a key stands for. A mapping can be asked for any key."""
    if isinstance(key, bytes):
        return path_of(key).decode(errors="surrogateescape")
    return name_of(key) if isinstance(key, PathLike) else key


class Snapshot(Mapping[str, bytes]):
    """The content of files by their full paths, in order. It never changes.

    A file can also be looked up by a PurePosixPath, or by its name as bytes.
    """

    __slots__ = ("_count", "_prefix", "_recent", "_shared", "revision", "version")

    def __init__(
        self,
        version: int,
        shared: dict[str, bytes],
        recent: dict[str, bytes | None],
        count: int,
        revision: int = 0,
        prefix: str = "",
    ) -> None:
        """``recent`` overrides ``shared``, with None for a file that is gone. Together they have ``count`` files."""
        self.version: Final = version
        """The cluster's latest version at that instant."""
        self.revision: Final = revision
        """How many updates of the mirror have changed a file."""
        self._shared: Final = shared
        self._recent: Final = recent
        self._count: Final = count
        self._prefix: Final = prefix

    def __repr__(self) -> str:
        return f"<Snapshot of {len(self)} files at version {self.version}>"

    def __getitem__(self, name: AnyName) -> bytes:
        text: Any = name if type(name) is str else _as_path(name)
        content = self._recent[text] if text in self._recent else self._shared.get(text)
        if content is None:
            if isinstance(text, str) and not text.startswith(self._prefix):
                self._refuse_relative(text)
            raise KeyError(name)
        return content

    def _refuse_relative(self, name: str) -> None:
        """Refuse a name that lacks the prefix, since ``get`` would return its default for an existing file."""
        for full_name in self._prefix + name, f"{self._prefix}/{name}":
            if self._recent.get(full_name, self._shared.get(full_name)) is not None:
                raise ValueError(f"a mirror's keys are full names: look up {full_name!r} instead of {name!r}")

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._merged()))

    def has_changed_since(self, earlier: Snapshot) -> bool:
        """Return whether an update between two snapshots of one mirror has changed a file. This takes constant time."""
        return self._recent is not earlier._recent

    def updated(self, changes: Iterable[Change], version: int, loaded: Mapping[str, bytes] | None = None) -> Snapshot:
        """Return the snapshot that some changes lead to. A ``reset`` starts over with the ``loaded`` files."""
        base = self
        contents: dict[str, bytes | None] = {}  # None for a file that is gone.
        appended: dict[str, list[bytes]] = {}
        for change in changes:
            name = change.path
            what = change.what
            if what == "reset":
                base = NO_FILES
                contents = dict(loaded or {})
                appended = {}
            elif what == "append":
                appended.setdefault(name, []).append(change.content)
            else:
                contents[name] = change.content if what == "write" else None
                appended.pop(name, None)
        for name, pieces in appended.items():
            beginning = contents[name] if name in contents else base.get(name)
            contents[name] = b"".join([beginning or b"", *pieces])
        if base is not self:
            files = {name: content for name, content in contents.items() if content is not None}
            if files != self._merged():
                return Snapshot(version, files, {}, len(files), self.revision + 1, self._prefix)
        else:
            differences = {name: content for name, content in contents.items() if content != self.get(name)}
            if differences:
                return self._with_differences(differences, version)
        # No file has changed. Sharing `_recent` tells `has_changed_since` so.
        return Snapshot(version, self._shared, self._recent, self._count, self.revision, self._prefix)

    def _with_differences(self, differences: dict[str, bytes | None], version: int) -> Snapshot:
        count = self._count
        for name, content in differences.items():
            if content is None:
                count -= 1
            elif name not in self:
                count += 1
        result = Snapshot(version, self._shared, self._recent | differences, count, self.revision + 1, self._prefix)
        if len(result._recent) > 2 * isqrt(count):
            return Snapshot(version, result._merged(), {}, count, result.revision, self._prefix)
        return result

    def bring_up_to_date(self, files: dict[str, bytes], earlier: Snapshot) -> dict[str, bytes]:
        """Return these files as a dictionary. To save time, reuse ``files``, which has those of an earlier snapshot."""
        if self._shared is not earlier._shared:
            return self._merged()
        return self._overlaid(files) if self.has_changed_since(earlier) else files

    def _merged(self) -> dict[str, bytes]:
        return self._overlaid(self._shared.copy())

    def _overlaid(self, files: dict[str, bytes]) -> dict[str, bytes]:
        for name, content in self._recent.items():
            if content is None:
                files.pop(name, None)
            else:
                files[name] = content
        return files


NO_FILES: Final = Snapshot(0, {}, {}, 0)

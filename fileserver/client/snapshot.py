"""Files at one instant, as an immutable mapping that is cheap to read and to derive the next one from.

Successive snapshots share a large dictionary, and each has a small one with the differences. An update copies only the
small one. They are merged when it reaches a few times the square root of the files, which balances the two costs.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from math import isqrt
from typing import Any, Final, TypeAlias, TypeVar, overload

from fileserver.client.results import Change

T = TypeVar("T")
_Layers: TypeAlias = tuple[dict[str, bytes | None], dict[str, bytes], int]
"""The differences, with None for a file that is gone; the shared files; and how many files there are in all."""
_NO_FILES: Final[_Layers] = ({}, {}, 0)


class FileMapping(Mapping[str, bytes]):
    """The content of files by their full names, in order. A name can also be looked up as bytes."""

    __slots__ = ("_layers",)
    _layers: _Layers

    def snapshot(self) -> Snapshot:
        """Return the files as they are now."""
        raise NotImplementedError

    def __getitem__(self, name: str | bytes) -> bytes:
        recent, shared, _ = self._layers
        content = recent[name] if name in recent else shared.get(name)  # type: ignore[arg-type]
        if content is None and (content := self.get(name)) is None:
            raise KeyError(name)
        return content

    @overload
    def get(self, name: str | bytes, /) -> bytes | None: ...
    @overload
    def get(self, name: str | bytes, /, default: T) -> bytes | T: ...
    def get(self, name: str | bytes, /, default: Any = None) -> Any:
        """Return the content of a file, or ``default`` if there is no such file."""
        if type(name) is bytes:
            name = name.decode(errors="surrogateescape")
        recent, shared, _ = self._layers
        content = recent[name] if name in recent else shared.get(name)  # type: ignore[arg-type]
        return default if content is None else content

    def __contains__(self, name: Any) -> bool:
        return self.get(name) is not None

    def __len__(self) -> int:
        return self._layers[2]

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(_merged(self._layers)))

    def keys(self) -> KeysView[str]:
        """Return the names as they are now."""
        return KeysView(self.snapshot())

    def values(self) -> ValuesView[bytes]:
        """Return the content of each file as it is now."""
        return ValuesView(self.snapshot())

    def items(self) -> ItemsView[str, bytes]:
        """Return the names and content as they are now."""
        return ItemsView(self.snapshot())


class Snapshot(FileMapping):
    """The files of a mirror at one instant. It never changes."""

    __slots__ = ("version",)

    def __init__(self, version: int = 0, layers: _Layers = _NO_FILES) -> None:
        self._layers = layers
        self.version: Final = version
        """The cluster's latest version at that instant."""

    def __repr__(self) -> str:
        return f"<Snapshot of {len(self)} files at version {self.version}>"

    def snapshot(self) -> Snapshot:
        """Return this snapshot itself."""
        return self


def updated(old: Snapshot, changes: Iterable[Change], version: int) -> Snapshot:
    """Return the snapshot that some changes lead to. It has the `same_files` if they make no difference."""
    base = old
    pieces: dict[str, list[bytes]] = {}  # Empty for a file that is gone.
    for change in changes:
        name = change.text_name
        if change.what == "reset":
            base, pieces = Snapshot(), {}
        elif change.what != "append":
            pieces[name] = [change.content] if change.what == "write" else []
        elif name in pieces:
            pieces[name].append(change.content)
        else:
            pieces[name] = [base.get(name, b""), change.content]
    contents = ((name, b"".join(each) if each else None) for name, each in pieces.items())
    differences = {name: content for name, content in contents if content != base.get(name)}
    layers = base._layers  # noqa: SLF001 - this module's own class
    if differences:
        recent, shared, count = layers
        count += sum((content is not None) - (name in base) for name, content in differences.items())
        layers = recent | differences, shared, count
        if len(layers[0]) > 2 * isqrt(count):
            layers = {}, _merged(layers), count
    if base is not old and _merged(layers) == _merged(old._layers):  # noqa: SLF001
        layers = old._layers  # noqa: SLF001
    return Snapshot(version, layers)


def same_files(one: Snapshot, later: Snapshot) -> bool:
    """Return whether no update has changed any file between two snapshots."""
    return one._layers is later._layers  # noqa: SLF001 - this module's own class


def _merged(layers: _Layers) -> dict[str, bytes]:
    recent, shared, _ = layers
    files = shared.copy()
    for name, content in recent.items():
        if content is None:
            files.pop(name, None)
        else:
            files[name] = content
    return files

"""A dictionary for millions of keys.

A `dict` copies all its entries when it is full, also if keys only come and go, which takes about 0.1 s for each
million. Here the keys are spread over many dictionaries by their hash, and these fill up at different moments.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, MutableMapping, Sequence
from itertools import chain, repeat, tee
from operator import mod
from typing import Final, TypeVar

SHARDS: Final = 251
"""A prime, so that the keys of a shard don't share the low bits of their hashes, by which a `dict` places them."""

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


class ShardedDict(MutableMapping[_Key, _Value]):
    """A mapping whose order differs between processes, so no result may depend on the order."""

    __slots__ = ("shards",)

    def __init__(self) -> None:
        self.shards: Final[list[dict[_Key, _Value]]] = [{} for _ in range(SHARDS)]
        """A key is in ``shards[hash(key) % SHARDS]``. Code that runs for every request saves a call by going there."""

    def __getitem__(self, key: _Key) -> _Value:
        """Return a key's value."""
        return self.shards[hash(key) % SHARDS][key]

    def __setitem__(self, key: _Key, value: _Value) -> None:
        """Add a key or replace its value."""
        self.shards[hash(key) % SHARDS][key] = value

    def __delitem__(self, key: _Key) -> None:
        """Remove a key."""
        del self.shards[hash(key) % SHARDS][key]

    def __contains__(self, key: object) -> bool:
        """Return whether a key is there."""
        return key in self.shards[hash(key) % SHARDS]

    def __iter__(self) -> Iterator[_Key]:
        """Return the keys in no particular order."""
        return chain.from_iterable(self.shards)

    def __len__(self) -> int:
        """Count the keys, which takes some microseconds."""
        return sum(map(len, self.shards))

    def __bool__(self) -> bool:
        """Return whether there is any key."""
        return any(self.shards)

    def get_all(self, keys: Iterable[_Key], default: _Value) -> Iterator[_Value]:
        """Look up keys lazily, without a line of Python for each."""
        keys, again = tee(keys)
        return map(dict.get, self.shards_of(again), keys, repeat(default))

    def set_all(self, keys: Sequence[_Key], values: Iterable[_Value]) -> None:
        """Add keys or replace their values."""
        for shard, key, value in zip(self.shards_of(keys), keys, values, strict=True):
            shard[key] = value

    def shards_of(self, keys: Iterable[_Key]) -> Iterator[dict[_Key, _Value]]:
        """Return the shard of each key, without a line of Python for each."""
        return map(self.shards.__getitem__, map(mod, map(hash, keys), repeat(SHARDS)))

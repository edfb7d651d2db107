"""The quotas of a store, indexed so that a change only looks at the ones that apply to it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence

import attrs
from sortedcontainers import SortedList

from fileserver.model.files import Name
from fileserver.model.fingerprints import fingerprint_of
from fileserver.model.quotas import Growth, Quota


@attrs.define(eq=False)
class QuotaTable:
    """Finds a name's quotas with one lookup for each length that any prefix has."""

    by_prefix: dict[Name, Quota] = attrs.field(factory=dict, init=False)
    """For reading only."""
    prefixes: SortedList = attrs.field(factory=SortedList, init=False)
    """For reading only."""
    digest: int = attrs.field(default=0, init=False)
    """The sum of the fingerprints, which don't cover what is used."""
    fingerprint: Callable[[Quota], int] = attrs.field(default=fingerprint_of, init=False)
    counts_unused: bool = attrs.field(default=False, init=False)
    """Whether content also counts with its :func:`~fileserver.model.content.contents.unused_bytes`."""
    _lengths: Counter[int] = attrs.field(factory=Counter, init=False)

    def put(self, quota: Quota) -> None:
        """Add a quota, or replace the one with its prefix."""
        self.discard(quota.prefix)
        self.by_prefix[quota.prefix] = quota
        self.prefixes.add(quota.prefix)
        self.digest += self.fingerprint(quota)
        self._lengths[len(quota.prefix)] += 1

    def discard(self, prefix: Name) -> None:
        """Remove the quota with this prefix, if there is one."""
        if (quota := self.by_prefix.pop(prefix, None)) is not None:
            self.prefixes.remove(prefix)
            self.digest -= self.fingerprint(quota)
            self._lengths -= Counter([len(prefix)])
            assert self.by_prefix or not self._lengths, "the last quota leaves nothing behind"

    def use_fingerprint(self, fingerprint: Callable[[Quota], int]) -> None:
        """Compute the digest with this function from now on."""
        if fingerprint is not self.fingerprint:
            self.fingerprint = fingerprint
            self.digest = sum(map(fingerprint, self.by_prefix.values()))

    def applying_to(self, name: Name) -> list[Quota]:
        """Return the quotas whose prefix a name begins with."""
        find = self.by_prefix.get
        return [quota for length in self._lengths if length <= len(name) and (quota := find(name[:length]))]

    def add(self, name: Name, size: int, files: int) -> None:
        """Count what a change adds to a file, or takes away."""
        for length in self._lengths:
            if length <= len(name) and (quota := self.by_prefix.get(name[:length])):
                quota.used_bytes += size
                quota.used_files += files

    def add_sorted(self, names: Sequence[Name], sizes: Sequence[int]) -> None:
        """Count one or more new files, given in order of name. Neighbours usually have the same quotas."""
        if not self.by_prefix:
            return
        first = names[0]
        last = names[-1]
        one_begins = any(self.prefixes.irange(first, last, inclusive=(False, True)))
        one_ends = not all(last.startswith(quota.prefix) for quota in self.applying_to(first))
        if one_begins or one_ends:
            for name, size in zip(names, sizes, strict=True):
                self.add(name, size, 1)
        else:
            self.add(first, sum(sizes), len(names))

    def add_unused(self, name: Name, size: int) -> None:
        """Count a change in the unused bytes of a file or an upload."""
        if not size or not self.counts_unused:
            return
        for quota in self.applying_to(name):
            quota.unused_bytes += size

    def exceeded_by(self, growth: Iterable[Growth]) -> list[Name]:
        """Return the prefixes of the quotas into which changes don't fit together."""
        added: dict[Name, tuple[int, int]] = {}
        for name, size, files in growth:
            for length in self._lengths:
                prefix = name[:length]
                if length <= len(name) and prefix in self.by_prefix:
                    added_bytes, added_files = added.get(prefix, (0, 0))
                    added[prefix] = added_bytes + size, added_files + files
        return [prefix for prefix, amounts in added.items() if self.by_prefix[prefix].is_exceeded_by(*amounts)]

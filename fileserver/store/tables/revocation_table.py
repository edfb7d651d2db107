"""The most recently revoked secrets of each user (:mod:`fileserver.model.access.revocations`)."""

from __future__ import annotations

from collections.abc import Collection, Sequence

import attrs

from fileserver.model.access.revocations import HASHES_MAX, NAMES_MAX, RevokedSecrets, working_hashes
from fileserver.model.access.users import User
from fileserver.model.files import Name
from fileserver.model.fingerprints import fingerprint_of


@attrs.define(eq=False, repr=False)
class RevocationTable:
    """A full table forgets its oldest entries, because a revocation must never fail."""

    by_name: dict[Name, RevokedSecrets] = attrs.field(factory=dict)
    """In the order of their last changes, which snapshots and backups preserve."""
    digest: int = 0

    def of(self, name: Name) -> RevokedSecrets:
        """Return a user's record, which may be empty."""
        return self.by_name.get(name, RevokedSecrets(name))

    def note_change(self, old: User, new: User) -> None:
        """Record the secrets that a user has lost, and forget those that were reinstated."""
        self.add(new.name, working_hashes(old), except_for=working_hashes(new))

    def add(self, name: Name, hashes: Sequence[bytes], except_for: Collection[bytes] = ()) -> None:
        """Add to a user's record."""
        old = self.of(name)
        revoked = [each for each in dict.fromkeys((*old.hashes, *hashes)) if each not in except_for]
        new = RevokedSecrets(name, tuple(revoked[-HASHES_MAX:]))
        if new == old:
            return
        if old.hashes:
            self._remove(name)
        if new.hashes:
            self.by_name[name] = new
            self.digest += fingerprint_of(new)
        if len(self.by_name) > NAMES_MAX:
            self._remove(next(iter(self.by_name)))

    def _remove(self, name: Name) -> None:
        self.digest -= fingerprint_of(self.by_name.pop(name))

    def copy(self) -> RevocationTable:
        """Return a copy."""
        return RevocationTable(self.by_name.copy(), self.digest)

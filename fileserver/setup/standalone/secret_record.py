"""Remembers which secrets ``standalone`` has set, so that a restart doesn't revive one that an admin has revoked.

The cluster's own record of revoked secrets isn't enough. It also has those that a changed variable has replaced, and
rolling back a deployment has to work. And it lacks the secrets of a user who was removed.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from pathlib import Path

import attrs

from fileserver.model.access.revocations import HASHES_MAX, RevokedSecrets, working_hashes
from fileserver.model.access.token_hashes import matches_hash
from fileserver.model.access.users import User
from fileserver.server.directory import state_files
from fileserver.server.directory.state_check import SECRETS_NAME
from fileserver.store.store import Store


@attrs.frozen
class SecretRecord:
    """The content of the file. Each secret is a salt and a hash."""

    current: str = ""
    """The secret that a start has last set completely, or found in force."""
    last_restore_us: int = 0
    """The cluster's last restore at that time. A restore replaces all users, without revoking anything."""
    replaced: tuple[str, ...] = ()
    """The secrets that were still in force when the variable changed."""

    def is_revoked(self, secret: bytes, admins: Collection[bytes], store: Store) -> bool:
        """Return whether a command has taken a secret from the present or a former admin."""
        users = filter(None, map(store.users.by_name.get, admins))
        is_in_force = any(_has_one_secret(user) and user.key == secret for user in users)
        if is_in_force or not store.users.by_name:
            return False
        if matches_hash(self.current.encode(), secret) and self.last_restore_us == store.last_restore_us:
            return True
        if any(matches_hash(each.encode(), secret) for each in self.replaced):
            return False
        return any(_lost_secrets(name, store).include(secret) for name in admins)

    def before_change(self, admins: Collection[bytes], store: Store) -> SecretRecord:
        """Return the record with the secrets that a start may be about to replace."""
        users = filter(None, map(store.users.by_name.get, sorted(admins)))
        in_force = [user.token.decode() for user in users if _has_one_secret(user)]
        replaced = tuple(dict.fromkeys((*self.replaced, *in_force)))
        current = "" if self.current in in_force else self.current  # If the start is killed, a rollback has to work.
        return SecretRecord(current, self.last_restore_us, replaced[-HASHES_MAX:])

    def after_change(self, admin: User, store: Store) -> SecretRecord:
        """Return the record once an admin has the secret of the variable as token and key."""
        replaced = tuple(each for each in self.replaced if not matches_hash(each.encode(), admin.key))
        return SecretRecord(admin.token.decode(), store.last_restore_us, replaced)


def _has_one_secret(user: User) -> bool:
    return bool(user.key) and matches_hash(user.token, user.key)


def _lost_secrets(name: bytes, store: Store) -> RevokedSecrets:
    """Return a user's revoked secrets, and those that only work until their grace periods end."""
    hashes = store.users.revoked.of(name).hashes
    if user := store.users.by_name.get(name):
        hashes += tuple(working_hashes(attrs.evolve(user, token=b"", key=b"")))
    return RevokedSecrets(name, hashes)


def read_record(directory: Path) -> SecretRecord:
    """Return a server's record; an empty one if the file is missing or damaged. Raises OSError."""
    content = state_files.read(directory / SECRETS_NAME)
    if not content:
        return SecretRecord()
    fields = json.loads(content)
    return SecretRecord(fields["current"], fields["last_restore_us"], tuple(fields["replaced"]))


def save_record(directory: Path, record: SecretRecord) -> None:
    """Save a record, if it has changed. Raises OSError."""
    if record != read_record(directory):
        state_files.write(directory / SECRETS_NAME, json.dumps(attrs.asdict(record)))

"""What users, quotas and admissions add to the digests of a store in earlier cluster versions.

The recorded logs of earlier releases have these digests, which show that they replay to the same state.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b

from fileserver.model.access.admissions import Admissions
from fileserver.model.access.users import User
from fileserver.model.formats.released.users import old_secret_fields, user_settings
from fileserver.model.quotas import Quota
from fileserver.store.state import State


def use_released_fingerprints(state: State) -> None:
    """Let a state compute its digests as release 0.8.0 does."""
    state.users.use_fingerprint(_user_fingerprint)
    state.table.quotas.use_fingerprint(_quota_fingerprint)


def admissions_text(admissions: Admissions) -> str:
    """Return the admissions as they enter the state hash."""
    fields = f"revocations={admissions.revocations}, last_server_id={admissions.last_server_id}"
    if admissions.revoked_us:
        fields += f", revoked_us={admissions.revoked_us}"
    return f"Admissions({fields})"


def limits_text(quotas: Iterable[Quota]) -> str:
    """Return the quotas as they enter the state hash before cluster version 4."""
    return str(sorted((quota.prefix, quota.bytes_max, quota.files_max) for quota in quotas))


def _user_fingerprint(user: User) -> int:
    text = b"%b %d\n%b" % (user.name, user.credential, user_settings(user))
    if user.key:
        text += b"\nkey %d %b" % (user.key_credential, user.key)
    for old in user.old_secrets:
        text += b"\nold %d %d %d %b" % old_secret_fields(old)
    dates = user.dates
    if dates or user.invites_since_us:
        text += b"\ndates %a %d" % (sorted(dates.items()), user.invites_since_us)
    return _hash(text)


def _quota_fingerprint(quota: Quota) -> int:
    return _hash(b"%d %d %b" % (quota.bytes_max, quota.files_max, quota.prefix))


def _hash(text: bytes) -> int:
    return int.from_bytes(blake2b(text, digest_size=16).digest(), "little")

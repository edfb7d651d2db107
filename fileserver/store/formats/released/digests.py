"""What users, quotas, admissions and files add to the digests of a store in earlier cluster versions.

The servers of a cluster compare these digests, also while some of them still run an earlier release.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b

from fileserver.model.access.admissions import Admissions
from fileserver.model.access.users import User
from fileserver.model.files import File
from fileserver.model.formats.released.origins import fold_origin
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
    """Return the quotas as they enter the digest of a checkpoint, and before cluster version 4 the state hash."""
    return str(sorted((quota.prefix, quota.bytes_max, quota.files_max) for quota in quotas))


def details_of(file: File, /) -> bytes:
    """Return what a file's deadline, date, attributes and origin add to the digest of a checkpoint."""
    return b"%d %d %a " % (file.deadline_us, file.modified_us, fold_origin(file.attributes, file.origin))


def details_with_packed_origin(file: File, /) -> bytes:
    """Return the `details_of` a file in cluster version 8."""
    return b"%d %d %a %a " % (file.deadline_us, file.modified_us, file.attributes, file.origin)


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

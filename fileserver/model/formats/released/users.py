"""What the released snapshots, backups and digests share in their encodings of a user."""

from __future__ import annotations

from collections.abc import Mapping

from fileserver.model.access.users import REQUESTS, TOKEN, OldSecret, Settings, User
from fileserver.model.files import Name


def user_settings(user: User) -> bytes:
    """Return a line for each permission, for the request limit and for the token."""
    lines = [b"%b %b" % permission for permission in user.permissions]
    if user.requests_per_second:
        lines.append(b"%b %d" % (REQUESTS, user.requests_per_second))
    if user.token:
        lines.append(b"%b %b" % (TOKEN, user.token))
    return b"\n".join(lines)


def user_from(name: Name, credential: int, text: bytes) -> User:
    """Return the user with these `user_settings`. Raises ValueError."""
    settings = Settings.parse(text)
    return User(
        name=name,
        credential=credential,
        token=settings.token or b"",
        permissions=settings.permissions or (),
        requests_per_second=settings.requests_per_second or 0,
    )


def old_secret_fields(old: OldSecret) -> tuple[bool, int, int, bytes]:
    """Return the fields of an old secret in their released order."""
    return old.is_key, old.credential, old.deadline_us, old.secret


def with_dates(user: User, dates: Mapping[int, int]) -> User:
    """Return a user whose secrets have these `User.dates`."""
    if not dates:
        return user
    return user.dated(lambda credential: dates.get(credential, 0))

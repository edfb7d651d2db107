"""Who may write what, computed in a simpler way than the store does it."""

from __future__ import annotations

import math

from fileserver.model.access.users import ANYONE, BY_SERVER, OLD_SECRETS_MAX
from fileserver.model.errors import Invalid, Reason
from fileserver.model.versions import FIRST_USER_SHUTS_OUT_SINCE
from lab.simulation.checks.requests import Violation


class UsersModel:
    """The users of a simulated cluster. Only the operator changes them."""

    def __init__(self) -> None:
        self.credentials: dict[bytes, int] = {}
        """By user; 0 if there is no token."""
        self._writable: dict[bytes, list[bytes]] = {}
        """The prefixes of names that each user may write."""
        self._last_credential = 0
        self._old: dict[tuple[bytes, int], int] = {}
        """The deadlines of replaced tokens that still work, by user and credential."""
        self._expiries_us: dict[bytes, int] = {}
        """The dates of the users who have one, even if it has passed."""
        self._expired_at: dict[bytes, int] = {}
        """The log index of the expiry, for each user who is expired now."""
        self._revived_at: dict[bytes, int] = {}
        """The last index at which each user ceased to be expired."""

    def advance(self, clock_us: int) -> None:
        """End the replaced tokens that are due."""
        if self._old:
            self._old = {key: deadline_us for key, deadline_us in self._old.items() if deadline_us > clock_us}

    def replace_token(self, user: bytes, deadline_us: int) -> int | Invalid:
        """Give a user a token that it has never had. The earlier ones work until the deadline at most."""
        if user not in self.credentials:
            return Invalid(Reason.NO_USER)
        own = {key: min(it, deadline_us) for key, it in self._old.items() if key[0] == user}
        own[user, self.credentials[user]] = deadline_us
        self._forget_old(user)
        self._old |= [*own.items()][-OLD_SECRETS_MAX:]
        self._last_credential += 1
        self.credentials[user] = self._last_credential
        return 0

    def revoke(self, user: bytes) -> int | Invalid:
        """End the replaced tokens of a user, or of all users if the name is empty."""
        if user and user not in self.credentials:
            return Invalid(Reason.NO_USER)
        for each in [user] if user else self.credentials:
            self._forget_old(each)
        return 0

    def _forget_old(self, user: bytes) -> None:
        self._old = {key: deadline_us for key, deadline_us in self._old.items() if key[0] != user}

    def is_known(self, user: bytes, credential: int) -> bool:
        """Return whether a client is who it says, or says nothing."""
        is_valid = self.credentials.get(user) == credential or (user, credential) in self._old
        return not self.credentials or credential in (0, BY_SERVER) or (is_valid and not self.is_expired(user))

    def may_write(self, user: bytes, credential: int, name: bytes) -> bool:
        """Return whether a client may write a file."""
        if not self.credentials or credential == BY_SERVER:
            return True
        own = self._writable.get(user, []) if credential else []
        return self.is_known(user, credential) and any(map(name.startswith, own + self._writable.get(ANYONE, [])))

    def may_administer(self, credential: int) -> bool:
        """Return whether a client may change rules and remove kept versions. No admin has a token."""
        return not self.credentials or credential == BY_SERVER

    def set(self, user: bytes, *, is_new: bool, text: bytes, cluster_version: int) -> int | Invalid:
        """Add or change a user, and return the outcome."""
        is_new = is_new or self._is_absent_anyone(user, cluster_version)
        if is_new == (user in self.credentials):
            return Invalid(Reason.USER_EXISTS if is_new else Reason.NO_USER)
        lines = [line.partition(b" ") for line in text.split(b"\n")]
        if not self.credentials and all(word != b"admin" for word, _, _ in lines):
            return Invalid(Reason.NO_ADMIN)
        if not self.credentials and cluster_version < FIRST_USER_SHUTS_OUT_SINCE:
            self.credentials[ANYONE] = 0
            self._writable[ANYONE] = [b""]
        self.credentials.setdefault(user, 0)
        if any(word == b"token" for word, _, _ in lines):
            self._last_credential += 1
            self.credentials[user] = self._last_credential
            self._forget_old(user)
        if any(word != b"token" for word, _, _ in lines):
            self._writable[user] = _writable_in(text)
        return 0

    def _is_absent_anyone(self, user: bytes, cluster_version: int) -> bool:
        is_absent = user == ANYONE and bool(self.credentials) and user not in self.credentials
        return is_absent and cluster_version >= FIRST_USER_SHUTS_OUT_SINCE

    def grant(self, user: bytes, text: bytes, *, is_removal: bool) -> int | Invalid:
        """Add or remove some of a user's permissions, and return the outcome."""
        if user not in self.credentials:
            return Invalid(Reason.NO_USER)
        listed = _writable_in(text)
        others = [prefix for prefix in self._writable[user] if prefix not in listed]
        self._writable[user] = others if is_removal else others + listed
        return 0

    def remove(self, user: bytes, index: int) -> int | Invalid:
        """Remove a user, and return the outcome."""
        if user not in self.credentials:
            return Invalid(Reason.NO_USER)
        del self.credentials[user], self._writable[user]
        self._forget_old(user)
        self.set_expiry(user, 0, index)
        return 0

    # Expiry

    def set_expiry(self, user: bytes, date_us: int, index: int) -> None:
        """Give a user a date in the future, or none with 0. Either revives a user who has expired."""
        self._expiries_us.pop(user, None)
        if date_us:
            self._expiries_us[user] = date_us
        if self._expired_at.pop(user, None):
            self._revived_at[user] = index

    def expire(self, user: bytes, date_us: int, index: int) -> None:
        """Shut out a user, unless the date has changed since the leader proposed this."""
        if self._expiries_us.get(user) == date_us:
            self._expired_at.setdefault(user, index)

    def is_expired(self, user: bytes) -> bool:
        """Return whether a user is shut out now."""
        return user in self._expired_at

    def was_ever_expired(self, user: bytes, since_index: int) -> bool:
        """Return whether a user was expired after an entry, or after any later one."""
        return self.is_expired(user) or self._revived_at.get(user, 0) > since_index

    def was_always_expired(self, user: bytes, since_index: int) -> bool:
        """Return whether a user was expired after an entry, and after all later ones."""
        return self._expired_at.get(user, math.inf) <= since_index

    def due_by(self, date_us: int) -> list[bytes]:
        """Return the users who have yet to expire, although they are due by a date."""
        return [user for user, due_us in self._expiries_us.items() if due_us <= date_us and not self.is_expired(user)]

    def check_not_early(self, latest_date_us: int) -> None:
        """Raise `Violation` if a user has expired whose date is after the latest that the leader may believe."""
        for user in self._expired_at:
            if (early_us := self._expiries_us[user] - latest_date_us) > 0:
                raise Violation(f"{user!r} has expired at least {early_us} us early")


def _writable_in(text: bytes) -> list[bytes]:
    """Return the prefixes that some lines of settings allow to write."""
    lines = (line.partition(b" ") for line in text.split(b"\n"))
    return [prefix for word, _, prefix in lines if word in (b"write", b"admin")]

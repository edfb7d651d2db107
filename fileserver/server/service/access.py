"""Signs clients in, enforces their request limits, and keeps the audit log.

What clients may change is decided where changes are applied (:mod:`fileserver.store.commands.changes`), unless they
may change nothing (:mod:`fileserver.server.service.screening`). What they may read is decided by the users of
this server's store, once that is recent enough.
"""

from __future__ import annotations

import hmac
import re
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

from fileserver.model import commands
from fileserver.model.access.domain import Domain
from fileserver.model.access.users import (
    ANYONE,
    BY_SERVER,
    NO_RIGHTS,
    NOT_SIGNED_IN,
    OPERATOR,
    WITHOUT_USERS,
    Author,
    Rights,
    Settings,
    User,
)
from fileserver.model.commands import DECLARATIONS, Aborted, Command, Proposal, Result, name_in
from fileserver.model.content.contents import bytes_of, is_loose
from fileserver.model.errors import DENIED, Busy, Denied, Reason
from fileserver.model.files import MICROSECONDS, Name
from fileserver.model.formats.settings import one_line_per_setting
from fileserver.model.keeping.kept import RetentionMode, requested_state
from fileserver.model.queries import SignIn
from fileserver.protocol.details import format_date
from fileserver.server.service.accounting.user_counts import UserCounts
from fileserver.server.service.caller import Caller, Recipient, guarded
from fileserver.server.service.harmless_denials import is_on_the_way
from fileserver.store.store import Store

AuditLog: TypeAlias = Callable[[str, dict[str, str]], None]
"""Records an event and its details, which never include tokens or content."""

_WRONG_TOKEN: Final = Denied(Reason.WRONG_TOKEN)
_USER_EXPIRED: Final = Denied(Reason.USER_EXPIRED)
_SECRET_BYTES_MIN: Final = 16
_is_no_secret: Final = re.compile(rb"(user \S+ )?(read|write|admin|backup|requests)|quota|keep|lifecycle|bucket").match
"""Matches the lines of a user's or a backup's settings that the audit log may have."""


def is_operator(caller: Caller) -> bool:
    """Return whether a client has signed in with this server's own token."""
    return caller.author is not None and caller.author.credential == BY_SERVER


def _names_in(command: Command) -> dict[str, Name]:
    if isinstance(command, commands.Copy | commands.CopyVersion | commands.Rename | commands.RenameAll):
        return {"name": command.name, "target": command.target}
    return {"name": name_in(command)}


def describe_change(store: Store, proposal: Proposal, command: Command) -> dict[str, str]:
    """Return the audit line of a change of rights that the store has just made."""
    details = {"event": DECLARATIONS[type(command)].event.encode(), "name": name_in(command)}
    carried = commands.content_in(command)
    content = bytes_of(carried) if is_loose(carried) else b""
    match command:
        case commands.EndImport():
            settings = one_line_per_setting(content)
            if settings or proposal.staged:
                details["settings"] = _without_secrets(settings)
            else:
                details["event"] = b"files restored"
        case commands.SetUser() | commands.Grant():
            details |= _user_details(store.users.by_name[command.name], command, content)
        case commands.RemoveUser(name=b"") | commands.RevokeSecrets(name=b""):
            details["name"] = b"*"
        case commands.SetKey() if not content:
            details["event"] = b"key removed"
        case commands.ReplaceSecret():
            details["old_kept_seconds"] = b"%d" % command.keep_seconds
            if command.is_key:
                details["event"] = b"key set"
            else:
                details["token"] = b"set"
        case commands.SetDomain():
            details |= _domain_details(content)
        case commands.RestrictMembers(is_restricted=False):
            details["event"] = b"members unrestricted"
        case commands.SetQuota():
            details |= {"bytes": b"%d" % command.bytes_max, "files": b"%d" % command.files_max}
        case commands.SetRule():
            details["state"] = requested_state(command.state).name.lower().encode()
            details["limits"] = b"%d %d" % (command.age_us, command.versions)
        case commands.SetNet():
            details["age"] = b"%d" % command.age_us
        case commands.SetLifecycle() | commands.SetBucket():
            details["settings"] = content
        case _:
            details |= _protection_details(command)
    return _fields(proposal.author, proposal.address, details)


def _user_details(user: User, command: commands.SetUser | commands.Grant, content: bytes) -> dict[str, bytes]:
    details = {"settings": _without_secrets(user.settings)}
    if Settings.parse(content, may_clear=True).token is not None:
        details["token"] = b"set" if user.token else b"none"
    if user.expires_us or isinstance(command, commands.SetUserWithExpiry):
        details["expires"] = (format_date(user.expires_us) or "never").encode()
    return details


def _domain_details(encoded: bytes) -> dict[str, bytes]:
    if not encoded:
        return {"event": b"domain removed"}
    domain = Domain.parse(encoded)
    return {"name": domain.name.encode(), "fingerprint": domain.fingerprint.encode()}


def _protection_details(command: Command) -> dict[str, bytes]:
    match command:
        case commands.LockRule():
            return {"limits": b"%d 0" % command.age_us}
        case commands.SetObjectLock():
            return {"mode": RetentionMode(command.mode).name.lower().encode(), "days": b"%d" % command.days}
        case commands.SetRetention():
            mode = RetentionMode(command.mode).name.lower()
            until = format_date(command.until_us) or ""
            return {"version": b"%d" % command.id, "mode": mode.encode(), "until": until.encode()}
        case commands.SetLegalHold() | commands.DeleteVersion():
            return {"version": b"%d" % command.id}
        case commands.Purge(version=commands.ANY_VERSION):
            return {"version": b"*", "scope": b"prefix" if command.is_prefix else b"file"}
        case commands.Purge():
            return {"version": b"%d" % command.version, "scope": b"file"}
        case _:
            return {}


def _without_secrets(settings: bytes) -> bytes:
    return b"\n".join(filter(_is_no_secret, settings.splitlines()))


def _fields(author: Author | None, address: str, details: dict[str, bytes]) -> dict[str, str]:
    user = author.name if author is not None and author.credential not in (0, WITHOUT_USERS) else b""
    fields = {"user": user, "address": address.encode(), **details}
    return {key: text.decode("utf-8", "replace") for key, text in fields.items()}


class AccessControl:
    """Knows what the clients of one server may do."""

    def __init__(self, store: Store, operator_token: bytes = b"", audit_log: AuditLog | None = None) -> None:
        """``operator_token`` is in a file of this server, which only its operator can read."""
        self._store: Final = store
        self._operator_token: Final = operator_token
        self._audit_log: Final = audit_log
        self._failed_sign_ins: list[tuple[Caller, Denied]] = []
        self._older_failed_sign_ins: list[tuple[Caller, Denied]] = []
        self.counts: Final = UserCounts()
        self.uses: Final[set[Author]] = set()
        """The credentials that have been used since :mod:`fileserver.server.resources.user_dates` last looked."""
        self._second = 0
        self._requests: Final[Counter[Name]] = Counter()  # By user, in this second.
        self._has_limits = False
        self._limits_digest = 0  # The digest of the users that `_has_limits` is valid for.

    # Permissions

    def rights(self, caller: Caller) -> Rights:
        """Return what a client may do now."""
        return self._store.users.rights(caller.author)

    def check_members_change(self, caller: Caller, title: str) -> Denied | None:
        """Return an error unless a client may create join tokens and change the members."""
        if not self.rights(caller).has_all:
            return self.deny(caller, title)
        if self._store.admissions.members_restricted and not is_operator(caller):
            self.deny(caller, title)
            return Denied(Reason.MEMBERS_RESTRICTED)
        return None

    def must_sign_in(self, caller: Caller | None = None) -> bool:
        """Return whether a client, by default a new one, may do nothing until it signs in."""
        return self._store.users.rights(None if caller is None else caller.author) == NO_RIGHTS

    def may_write(self, caller: Caller) -> bool:
        """Return whether a client may change any file at all."""
        return bool(self._store.users.rights(caller.author).write)

    def user_of(self, caller: Caller) -> Name:
        """Return the user that a client is signed in as; empty if it isn't, or if that has been revoked."""
        author = caller.author
        if author is None or not author.credential:
            return b""
        user = self._store.users.by_name.get(author.name)
        is_revoked = author.credential > 0 and (user is None or not user.has_credential(author.credential))
        is_expired = user is not None and user.is_expired
        return b"" if is_revoked or is_expired else author.name

    # Signing in

    def is_operator_token(self, token: bytes) -> bool:
        """Return whether this is the operator's token at this server."""
        return hmac.compare_digest(token, self._operator_token) and bool(token)

    def sign_in(self, caller: Caller, query: SignIn) -> bool:
        """Give a client the permissions of a user. If the token is wrong, return False, and fail the client later."""
        users = self._store.users
        if query.name == OPERATOR:
            credential = BY_SERVER if self.is_operator_token(query.token) else 0
        elif users.by_name:
            credential = users.sign_in(query.name, query.token)
        else:
            return True  # Everything is allowed, also to programs that still have a token.
        is_expired = credential > 0 and users.by_name[query.name].is_expired
        if is_expired or not credential:
            self._record("sign-in failed", caller, caller.author, user=self._unless_secret(query.name))
            self._failed_sign_ins.append((caller, _USER_EXPIRED if is_expired else _WRONG_TOKEN))
            return False
        caller.author = Author(query.name, credential)
        self.uses.add(caller.author)
        self._record("signed in", caller, caller.author)
        return True

    def act_as(self, caller: Caller, author: Author) -> None:
        """Give a connection of the gateway the permissions of an S3 client, whose signature the gateway has checked."""
        if author.credential or not self.user_of(caller):
            caller.author = author
        if author.credential and self.user_of(caller):
            self.uses.add(author)
            self._record("signed in", caller, author)

    def record_wrong_signature(self, caller: Caller, name: Name, address: bytes) -> None:
        """Record that the gateway has refused an S3 client."""
        self._record("sign-in failed", caller, None, user=self._unless_secret(name), address=address)

    def _unless_secret(self, name: Name) -> Name:
        """Return the name of a failed sign-in, unless it may be a token or key: people swap the two fields."""
        return name if len(name) < _SECRET_BYTES_MIN or name in self._store.users.by_name else b""

    def answer_failed_sign_ins(self) -> None:
        """Answer the sign-ins that failed before the last call. Call this once a second, to slow down guessing."""
        due = self._older_failed_sign_ins
        self._older_failed_sign_ins = self._failed_sign_ins
        self._failed_sign_ins = []
        for caller, error in due:
            guarded(caller, caller.failed, error)

    # Request limits

    @property
    def has_limits(self) -> bool:
        """Whether any user has a request limit."""
        users = self._store.users
        if users.digest != self._limits_digest:
            self._limits_digest = users.digest
            self._has_limits = any(user.requests_per_second for user in users.by_name.values())
        return self._has_limits

    def count_request(self, caller: Caller, clock_us: int) -> Busy | None:
        """Count a request against its user's limit, or return that the limit is reached."""
        users = self._store.users.by_name
        user = users.get(self.user_of(caller)) or users.get(ANYONE)
        if user is None or not user.requests_per_second or is_operator(caller):
            return None
        second = clock_us // MICROSECONDS
        if second != self._second:
            self._second = second
            self._requests.clear()
        if self._requests[user.name] >= user.requests_per_second:
            self.counts.limited[user.name] += 1
            return Busy(Reason.RATE_LIMIT, (user.name.decode("ascii", "replace"), user.requests_per_second))
        self._requests[user.name] += 1
        return None

    # The audit log

    def may_use_public(self, caller: Caller, level: bytes, name: Name) -> bool:
        """Return whether a permission is public and the caller's credential, if it has one, is still valid.

        The gateway relies on a denial to learn that a key which it has cached was replaced.
        """
        return self._store.buckets.is_public(level, name) and self.rights(caller) is not NO_RIGHTS

    def deny(self, caller: Caller, title: str, name: Name = b"") -> Denied:
        """Record that a query was denied, and return the error."""
        caller.tally.refusals += 1
        if self.is_audited:
            bucket = self._store.buckets.settings_of(name + b"/")
            if not is_on_the_way(title, name, self.rights(caller), bucket):
                self._record("denied", caller, caller.author, request=title.encode(), name=name)
        return self.denial(caller)

    def denial(self, caller: Caller) -> Denied:
        """Return the error for a client that lacks a permission, whose token has been replaced, or who has expired."""
        author = caller.author
        if author is None or author.credential in (NOT_SIGNED_IN, WITHOUT_USERS):
            return DENIED
        user = self._store.users.by_name.get(author.name)
        if user is None:
            return DENIED
        if author.credential > 0 and not user.has_credential(author.credential):
            return _WRONG_TOKEN
        return _USER_EXPIRED if user.is_expired else DENIED

    def record(self, caller: Caller, event: str, **details: bytes) -> None:
        """Record what a client has done."""
        self._record(event, caller, caller.author, **details)

    def audit(self, recipient: Recipient, proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        """Record denied proposals, backups, and the removal of kept versions."""
        for proposal, result in zip(proposals, results, strict=True):
            author = proposal.author
            asked = proposal.commands
            outcome = result.error if isinstance(result, Aborted) else result
            if isinstance(outcome, Denied):
                title = "change" if proposal.is_transaction else DECLARATIONS[type(asked[0])].title
                if isinstance(result, Aborted):
                    at = result.position
                elif proposal.is_transaction:
                    at = len(asked)  # No single command is to blame.
                else:
                    at = 0
                # A reused request number can get the result of a longer transaction.
                names = _names_in(asked[at]) if at < len(asked) else {"name": b""}
                self._record("denied", recipient, author, request=title.encode(), **names)
            elif type(result) is int and not proposal.is_transaction:
                command = asked[0]
                if isinstance(command, commands.Purge | commands.DeleteVersion):
                    self._record("versions removed", recipient, author, name=command.name)
                elif isinstance(command, commands.AcceptChanges) and result:
                    self._record("standby changes accepted", recipient, author, name=command.name)
                elif isinstance(command, commands.NoteBackup):
                    self._record("backup completed", recipient, author)

    @property
    def is_audited(self) -> bool:
        """Whether there is an audit log."""
        return self._audit_log is not None

    def _record(self, event: str, client: Recipient, author: Author | None, **details: bytes) -> None:
        if self._audit_log is not None:
            self._audit_log(event, _fields(author, client.address, details))

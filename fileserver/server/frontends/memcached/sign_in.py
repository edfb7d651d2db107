"""Tells sign-ins from values: memcached's clients sign in with a `set` whose value is a user and a token.

Most values are ruled out by their shape (`may_be_sign_in`). The others wait for a read barrier, since the token may be
newer than this server's store, and `classify` then decides.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import Final

from fileserver.model.access.token_hashes import credential_of
from fileserver.model.access.users import OPERATOR
from fileserver.model.commands import name_in
from fileserver.model.queries import SignIn
from fileserver.server.frontends.memcached.calls import ChangeCall
from fileserver.server.service.caller import Caller
from fileserver.server.service.service import Service

_VALUE_BYTES_MAX: Final = 1024
"""Longer values contain no credentials."""
_match_generated_token: Final = re.compile(rb"\s*[^\s:]{1,64}[\s:]+(?![0-9a-f]{32})([\w-]{32})\s*").fullmatch
"""Matches any name followed by a token like those that Quintet generates. Hexadecimal digests are common values."""
_match_any_token: Final = re.compile(rb'\s*[^\s:"]{1,64}[\s:]+(\S{20,128})\s*').fullmatch
"""Also matches the tokens that an admin can choose."""


class Verdict(Enum):
    """What to do with a storage command."""

    STORE = auto()
    SIGN_IN = auto()
    """Treat it as an attempt to sign in, which may fail."""
    REFUSE = auto()
    """The value isn't a valid sign-in, but storing it would reveal a token."""


def credentials_in(service: Service, value: bytes) -> SignIn:
    """Return the user and the token in a value. Both are empty unless the user exists, so the name is safe to log."""
    words = value.split(None, 1) if len(value) <= _VALUE_BYTES_MAX else ()
    if len(words) == 2 and (words[0] in service.store.users.by_name or words[0] == OPERATOR):
        return SignIn(words[0], words[1].rstrip())
    return SignIn(b"", b"")


def may_be_sign_in(service: Service, caller: Caller, change: ChangeCall) -> bool:
    """Return whether `classify` has to look at a change before it is executed."""
    value = change.value
    if value is None:
        return False
    if len(value) <= _VALUE_BYTES_MAX and _match_generated_token(value):
        return True
    if not service.store.users.by_name:
        return False
    if len(value) <= _VALUE_BYTES_MAX and (caller.author is None or b":" not in value) and _match_any_token(value):
        return True  # Clients that have signed in store common values like "kind:digest" without waiting.
    return bool(credentials_in(service, value).name) or (change.is_set and service.access.must_sign_in(caller))


def classify(service: Service, caller: Caller, change: ChangeCall) -> Verdict:
    """Decide what to do with a change. The store must be up to date."""
    users = service.store.users
    access = service.access
    value = change.value or b""
    credentials = credentials_in(service, value)
    user = credentials.name
    token = credentials.token
    is_valid = access.is_operator_token(token) if user == OPERATOR else bool(users.sign_in(user, token))
    if is_valid:
        return Verdict.SIGN_IN if change.is_set else Verdict.REFUSE
    if change.is_set and access.must_sign_in(caller):
        return Verdict.SIGN_IN
    is_writable = name_in(change.proposals[0].commands[0]).startswith(access.rights(caller).write)
    if change.is_set and user and caller.author is None and not is_writable:
        return Verdict.SIGN_IN  # As a value it would be denied, so no data is at stake.
    if len(value) > _VALUE_BYTES_MAX:
        return Verdict.STORE
    match = _match_generated_token(value) or _match_any_token(value)
    if match is None:
        return Verdict.STORE
    # The name may be misspelt. An operator's token may be that of another server, which this one can't check.
    is_token = (
        (user == OPERATOR and _match_generated_token(value))
        or access.is_operator_token(match[1])
        # The search hashes the value for every user, so it is only for clients whose value could be stored.
        or (access.may_write(caller) and any(credential_of(each, match[1]) for each in users.by_name.values()))
    )
    return Verdict.REFUSE if is_token else Verdict.STORE

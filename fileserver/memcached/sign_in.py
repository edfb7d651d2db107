"""Tells sign-ins from values: memcached's clients sign in with a `set` whose value is a user and a token.

Most values are ruled out by their shape (`may_be_sign_in`). The others wait for a read barrier, since the token may be
newer than this server's store, and `classify` then decides.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import Final

from fileserver.connections.access import AccessControl, is_stranger, rights_of
from fileserver.connections.backend import Requester
from fileserver.memcached.calls import Change
from fileserver.store.commands import WRITE, Name
from fileserver.store.store import Store
from fileserver.store.users import OPERATOR

_VALUE_BYTES_MAX: Final = 1024
"""Longer values contain no credentials."""
_match_generated_token: Final = re.compile(rb"\s*[^\s:]{1,64}[\s:]+(?![0-9a-f]{32})([\w-]{32})\s*").fullmatch
"""Matches any name followed by a token like those that Quintet generates. Hexadecimal digests are common values."""


class Verdict(Enum):
    """What to do with a storage command."""

    STORE = auto()
    SIGN_IN = auto()
    """Treat it as an attempt to sign in, which may fail."""
    REFUSE = auto()
    """It isn't a valid sign-in, but storing it would reveal a token."""


def credentials_in(store: Store, value: bytes) -> tuple[Name, bytes]:
    """Return the user and the token in a value. Both are empty unless the user exists, so the name is safe to log."""
    words = value.split(None, 1) if len(value) <= _VALUE_BYTES_MAX else ()
    if len(words) == 2 and (words[0] in store.users.by_name or words[0] == OPERATOR):
        return words[0], words[1].rstrip()
    return b"", b""


def may_be_sign_in(store: Store, client: Requester, change: Change) -> bool:
    """Return whether `classify` has to look at a change before it is executed."""
    value = change.value
    if value is None:
        return False
    if len(value) <= _VALUE_BYTES_MAX and _match_generated_token(value):
        return True
    if not store.users.by_name:
        return False
    return bool(credentials_in(store, value)[0]) or (change.is_set and is_stranger(store, client))


def classify(store: Store, access: AccessControl, client: Requester, change: Change) -> Verdict:
    """Decide what to do with a change. The store must be up to date."""
    value = change.value or b""
    user, token = credentials_in(store, value)
    is_valid = access.is_operator_token(token) if user == OPERATOR else bool(store.users.sign_in(user, token))
    if is_valid:
        return Verdict.SIGN_IN if change.is_set else Verdict.REFUSE
    if change.is_set and is_stranger(store, client):
        return Verdict.SIGN_IN
    if (
        change.is_set
        and user
        and not client.user
        and not rights_of(store, client).allow(WRITE, change.requests[0].name)
    ):
        return Verdict.SIGN_IN  # As a value it would be denied, so no data is at stake.
    match = _match_generated_token(value) if len(value) <= _VALUE_BYTES_MAX else None
    if match is None:
        return Verdict.STORE
    # The name may be misspelt. An operator's token may be that of another server, which this one can't check.
    is_token = (
        user == OPERATOR
        or access.is_operator_token(match[1])
        or any(each.accepts(match[1]) for each in store.users.by_name.values())
    )
    return Verdict.REFUSE if is_token else Verdict.STORE

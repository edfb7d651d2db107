"""Clients with tokens, and an operator who keeps changing what they may write, how much, and until when."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Final

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.commands import RequestId
from fileserver.model.errors import Reason
from fileserver.model.versions import USER_LIFECYCLE_SINCE
from lab.replies import Reply
from lab.simulation.checks.requests import Request, Violation
from lab.simulation.clients.connected_client import ConnectedClient
from lab.simulation.clients.line_client import SimulatedClient, gives_reason
from lab.simulation.clients.request_source import RequestSource
from lab.simulation.cluster.server import AS_OPERATOR, SimulatedServer
from lab.simulation.environment import Environment

FIRST_NUMBER: Final = 1_000
"""Clients that are users have numbers from here on."""
PAUSE_US: Final = 2_000_000
"""The longest time between two changes of permissions."""
PATIENCE_US: Final = 5_000_000
LIFETIME_US_MAX: Final = 4_000_000
"""The longest time until a user expires, if there is a date."""
_TOKEN: Final = b"secret"
_TOKEN_SETTING: Final = b"token salt " + hash_token(b"salt", _TOKEN)
_FOR_ANYONE: Final = b"read \nwrite file-\nwrite probe-\nwrite lock-\nwrite cache-\nwrite mounted/"
_EXPECTED_REFUSALS: Final = (
    Reason.NO_USER,
    Reason.USER_EXISTS,
    Reason.NO_ADMIN,
    Reason.UPGRADING,  # A server that is cut off may have missed the upgrade.
    Reason.UNRELEASED,
)
_SERVED_READS: Final = (b"CONTENTS", b"STAT", b"LIST", b"DIR", b"INFO")
_PERMISSIONS: Final = (b"write own-", b"write own-1", b"write file-", b"read own-")
_QUOTAS: Final = ((30, 0, b"own-"), (0, 2, b"own-"), (0, 0, b"own-"), (60, 3, b"file-1"), (0, 0, b"file-1"))
"""The most bytes and files for a prefix, 0 for any number."""


def user_name(number: int) -> bytes:
    """Return the name of a user, from 0."""
    return b"user-%d" % number


class OwnFiles(RequestSource):
    """Also asks for files that not everybody may write."""

    _named = 0

    def _top_name(self) -> bytes:
        return b"own-%d" % self._rng.randrange(3) if self._rng.random() < 0.7 else super()._top_name()

    def _next_identity(self, place: int) -> RequestId:
        """Begin with number 1 each time: changes of clients whose token was replaced leave no number behind."""
        self._named += 1
        return RequestId(b"%d/%d" % (self._client, self._named), 1)


class UserClient(SimulatedClient):
    """A client that signs in."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], user: int) -> None:
        """Prepare a client of these servers."""
        name = user_name(user)
        super().__init__(environment, servers, FIRST_NUMBER + user, name)
        insistent = user % 2 == 1
        self._source = OwnFiles(environment, self._rng, FIRST_NUMBER + user, name, insistent=insistent)
        self._credential: int | None = None
        """That of the user when the client began to sign in."""

    @property
    def is_idle(self) -> bool:
        """Whether it waits for no reply. A user who is removed or expired in the end never gets one."""
        is_shut_out = not self._is_user or self._environment.consistency.model.users.is_expired(self._name)
        return super().is_idle or (is_shut_out and not self._waiting)

    @property
    def _is_user(self) -> bool:
        return self._name in self._environment.consistency.model.users.credentials

    def _connect(self) -> bool:
        return self._is_user and super()._connect()  # Without users, every token would be accepted.

    def _introduction(self) -> bytes:
        self._credential = self._environment.consistency.model.users.credentials.get(self._name)
        return b"auth %b %b\r\n" % (self._name, _TOKEN)

    @property
    def _is_waiting(self) -> bool:
        return super()._is_waiting or not self._is_welcome

    def _act(self) -> None:
        if self._is_welcome:  # Requests behind a failed sign-in would be executed as those of anyone.
            super()._act()

    def _replied(self, reply: Reply) -> None:
        if self._is_welcome:
            super()._replied(reply)
        elif reply.line == b"OK":
            self._is_welcome = True
            self._act()
        else:  # The user was removed or has expired, or the server is cut off.
            self._disconnect()

    def _judge(self, request: Request, reply: Reply) -> None:
        is_denied = reply.word == b"ERR_DENIED"
        users = self._environment.consistency.model.users
        is_token_replaced = users.credentials.get(self._name) != self._credential
        may_be_shut_out = is_token_replaced or users.was_ever_expired(self._name, request.known_index)
        if reply.word in _SERVED_READS and users.was_always_expired(self._name, request.known_index):
            raise Violation(f"a user who has expired can read: {request}")
        if is_denied and may_be_shut_out:  # Such a client may write nothing, so its changes don't reach the log.
            self._environment.record(request, reply)
            if request.commands and request.once is None:  # Otherwise an earlier copy may have been applied.
                self._environment.consistency.refused(request)
        elif is_denied and (not request.commands or gives_reason(reply, Reason.SIGN_IN_FIRST)):
            raise Violation(f"denied without a reason: {request}")  # Everybody may read, and send large content.
        else:
            super()._judge(request, reply)
        if is_denied and not self._waiting and self._rng.random() < 0.5:
            self._disconnect()  # It may need to sign in again.


class Operator(ConnectedClient):
    """Adds the users, and changes them until it is stopped."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], users: int) -> None:
        """Prepare a client of these servers."""
        super().__init__(environment, servers, Random(f"operator {environment.seed}"), PATIENCE_US)
        self._users = users
        self._name = b"operator"
        self._number = 0
        self._request = b""
        """What is sent again until it is answered."""
        self._awaits = 0

    @property
    def is_idle(self) -> bool:
        """Whether it waits for nothing."""
        return not self._request

    @property
    def _is_waiting(self) -> bool:
        return self._awaits > 0

    def hurry(self) -> None:
        """Do nothing: it doesn't pause for long."""

    def _pause_us(self) -> int:
        return self._rng.randrange(PAUSE_US) + 1

    def _act(self) -> None:
        if not self._request:
            if self.stopped:
                return
            if not self._environment.consistency.model.users.credentials:
                self._add_first_users()
                return
            self._number += 1
            self._request = self._any_change()
        self._awaits = 2
        self._send(b"%bonce %b %d %b" % (AS_OPERATOR, self._name, self._number, self._request))

    def _add_first_users(self) -> None:
        """Send the admin and the permissions of ``anyone`` together, so that they share a log entry.

        The first user shuts out everybody who hasn't signed in, and most simulated clients never do. Both requests are
        harmless when repeated, whereas a number could get one of them refused.
        """
        requests = [_set(b"add-user", b"root", b"admin"), _set(b"change-user", b"anyone", _FOR_ANYONE)]
        if self._environment.load.corner_cases:
            requests.insert(0, _set(b"add-user", b"root", b"write "))  # The first user must be an admin.
        self._awaits = 1 + len(requests)
        self._send(AS_OPERATOR + b"".join(requests))

    def _any_change(self) -> bytes:
        rng = self._rng
        user = user_name(rng.randrange(self._users))
        permission = rng.choice(_PERMISSIONS)
        changes = [
            _set(b"add-user", user, permission + b"\n" + _TOKEN_SETTING),
            _set(b"add-user", user, permission + b"\n" + _TOKEN_SETTING),
            _set(b"change-user", user, permission),
            _set(b"change-user", user, permission),
            self._new_token(user),
            b"remove-user %b\r\n" % user,
            b"set-quota %d %d %b\r\n" % self._any_quota(),
            b"set-quota %d %d %b\r\n" % self._any_quota(),
        ]
        if self._environment.consistency.model.cluster_version >= USER_LIFECYCLE_SINCE:
            soon = b"%b %d 1" % (user, rng.randint(1, LIFETIME_US_MAX))
            never = b"%b 0 0" % user
            changes += [
                _set(b"add-user-until", soon, permission + b"\n" + _TOKEN_SETTING),
                _set(b"change-user-until", soon, permission),
                _set(b"change-user-until", never, permission),
                _set(b"grant", b"%b %d" % (user, rng.randrange(2)), b"\n".join(rng.sample(_PERMISSIONS, 2))),
            ]
        return rng.choice(changes)

    def _new_token(self, user: bytes) -> bytes:
        """Replace a token, often with an overlap, or revoke old ones. A new salt makes the same token another one."""
        if self._number % 7 == 0:
            return b"revoke-secrets %b\r\n" % (user if self._number % 2 else b"*")
        if self._number % 2:
            return _set(b"change-user", user, _TOKEN_SETTING)
        salt = b"%b%d" % (self._name, self._number)
        secret = b"%b %b" % (salt, hash_token(salt, _TOKEN))
        return b"replace-secret %b 0 %d %d\r\n%b\r\n" % (user, 1 + self._number % 5, len(secret), secret)

    def _any_quota(self) -> tuple[int, int, bytes]:
        """Draw a quota. Only `check_quotas` knows what ranges of large files and reverse deltas count."""
        load = self._environment.load
        for_mounts = ((0, 8, load.names.mounted), (0, 0, load.names.mounted)) if load.limits_mounts else ()
        bytes_max, files_max, prefix = self._rng.choice(_QUOTAS + for_mounts)
        has_ranges = load.big and (load.keepers or (load.uploaders and prefix.startswith(b"file-")))
        has_ranges = has_ranges or (load.edits and (load.big or load.keepers))
        has_ranges = has_ranges or (load.medium and load.uploaders and prefix.startswith(b"file-"))
        return 0 if has_ranges else bytes_max, files_max, prefix

    def _lose_connection(self) -> None:
        self._awaits = 0
        super()._lose_connection()

    def _replied(self, reply: Reply) -> None:
        self._awaits -= 1
        if self._awaits:
            if reply.word == b"ERR_DENIED":
                raise Violation("the operator can't sign in")
            if reply.line != b"OK" and not _is_expected_refusal(reply):
                self._disconnect()
            return
        if reply.word == b"OK" or _is_expected_refusal(reply):
            self._environment.note("operator", self._number, reply.line)
            self._request = b""
        elif gives_reason(reply, Reason.CLIENT_UNKNOWN):
            self._name = self._name + b"+"
            self._number = 1
        elif reply.word not in (b"ERR_BUSY", b"ERR_INTERNAL"):
            raise Violation(f"a reply to {self._request!r} that isn't one: {reply}")
        self.think()


def _is_expected_refusal(reply: Reply) -> bool:
    return any(gives_reason(reply, each) for each in _EXPECTED_REFUSALS)


def _set(command: bytes, arguments: bytes, settings: bytes) -> bytes:
    return b"%b %b %d\r\n%b\r\n" % (command, arguments, len(settings), settings)

"""The file in which ``bin/fs login`` keeps a cluster's servers, its authority, a user and a token.

``bin/fs`` reads it at each start if it exists, so this module imports little.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection
from hashlib import sha256
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.config import Address
from fileserver.config.addresses import ALL_INTERFACES, is_loopback
from fileserver.local_cluster.registry import login_path
from raftnode.network.tls.files import TlsFiles

_AUTHORITIES: Final = "authority-*.pem"


class Login(NamedTuple):
    """What later commands use instead of options."""

    named: tuple[Address, ...]
    """The addresses from the command line, except those of members that have left."""
    members: tuple[Address, ...] = ()
    tls: TlsFiles | None = None
    user: str | None = None
    token: str | None = None
    cluster_id: str | None = None
    """The cluster that was last found at the named addresses. Logins of 0.5.0 have none."""
    removed: tuple[Address, ...] = ()
    """The addresses of former members, which the command lines of services may still list."""

    @property
    def servers(self) -> tuple[Address, ...]:
        """All addresses that the login has."""
        return tuple(dict.fromkeys((*self.named, *self.members)))

    def renews(self, old: Login) -> bool:
        """Return whether this login is for the same cluster and user, so that a running job may switch to it."""
        if self.user != old.user or (self.tls is None) != (old.tls is None):
            return False
        if self.cluster_id and old.cluster_id:
            return self.cluster_id == old.cluster_id
        return {*self.servers} == {*old.servers}

    def with_members(self, members: Collection[Address]) -> Login:
        """Return the login with the members that a status lists.

        Only a cluster on this machine can have members on loopback. For another, such addresses lead elsewhere.
        """
        is_local = any(is_loopback(each.host) for each in self.servers)
        usable = {it for it in members if it.host not in ALL_INTERFACES and (is_local or not is_loopback(it.host))}
        if not usable:
            return self
        named = tuple(each for each in self.named if each in usable or each not in self.members)
        removed = tuple(each for each in (*self.removed, *self.members) if each not in usable)
        return self._replace(named=named, removed=removed, members=tuple(sorted(usable, key=str)))


def load(path: Path | None = None) -> Login | None:
    """Return the stored login, by default the user's own, if there is one. Raises ValueError if it can't be read."""
    path = path or login_path()
    if not os.path.exists(path):
        return None
    try:
        stored = json.loads(path.read_bytes())
        named, members = (tuple(map(Address.parse, stored[key])) for key in ("servers", "members"))
        # The authority is relative to the file, so that both can be copied to another home directory.
        tls = stored["tls"] and TlsFiles(*(each and path.parent / each for each in stored["tls"]))
        removed = tuple(map(Address.parse, stored.get("removed", ())))
        login = Login(named, members, tls, stored["user"], stored["token"], stored.get("cluster_id"), removed)
    except OSError as error:
        raise ValueError(f"{path}: {error.strerror}") from error
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"{path} is damaged") from error
    if not login.servers or {type(login.user), type(login.token)} not in ({str}, {type(None)}):
        raise ValueError(f"{path} is damaged")
    return login


def save(login: Login, authority: str | None = None, path: Path | None = None) -> None:
    """Replace the stored login atomically. ``authority`` is the text for its ``tls.ca``. Raises OSError."""
    from fileserver.host.durable_file import make_directories, write_durably  # noqa: PLC0415 - most commands only read

    path = path or login_path()
    tls = login.tls
    make_directories(path.parent, is_personal=True)  # Under `sudo -E`, root writes to the user's home.
    ca = tls and tls.ca and tls.ca.name
    if authority is not None:
        # With a name of its own, the new authority is never used together with the earlier login's token.
        ca = _AUTHORITIES.replace("*", sha256(authority.encode()).hexdigest()[:16])
        write_durably(path.with_name(ca), authority, 0o600, is_personal=True)
    stored = {
        "servers": [*map(str, login.named)],
        "members": [*map(str, login.members)],
        "tls": tls and [*(each and os.path.abspath(each) for each in (tls.cert, tls.key)), ca],
        "user": login.user,
        "token": login.token,
        "cluster_id": login.cluster_id,
    }
    if login.removed:
        stored["removed"] = [*map(str, login.removed)]
    write_durably(path, json.dumps(stored, indent=1) + "\n", 0o600, is_personal=True)


def remove() -> bool:
    """Remove the stored login, even a damaged one, and all authorities. Return whether it existed. Raises OSError."""
    from fileserver.host.durable_file import flush_directory  # noqa: PLC0415 - most commands only read

    path = login_path()
    existed = os.path.lexists(path)
    for each in (path, *path.parent.glob(f"{path.name}.*.part"), *path.parent.glob(_AUTHORITIES)):
        each.unlink(missing_ok=True)
    if existed:
        flush_directory(path.parent)  # Otherwise a power cut could bring the token back.
    return existed

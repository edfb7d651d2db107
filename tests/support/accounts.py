"""Users for tests of whole clusters. The token of each is ``token-of-<name>``."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from fileserver.model.access.token_hashes import hash_token
from tests.support.clusters import ProcessCluster
from tests.support.line_client import LineClient, change, connected

OK = b"OK\r\n"


def set_user(word: str, name: str, *settings: str) -> bytes:
    """Return an ``add-user`` or ``change-user`` request."""
    token = b"token salt " + hash_token(b"salt", f"token-of-{name}".encode())
    return change(word, name, b"\n".join((token, *map(str.encode, settings))))


@asynccontextmanager
async def signed_in(cluster: ProcessCluster, name: str, server_id: int = 1) -> AsyncIterator[LineClient]:
    """Connect as a user, or as the operator."""
    is_operator = name == "operator"
    token = (cluster.place(server_id) / "operator-token").read_text().strip() if is_operator else f"token-of-{name}"
    async with connected(cluster.port(server_id), tls=cluster.tls) as client:
        assert await client.ask(f"auth {name} {token}\r\n".encode()) == OK
        yield client


async def require_sign_in(cluster: ProcessCluster, server_id: int = 1) -> None:
    """Add the admin root, and anna who may write below ``anna/``. Take all permissions from everybody else."""
    async with signed_in(cluster, "operator", server_id) as operator:
        assert await operator.ask(set_user("add-user", "root", "admin")) == OK
        assert await operator.ask(set_user("add-user", "anna", "write anna/")) == OK
        assert await operator.ask(b"remove-user anyone\r\n") == OK


def without_uses(user: Mapping[str, object]) -> dict[str, object]:
    """Return a listed user without the dates of use, which a server records at a moment of its own choice."""
    return {key: value for key, value in user.items() if key not in ("token_used", "key_used")}


def lines_without_uses(listing: str) -> list[str]:
    """Return the lines that ``bin/fs users`` has printed, without the dates of use."""
    return [line for line in listing.splitlines() if not re.match(r"\S+ (token|key)-used ", line)]

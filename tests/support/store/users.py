"""Proposals that manage users and their tokens, or that run as a user."""

from __future__ import annotations

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.access.users import BY_SERVER, OPERATOR, Author
from fileserver.model.commands import Proposal, RemoveUser, Result, SetUser
from fileserver.store.store import Store
from tests.support.store.commands import by, propose, run

AS_OPERATOR = Author(OPERATOR, BY_SERVER)


def hashed(token: bytes) -> bytes:
    return b"salt " + hash_token(b"salt", token)


def token(name: bytes) -> bytes:
    return b"token salt " + hash_token(b"salt", b"token of " + name)


def add(name: bytes, *settings: bytes) -> Proposal:
    return propose(SetUser(name, b"\n".join((token(name), *settings)), exists=False))


def change(name: bytes, *settings: bytes) -> Proposal:
    return propose(SetUser(name, b"\n".join(settings), exists=True))


def remove(name: bytes) -> Proposal:
    return propose(RemoveUser(name))


def signed_in(store: Store, name: bytes) -> Author:
    return Author(name, store.users.sign_in(name, b"token of " + name))


def run_by(store: Store, name: bytes, proposal: Proposal) -> list[Result]:
    return run(store, by(signed_in(store, name), proposal))

"""Listing retention rules with their locks, on servers of any release."""

from __future__ import annotations

from typing import TYPE_CHECKING

from fileserver.client.errors import UnsupportedError
from fileserver.client.history.past import AnySession
from fileserver.client.session import rule_set_in
from fileserver.model.files import Name
from fileserver.model.queries import ListRules

if TYPE_CHECKING:
    from fileserver.model.rule_set import RuleSet


async def list_rules(session: AnySession, prefix: Name = b"") -> RuleSet:
    """Return the rules that apply to any name with a prefix."""
    try:
        return rule_set_in(await session.call(ListRules(prefix, with_locks=True)))
    except UnsupportedError:  # A cluster with such a server can't have locks.
        return rule_set_in(await session.call(ListRules(prefix)))

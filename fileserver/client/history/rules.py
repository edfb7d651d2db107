"""Listing retention rules with their protection, and previewing their changes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from fileserver.client.access.prefix_mistakes import is_ordinary, new_prefix
from fileserver.client.errors import BadRequestError, DataLossError, DeniedError, NoSuchFileError
from fileserver.client.explicit_prefixes import prefix_to_remove, starred
from fileserver.client.history.past import AnySession
from fileserver.client.session import expect, rule_set_in
from fileserver.model.answers import Removals
from fileserver.model.commands import SetRule
from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import Name
from fileserver.model.keeping.kept import RuleState
from fileserver.model.names import path_of, text_of
from fileserver.model.queries import ListRules, PreviewRule

if TYPE_CHECKING:
    from fileserver.model.keeping.rule_set import RuleSet


async def list_rules(session: AnySession, prefix: Name = b"") -> RuleSet:
    """Return the rules that apply to any name with a prefix."""
    return rule_set_in(await session.call(ListRules(prefix, with_protection=True)))


async def rule_prefix(session: AnySession, typed: Name, *, ends_rule: bool = False) -> Name:
    """Return the prefix of the rule that a user means. Raises BadRequestError if that is unclear."""
    if is_ordinary(typed):
        return typed
    rules = (await list_rules(session, typed)).rules
    stored = {prefix for rule in rules for prefix in (rule.prefix, *rule.protection.unlocked)}
    return prefix_to_remove(typed, stored) if ends_rule else await new_prefix(session, typed, stored)


async def preview_rule(session: AnySession, change: SetRule, *, locks: bool = False) -> Removals:
    """Return what a change of a rule would remove, or raise the error that it would get."""
    if locks:
        await _check_narrower_rules(session, change.name)
    query = PreviewRule(change.name, change.state, change.age_us, change.versions)
    try:
        return expect(Removals, await session.call(query))
    except NoSuchFileError as error:
        blame_rule(error)
        raise


async def describe_loss(session: AnySession, change: SetRule) -> str | None:
    """Say which versions a change of a rule would remove at once; None if it removes none."""
    try:
        removals = await preview_rule(session, change)
    except DeniedError:  # The change will be denied too, with a better message.
        return None
    if not removals.versions:
        return None
    versions = "1 version" if removals.versions == 1 else f"{removals.versions} versions"
    where = text_of(path_of(starred(change.name))) or "all files"
    return f"this permanently removes {versions} ({removals.size_bytes} bytes) from {where}"


async def refuse_removals(session: AnySession, change: SetRule) -> None:
    """Raise DataLossError if a change of a rule would remove versions at once."""
    if loss := await describe_loss(session, change):
        raise DataLossError(loss, [text_of(path_of(change.name))])


def blame_rule(error: NoSuchFileError) -> None:
    """Make an error say that a rule is missing, rather than a file."""
    error.args = (f"there is no rule for the prefix {error.escaped_name!r}",)


async def _check_narrower_rules(session: AnySession, prefix: Name) -> None:
    """Raise BadRequestError if a rule within a prefix prevents locking. The server previews only the limits."""
    for rule in (await list_rules(session, prefix)).rules:
        is_narrower = len(rule.prefix) > len(prefix)
        if is_narrower and rule.state is not RuleState.ENDED and not rule.keeps_every_version:
            raise _refusal(Invalid(Reason.LOCK_NEEDS_RULE, (f"'{text_of(rule.prefix)}'",)))


def _refusal(cause: Invalid) -> BadRequestError:
    error = BadRequestError(cause.message)
    error.error = cause
    return error

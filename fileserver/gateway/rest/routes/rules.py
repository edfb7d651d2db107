"""``/rules``: the rules that keep versions."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final

from fileserver.client.errors import DeniedError, NoSuchFileError
from fileserver.client.history import rules as client_rules
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX
from fileserver.gateway.listing_slots import wait_for_slot
from fileserver.gateway.rest.arguments import Prefix, author, checked_name, flag, number, parameters
from fileserver.gateway.rest.instants import describe
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.access.users import ADMIN
from fileserver.model.answers import Users
from fileserver.model.commands import LockRule, SetRule
from fileserver.model.files import Name
from fileserver.model.keeping.kept import AGE_US_MAX, DAY_US, KeepRule, RuleState
from fileserver.model.keeping.safety_net import leaves_out
from fileserver.model.names import name_of, path_of
from fileserver.model.queries import ListUsers

DAYS_MAX: Final = AGE_US_MAX // DAY_US
VERSIONS_MAX: Final = 10**9
_is_decimal: Final = re.compile(rb"(\d+(\.\d+)?|\.\d+)([eE][-+]?\d+)?").fullmatch


async def list_rules(request: Request, upstream: Upstream) -> Response:
    """List the rules that apply to any file with a prefix."""
    prefix = Prefix.parse(parameters(request, "prefix"))
    await wait_for_slot(request, upstream, SMALL_BYTES_MAX)
    rules = (await client_rules.list_rules(upstream, prefix.stem)).rules
    own = [rule for rule in rules if prefix.selects(rule.prefix) or prefix.path.startswith(path_of(rule.prefix))]
    is_admin = await _is_admin(upstream, name_of(prefix.path))
    return json_response({"rules": [_item(rule, prefix) for rule in own], "is_admin": is_admin}, "no-cache")


def _item(rule: KeepRule, prefix: Prefix) -> dict[str, Any]:
    is_counted = rule.prefix.startswith(prefix.stem)  # The server counts only within what was asked for.
    return {
        "prefix": path_of(rule.prefix).decode(),
        "state": rule.state.name.lower(),
        "left_out": leaves_out(rule),
        "days": rule.days,
        "versions": rule.versions or None,
        "known_since": None if rule.state is RuleState.ENDED else describe(rule.known_since),
        "kept_versions": rule.kept_versions if is_counted else None,
        "kept_bytes": rule.kept_bytes if is_counted else None,
        "locked": rule.protection.is_locked,
        "object_lock": rule.protection.has_object_lock,
        "unlocked": [path_of(each).decode() for each in rule.protection.unlocked],
    }


async def _is_admin(upstream: Upstream, prefix: Name) -> bool:
    """Return whether the sender is an admin of a prefix. It sees only users whose permissions it has itself."""
    try:
        users = (await upstream.ask(ListUsers(), Users)).users
    except DeniedError:
        return False
    permissions = (each for user in users for each in user.permissions)
    return not users or any(level == ADMIN and prefix.startswith(granted) for level, granted in permissions)


async def set_rule(request: Request, upstream: Upstream) -> Response:
    """Add or replace a rule. A limit that is left out doesn't apply."""
    given = parameters(request, "prefix", "days", "versions", "lock", "dry_run", "allow_loss")
    versions = number(given, "versions") or 0
    if versions > VERSIONS_MAX:
        raise Problem(HTTPStatus.BAD_REQUEST, f"versions is more than {VERSIONS_MAX}; leave it out for no limit")
    prefix = await client_rules.rule_prefix(upstream, _prefix(given))
    rule = SetRule(prefix, RuleState.KEEPING, _age_us(given), versions)
    locks = flag(given, "lock")
    if locks and (versions or not rule.age_us):
        raise Problem(HTTPStatus.BAD_REQUEST, "lock needs days, and can't be combined with versions")
    if flag(given, "dry_run"):
        removals = await client_rules.preview_rule(upstream, rule, locks=locks)
        return json_response({"removed_versions": removals.versions, "removed_bytes": removals.size_bytes}, "no-store")
    if not flag(given, "allow_loss"):
        await client_rules.refuse_removals(upstream, rule)
    command = LockRule(rule.name, rule.age_us) if locks else rule
    return await _change(request, upstream, command)


async def end_rule(request: Request, upstream: Upstream) -> Response:
    """End a rule. Its versions stay."""
    prefix = await client_rules.rule_prefix(upstream, _prefix(parameters(request, "prefix")), ends_rule=True)
    try:
        return await _change(request, upstream, SetRule(prefix, RuleState.ENDED))
    except NoSuchFileError:
        raise Problem(HTTPStatus.NOT_FOUND, "no rule has exactly this prefix; GET /rules lists them") from None


async def _change(request: Request, upstream: Upstream, command: SetRule | LockRule) -> Response:
    upstream.author = author(request)
    await upstream.change(command)
    return Response(HTTPStatus.NO_CONTENT, {})


def _prefix(given: Mapping[str, bytes]) -> Name:
    if "prefix" not in given:
        raise Problem(HTTPStatus.BAD_REQUEST, "the parameter prefix is missing; an empty one stands for all files")
    if not given["prefix"]:
        return b""
    return checked_name(given["prefix"])


def _age_us(given: Mapping[str, bytes]) -> int:
    text = given.get("days") or b"0"
    if not _is_decimal(text) or float(text) > DAYS_MAX:
        why = f"days must be a number from 0 (for ever) to {DAYS_MAX}; it is {text.decode('utf-8', 'replace')!r}"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    return math.ceil(float(text) * DAY_US)

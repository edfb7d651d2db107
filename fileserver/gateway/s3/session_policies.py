"""Parses and evaluates the policy of a temporary key. Pure.

A policy can only narrow what the key's parent may do, since the store still checks the parent's permissions. Whatever
isn't understood is refused, because ignoring a restriction would grant more than its author meant.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final, NamedTuple

from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.policies import parse_json

POLICY_CHARACTERS_MAX: Final = 4096
ARN: Final = "arn:aws:s3:::"
_ARN_FIELDS: Final = ARN.split(":")[:-1]
_TOP_ELEMENTS: Final = frozenset(("Version", "Id", "Statement"))
_ELEMENTS: Final = frozenset(("Sid", "Effect", "Action", "Resource", "Condition"))
_PREFIX_KEY: Final = "s3:prefix"
_ESCAPES: Final = {"${*}": "*", "${?}": "?", "${$}": "$"}
_split_into_symbols: Final = re.compile(r"\$\{[^}]*\}|.", re.DOTALL).findall
_has_special_character: Final = re.compile(r"[*?$]").search

_Pattern = Callable[[str], object]
"""Returns something true if a text matches."""
_Patterns = tuple[_Pattern, ...]


class _Statement(NamedTuple):
    allows: bool
    actions: _Patterns
    resources: _Patterns
    conditions: tuple[_Patterns, ...]
    """A listing's prefix has to match one pattern of each."""

    def covers(self, action: str, resource: str, prefix: str | None) -> bool:
        if not (_matches(self.actions, action) and _matches(self.resources, resource)):
            return False
        return all(prefix is not None and _matches(each, prefix) for each in self.conditions)


class SessionPolicy(NamedTuple):
    """What a temporary key is limited to."""

    statements: tuple[_Statement, ...]

    def allows(self, action: str, resource: str, prefix: str | None = None) -> bool:
        """Return whether a statement allows an action on an ARN, and none denies it. Only listings have a prefix."""
        action = action.lower()
        effects = {each.allows for each in self.statements if each.covers(action, resource, prefix)}
        return effects == {True}


@lru_cache(maxsize=128)  # Every request brings its key's policy.
def parse_session_policy(text: str) -> SessionPolicy:
    """Return the policy in a JSON document. Raises S3Error."""
    if len(text) > POLICY_CHARACTERS_MAX:
        raise _refusal(f"It has {len(text):,} characters, and the limit is {POLICY_CHARACTERS_MAX:,}")
    try:
        document = parse_json(text)
    except ValueError as error:
        raise _refusal(f"It isn't valid JSON: {error}") from None
    if not isinstance(document, dict):
        raise _refusal("It must be an object with a Statement")
    _refuse_other_elements(document, _TOP_ELEMENTS)
    found = document.get("Statement")
    if not found:
        raise _refusal("It needs at least one Statement. For a key with all of its parent's rights, leave out Policy")
    statements = map(_parse_statement, found if isinstance(found, list) else [found])
    return SessionPolicy(tuple(each for each in statements if each is not None))


def _parse_statement(found: object) -> _Statement | None:
    """Return None for a statement that is only about other services."""
    if not isinstance(found, dict):
        raise _refusal("Each Statement must be an object")
    if "Action" in found and all(map(_is_of_other_service, _strings("Action", found["Action"]))):
        return None
    _refuse_other_elements(found, _ELEMENTS)
    if found.get("Effect") not in ("Allow", "Deny"):
        raise _refusal("The Effect of a Statement must be Allow or Deny")
    actions = _strings("Action", found.get("Action"))
    resources = _strings("Resource", found.get("Resource"))
    for resource in resources:
        if resource != "*" and not resource.startswith("arn:"):
            raise _refusal(f"The Resource {_shown(resource)} must be * or an ARN, such as {ARN}bucket/folder/*")
    return _Statement(
        allows=found["Effect"] == "Allow",
        actions=tuple(_compile(each.lower()) for each in actions),
        resources=tuple(filter(None, map(_compile_resource, resources))),
        conditions=_parse_conditions(found.get("Condition", {})),
    )


def _is_of_other_service(action: str) -> bool:
    service, colon, _ = action.lower().partition(":")
    return bool(colon) and "${" not in action and not _compile(service)("s3")


def _parse_conditions(found: object) -> tuple[_Patterns, ...]:
    if not isinstance(found, dict):
        raise _refusal("A Condition must be an object")
    conditions = []
    for operator, tests in found.items():
        if not isinstance(tests, dict) or not tests:
            raise _refusal(f"The condition {_shown(operator)} must be an object with the key {_PREFIX_KEY}")
        for key, values in tests.items():
            if operator not in ("StringLike", "StringEquals") or key.lower() != _PREFIX_KEY:
                supported = f"only StringLike and StringEquals on {_PREFIX_KEY}"
                raise _refusal(f"The condition {_shown(operator)} on {_shown(key)} isn't supported, {supported}")
            has_wildcards = operator == "StringLike"
            conditions.append(tuple(_compile(each, has_wildcards=has_wildcards) for each in _strings(key, values)))
    return tuple(conditions)


def _compile_resource(resource: str) -> _Pattern | None:
    """Return None for an ARN that isn't one of S3's.

    Each field before the path is matched separately. Otherwise the star in ``arn:*:s3:::b/*`` could cover another
    bucket, with the rest of the pattern in an object's key.
    """
    whole = _compile(resource)
    *fields, path = resource.split(":", len(_ARN_FIELDS))
    if len(fields) < len(_ARN_FIELDS) or fields == _ARN_FIELDS:
        return whole
    is_of_s3 = all(_compile(field)(value) for field, value in zip(fields, _ARN_FIELDS, strict=True))
    return _compile(ARN + path) if is_of_s3 else None


def _compile(pattern: str, *, has_wildcards: bool = True) -> _Pattern:
    """Avoid a regular expression for a name or a prefix, since compiling one takes longer than a small request."""
    stem = pattern.removesuffix("*") if has_wildcards else pattern
    if _has_special_character(stem):
        return _translate(pattern, has_wildcards=has_wildcards).fullmatch
    if stem == pattern:
        return lambda text: text == stem
    return lambda text: text.startswith(stem)


def _translate(pattern: str, *, has_wildcards: bool) -> re.Pattern[str]:
    """Translate ``*``, ``?`` and the escapes into a regular expression.

    Between two stars, the first match is always as good as any later one. Atomic groups forbid trying others, which
    would take exponential time.
    """
    segments = [""]
    for symbol in _split_into_symbols(pattern):
        if has_wildcards and symbol == "*":
            segments.append("")
        elif has_wildcards and symbol == "?":
            segments[-1] += "."
        elif len(symbol) == 1 or symbol in _ESCAPES:
            segments[-1] += re.escape(_ESCAPES.get(symbol, symbol))
        else:
            raise _refusal(f"The variable {_shown(symbol)} isn't supported: write its value instead")
    expression, *after_stars = segments
    if after_stars:
        *middle, last = after_stars
        expression += "".join(f"(?>.*?{each})" for each in middle if each)
        expression += f".*{last}"
    return re.compile(expression, re.DOTALL)


def _matches(patterns: _Patterns, text: str) -> bool:
    return any(each(text) for each in patterns)


def _strings(name: str, value: object) -> list[str]:
    values = value if isinstance(value, list) else [value]
    texts = [each for each in values if isinstance(each, str)]
    if not texts or len(texts) < len(values):
        raise _refusal(f"{name} must be a string or a list of strings")
    return texts


def _refuse_other_elements(found: dict[str, object], supported: frozenset[str]) -> None:
    if others := found.keys() - supported:
        raise _refusal(f"The element {_shown(min(others))} isn't supported, only {', '.join(sorted(supported))}")


def _shown(text: str) -> str:
    return ascii(text[:80])


def _refusal(why: str) -> S3Error:
    return S3Error("MalformedPolicyDocument", f"The policy can't be used. {why}.")

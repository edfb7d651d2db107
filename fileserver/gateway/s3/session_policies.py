"""Parses and evaluates the policy of a temporary key. Pure.

A policy can only narrow what the key's parent may do, since the store still checks the parent's permissions. Whatever
isn't understood is refused, because ignoring a restriction would grant more than its author meant.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final, NamedTuple

from fileserver.gateway.s3.amazon_actions import AMAZON_ACTIONS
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
_is_action: Final = re.compile(r"\*|[A-Za-z0-9*?-]+:[A-Za-z0-9*?]+").fullmatch
_is_s3_arn: Final = re.compile(rf"{ARN}[^\s/:][^/:]*(/.*)?(?<!\s)", re.DOTALL).fullmatch
_match_other_arn: Final = re.compile(r"arn:[^:]+:(?!s3:)(?P<service>[a-z0-9-]+):").match
_is_for_objects: Final = re.compile(r"s3:((get|put|delete)object|abortmultipartupload|listmultipartuploadparts)").match
_is_listing: Final = re.compile(r"s3:listbucket(versions|multipartuploads)?").fullmatch
_PLAIN_FORMS: Final = {
    "s3:deleteobjectversion": "s3:deleteobject",
    "s3:deleteobjectversiontagging": "s3:deleteobjecttagging",
    "s3:getobjectversion": "s3:getobject",
    "s3:getobjectversionattributes": "s3:getobjectattributes",
    "s3:getobjectversiontagging": "s3:getobjecttagging",
    "s3:listbucketversions": "s3:listbucket",
    "s3:putobjectversiontagging": "s3:putobjecttagging",
}
"""By the action for versions. The current object is a version too, so a Deny of the plain form must cover both."""
_UNUSUAL_CHARACTER: Final = "\0"

_Pattern = Callable[[str], object]
"""Returns something true if a text matches."""
_Patterns = tuple[_Pattern, ...]


class _Statement(NamedTuple):
    allows: bool
    actions: _Patterns
    resources: _Patterns
    conditions: tuple[_Patterns, ...]
    """A listing's prefix has to match one pattern of each."""
    arns: tuple[str, ...]
    """The text of `resources`."""

    def covers(self, action: str, resource: str, prefix: str | None) -> bool:
        if not (self.covers_action(action) and _matches(self.resources, resource)):
            return False
        return all(prefix is not None and _matches(each, prefix) for each in self.conditions)

    def covers_action(self, action: str) -> bool:
        if _matches(self.actions, action):
            return True
        return not self.allows and action in _PLAIN_FORMS and _matches(self.actions, _PLAIN_FORMS[action])


class SessionPolicy(NamedTuple):
    """What a temporary key is limited to."""

    statements: tuple[_Statement, ...]

    def allows(self, action: str, resource: str, prefix: str | None = None) -> bool:
        """Return whether a statement allows an action on an ARN, and none denies it. Only listings have a prefix."""
        action = action.lower()
        effects = {each.allows for each in self.statements if each.covers(action, resource, prefix)}
        return effects == {True}

    def allows_in(self, action: str, bucket: str) -> bool:
        """Return whether an action is allowed on some object of a bucket. This tries one for each allowed ARN."""
        folder = f"{ARN}{bucket}/"
        keys = {_example_key(arn, folder) for each in self.statements if each.allows for arn in each.arns}
        return any(self.allows(action, folder + key) for key in keys if key)


def _example_key(arn: str, folder: str) -> str:
    """Return a key in a folder that matches a pattern, if any does. A narrower Deny is unlikely to match it."""
    symbols = _split_into_symbols(arn)
    # The first star can cover the rest of the folder's name.
    start = min(symbols.index("*"), len(folder)) if "*" in symbols else len(folder)
    examples = {"*": _UNUSUAL_CHARACTER, "?": _UNUSUAL_CHARACTER, **_ESCAPES}
    return "".join(examples.get(symbol, symbol) for symbol in symbols[start:])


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
    parsed = map(_parse_statement, found if isinstance(found, list) else [found])
    statements = tuple(each for each in parsed if each is not None)
    _check_denied_folders([each for each in statements if not (each.allows or each.conditions)])
    return SessionPolicy(statements)


def _parse_statement(found: object) -> _Statement | None:
    """Return None for a statement that is only about other services."""
    if not isinstance(found, dict):
        raise _refusal("Each Statement must be an object")
    if "Action" in found:
        actions = _strings("Action", found["Action"])
        if found.get("Effect") != "Allow":  # This comes first, because a typo can look like another service.
            for action in actions:
                _check_denied_action(action)
        if all(map(_is_of_other_service, actions)):
            return None
    _refuse_other_elements(found, _ELEMENTS)
    if found.get("Effect") not in ("Allow", "Deny"):
        raise _refusal("The Effect of a Statement must be Allow or Deny")
    actions = _strings("Action", found.get("Action"))
    resources = _strings("Resource", found.get("Resource"))
    for resource in resources:
        if resource != "*" and not resource.startswith("arn:"):
            raise _refusal(f"The Resource {_shown(resource)} must be * or an ARN, such as {ARN}bucket/folder/*")
        if found["Effect"] == "Deny":
            _check_denied_resource(resource, actions)
    arns = tuple(filter(None, map(_as_s3_arn, resources)))
    statement = _Statement(
        allows=found["Effect"] == "Allow",
        actions=tuple(_compile(each.lower()) for each in actions),
        resources=tuple(map(_compile, arns)),
        conditions=_parse_conditions(found.get("Condition", {})),
        arns=arns,
    )
    if not statement.allows:
        for action in actions:
            _check_denial_can_apply(action, statement)
    return statement


def _check_denied_action(action: str) -> None:
    """Refuse an action that matches nothing. In an Allow that is harmless, but in a Deny it grants too much."""
    if not _is_action(action):
        raise _refusal(f"The Action {_shown(action)} of a Deny is malformed: write one per string, as in s3:GetObject")
    if not _is_of_other_service(action) and not any(map(_compile(action.lower()), AMAZON_ACTIONS)):
        raise _refusal(f"The Action {_shown(action)} of a Deny matches none of S3's actions: check its spelling")


def _check_denied_resource(resource: str, actions: list[str]) -> None:
    """Refuse an ARN that can't match a bucket or an object, unless it is meant for another service's action."""
    if other := _match_other_arn(resource):
        services = (action.lower().partition(":")[0] for action in actions)
        is_valid = any(_compile(service)(other["service"]) for service in services)
    elif arn := _as_s3_arn(resource):
        covers_everything = arn.endswith("*") and _compile(arn)(ARN)
        is_valid = bool(covers_everything or _is_s3_arn(arn))
    else:
        is_valid = False
    if not is_valid:
        advice = f"write it like {ARN}bucket/folder/*, without a region or an account"
        raise _refusal(f"The Resource {_shown(resource)} of a Deny isn't the ARN of a bucket or of objects: {advice}")


def _check_denial_can_apply(action: str, statement: _Statement) -> None:
    """Refuse a Deny that is well-formed, but confuses a bucket with its objects, and so matches no request."""
    if _is_of_other_service(action):
        return
    matches = _compile(action.lower())
    if not any(matches(each) for each in AMAZON_ACTIONS if not _is_for_objects(each)):
        if statement.conditions:
            why = f"only listings have an {_PREFIX_KEY}: deny it in a statement without a Condition"
            raise _refusal(f"The Action {_shown(action)} of a Deny would have no effect, because {why}")
        if not any(symbol in arn for arn in statement.arns for symbol in "/*?"):
            raise _refusal(f"The Action {_shown(action)} of a Deny needs a Resource for objects, such as {ARN}bucket/*")
    elif all("/" in arn for arn in statement.arns) and all(map(_is_listing, filter(matches, AMAZON_ACTIONS))):
        advice = f"such as {ARN}bucket. To deny only some listings, add a Condition on {_PREFIX_KEY}"
        raise _refusal(f"The Action {_shown(action)} of a Deny needs a bucket as its Resource, {advice}")


def _check_denied_folders(denials: list[_Statement]) -> None:
    """Refuse a Deny of ``folder/``, which matches only the folder's marker, unless the objects in it are denied too."""
    for denial in denials:
        folders = [arn for arn in denial.arns if arn.endswith("/") and not arn.endswith("*/")]
        if not folders:
            continue
        actions = [each for each in AMAZON_ACTIONS if _is_for_objects(each) and _matches(denial.actions, each)]
        for folder in folders:
            inner_object = _example_key(f"{folder}*", "")
            covering = [each for each in denials if _matches(each.resources, inner_object)]
            if not all(any(each.covers_action(action) for each in covering) for action in actions):
                advice = f"write {_shown(folder + '*')}"
                raise _refusal(f"The Resource {_shown(folder)} of a Deny covers no object in that folder: {advice}")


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


def _as_s3_arn(resource: str) -> str | None:
    """Return a pattern for whole ARNs; None for an ARN that isn't one of S3's.

    Each field before the path is matched separately. Otherwise the star in ``arn:*:s3:::b/*`` could cover another
    bucket, with the rest of the pattern in an object's key.
    """
    *fields, path = resource.split(":", len(_ARN_FIELDS))
    if len(fields) < len(_ARN_FIELDS) or fields == _ARN_FIELDS:
        return resource
    _compile(resource)  # This refuses a variable, even if the ARN is then skipped.
    is_of_s3 = all(_compile(field)(value) for field, value in zip(fields, _ARN_FIELDS, strict=True))
    return ARN + path if is_of_s3 else None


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

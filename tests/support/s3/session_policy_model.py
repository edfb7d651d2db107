"""What a session policy allows, by the rules of Amazon's IAM User Guide. It shares no code with the gateway.

Unlike at Amazon, denying an action also denies its form for versions.
"""

import re
from functools import cache

_RUN = object()
_ONE = object()


def _listed(value):
    return value if isinstance(value, list) else [value]


def _symbols(pattern, wildcards):
    while pattern:
        if pattern.startswith(("${*}", "${?}", "${$}")):
            yield pattern[2]
            pattern = pattern[4:]
        else:
            yield wildcards.get(pattern[0], pattern[0])
            pattern = pattern[1:]


@cache
def _parsed(pattern):
    return [*_symbols(pattern, {"*": _RUN, "?": _ONE})]


def _is_like(pattern, text):
    ends = {0}  # The lengths of the beginnings of the text that the symbols so far can match.
    for symbol in _parsed(pattern):
        if not ends:
            return False
        if symbol is _RUN:
            ends = set(range(min(ends), len(text) + 1))
        else:
            ends = {end + 1 for end in ends if end < len(text) and symbol in (_ONE, text[end])}
    return len(text) in ends


def _is_equal(pattern, text):
    return "".join(_symbols(pattern, {})) == text


def _names_resource(pattern, path):
    fields = pattern.split(":", 5)
    if len(fields) < 6:
        return _is_like(pattern, f"arn:aws:s3:::{path}")
    return all(map(_is_like, fields, ("arn", "aws", "s3", "", "", path)))


def _applies(statement, action, path, prefix):
    forms = {action, re.sub("Versions?", "", action)} if statement["Effect"] == "Deny" else {action}
    if not any(_is_like(each.lower(), f"s3:{form}".lower()) for each in _listed(statement["Action"]) for form in forms):
        return False
    if not any(_names_resource(each, path) for each in _listed(statement["Resource"])):
        return False
    for operator, tests in statement.get("Condition", {}).items():
        compare = {"StringLike": _is_like, "StringEquals": _is_equal}[operator]
        for values in tests.values():
            if prefix is None or not any(compare(each, prefix) for each in _listed(values)):
                return False
    return True


def is_allowed(policy, action, path, prefix=None):
    """Return whether a parsed policy allows an action such as GetObject. ``prefix`` is None except in a listing."""
    effects = [each["Effect"] for each in _listed(policy["Statement"]) if _applies(each, action, path, prefix)]
    return "Allow" in effects and "Deny" not in effects

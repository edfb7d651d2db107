"""Translates a bucket policy into the permissions that the store enforces, or refuses it.

A policy that Amazon would refuse gets MalformedPolicy. A valid one gets NotImplemented unless the permissions express
it exactly, since granting more would leak files, and granting less would break the application later.
Two kinds of statement need no permission, because they can be true already: access for the account's root, and
denying requests without TLS.
"""

from __future__ import annotations

import json
import re
import shlex
from typing import Any, Final, NamedTuple

from fileserver.client.explicit_prefixes import starred
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.access.users import GET, LIST, Permission
from fileserver.model.files import PATH_BYTES_MAX, Name
from fileserver.model.names import name_of, stem_of

POLICY_BYTES_MAX: Final = 20 * 1024
ACCOUNT: Final = "000000000000"
"""The AWS account to which all users and buckets belong."""
_ROOT_ARN: Final = f"arn:aws:iam::{ACCOUNT}:root"
_ARN: Final = "arn:aws:s3:::"
_GET: Final = "s3:getobject"
_LIST: Final = "s3:listbucket"
_LOCATION: Final = "s3:getbucketlocation"
_WRITES: Final = ("s3:putobject", "s3:deleteobject", "s3:*", "*")
_OLD_VERSION: Final = "2008-10-17"
"""The default. It has no variables."""
_VERSIONS: Final = (_OLD_VERSION, "2012-10-17")
_NEGATABLE: Final = ("Principal", "Action", "Resource")
_ELEMENTS: Final = {"Sid", "Effect", "Condition", *_NEGATABLE, *(f"Not{each}" for each in _NEGATABLE)}
_PRINCIPALS: Final = {"AWS", "CanonicalUser", "Federated", "Service"}
_EVERYBODY: Final = ("*", {"*": "*"}, {"*": ["*"]})
"""Terragrunt writes the principal as such an object."""
_SHOWN_MAX: Final = 200
_ESCAPE: Final = re.compile(r"\$\{([*?$])\}")
_is_action: Final = re.compile(r"\*|s3:[a-z0-9*?]+", re.ASCII | re.IGNORECASE).fullmatch


class Grants(NamedTuple):
    """What a policy allows everybody."""

    permissions: tuple[Permission, ...] = ()
    has_location: bool = False
    """Whether that includes GetBucketLocation, which only the gateway answers."""
    files: tuple[Name, ...] = ()
    """The single objects that everybody may get."""
    requires_tls: bool = False
    """Whether the policy denies requests without TLS. The caller has to check that there can't be any."""

    @property
    def is_public(self) -> bool:
        """Whether everybody is allowed anything."""
        return bool(self.permissions or self.files or self.has_location)


def text_of(body: bytes) -> str:
    """Return the policy in a request's body. Raises S3Error."""
    if len(body) > POLICY_BYTES_MAX:
        raise _malformed(f"It has {len(body)} bytes, and at most {POLICY_BYTES_MAX} are allowed")
    try:
        return body.decode()
    except UnicodeError:
        raise _malformed("It must be UTF-8") from None


def grants_of(text: str, bucket: str) -> Grants:
    """Return what a bucket's policy grants. Raises S3Error."""
    policy = _load(text)
    statements = policy["Statement"] if isinstance(policy["Statement"], list) else [policy["Statement"]]
    if not statements:
        raise _malformed("It needs at least one Statement")
    for statement in statements:
        _check_form(statement, bucket)
    for statement in statements:  # Of all reasons to refuse a policy, this one explains the most.
        _refuse_public_writes(statement, bucket)
    has_variables = policy.get("Version", _OLD_VERSION) != _OLD_VERSION
    grants = [_translate(each, bucket, has_variables=has_variables) for each in statements]
    permissions = {permission for each in grants for permission in each.permissions}
    files = {name for each in grants for name in each.files}
    return Grants(
        permissions=tuple(sorted(permissions)),
        has_location=any(each.has_location for each in grants),
        files=tuple(sorted(files)),
        requires_tls=any(each.requires_tls for each in grants),
    )


def _malformed(why: str) -> S3Error:
    return S3Error("MalformedPolicy", f"The policy is malformed. {why}.")


def _unsupported(what: str, advice: str) -> S3Error:
    return S3Error("NotImplemented", f"A policy can't have {what}. {advice}.")


def _shown(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)[:_SHOWN_MAX]


# The form, as Amazon checks it


def parse_json(text: str) -> object:
    """Return the value of a policy's document. Raises ValueError."""
    try:
        document = json.loads(text, object_pairs_hook=_without_repeats)
        json.dumps(document, ensure_ascii=False, allow_nan=False).encode()  # Python accepts NaN and lone surrogates.
    except RecursionError as error:
        raise ValueError(error) from None
    return document


def _load(text: str) -> dict[str, Any]:
    try:
        policy = parse_json(text)
    except ValueError as error:
        raise _malformed(f"It isn't valid JSON: {error}") from None
    if not isinstance(policy, dict) or policy.keys() - {"Version", "Id"} != {"Statement"}:
        raise _malformed("It must be an object with a Statement, and optionally a Version and an Id")
    if policy.get("Version", _OLD_VERSION) not in _VERSIONS or not isinstance(policy.get("Id", ""), str):
        raise _malformed(f"Its Version must be {' or '.join(_VERSIONS)}, and its Id a string")
    return policy


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Refuse repeated keys, of which the first might be a restriction."""
    found = dict(pairs)
    if len(found) < len(pairs):
        raise ValueError("an object has the same key twice")
    return found


def _strings(name: str, value: object) -> list[str]:
    values: list[Any] = value if isinstance(value, list) else [value]
    if not values or not all(isinstance(each, str) for each in values):
        raise _malformed(f"{name} must be a string or a list of strings")
    return values


def _check_form(statement: object, bucket: str) -> None:
    if not isinstance(statement, dict):
        raise _malformed("Each Statement must be an object")
    if unknown := statement.keys() - _ELEMENTS:
        raise _malformed(f"A Statement can't have the element {_shown(min(unknown))}")
    if statement.get("Effect") not in ("Allow", "Deny") or not isinstance(statement.get("Sid", ""), str):
        raise _malformed("The Effect of a Statement must be Allow or Deny, and its Sid a string")
    principal, actions, resources = (_either(statement, each) for each in _NEGATABLE)
    if principal not in _EVERYBODY:
        if not (isinstance(principal, dict) and principal and principal.keys() <= _PRINCIPALS):
            raise _malformed('A Principal must be "*" or an object such as {"AWS": "*"}')
        for kind, names in principal.items():
            _strings(kind, names)
    for action in _strings("Action", actions):
        if not _is_action(action):
            raise _malformed(f"{_shown(action)} isn't an action of S3")
    for resource in _strings("Resource", resources):
        named = resource.removeprefix(_ARN).partition("/")[0]
        may_be_bucket = named == bucket or any(wildcard in named for wildcard in "*?$")
        if resource != "*" and not (resource.startswith(_ARN) and may_be_bucket):
            raise _malformed(f"The resource {_shown(resource)} must be {_ARN}{bucket} or lie within it")
    conditions = statement.get("Condition", {})
    if not isinstance(conditions, dict) or not all(isinstance(each, dict) for each in conditions.values()):
        raise _malformed("A Condition must be an object with an object for each operator")


def _either(statement: dict[str, Any], name: str) -> object:
    """Return the value of an element or of its negation."""
    if (name in statement) == (f"Not{name}" in statement):
        raise _malformed(f"Each Statement needs either {name} or Not{name}")
    return statement.get(name, statement.get(f"Not{name}"))


# The meaning


def _aws_principals(statement: dict[str, Any]) -> list[str]:
    principal = statement.get("Principal", {})
    return ["*"] if principal in _EVERYBODY else _strings("AWS", principal.get("AWS", ""))


def _refuse_public_writes(statement: dict[str, Any], bucket: str) -> None:
    """Explain what to use instead of ``mc anonymous set public`` or ``upload``."""
    if statement["Effect"] != "Allow" or "*" not in _aws_principals(statement) or statement.get("Condition"):
        return
    if not any(action.lower() in _WRITES for action in _strings("Action", statement.get("Action", ""))):
        return
    keys = [each.partition("/")[2] for each in _strings("Resource", statement.get("Resource", ""))]
    prefix = max(keys, key=len).rstrip("*")  # The advice mustn't open more than the policy would.
    permission = starred(f"{bucket}/{prefix}".encode(errors="replace")).decode()
    command = shlex.join(["quintet-fs", "users", "add", "anyone", "--write", permission])
    why = (
        "This policy would let everybody write, but a policy can only allow reading, as `mc anonymous set download` "
        f"does. If you do want everybody to read and write, run `{command}`. A standalone server removes that "
        "user at each start, and until then lets every website act as it, so give its clients presigned URLs or "
        "forms instead."
    )
    raise S3Error("NotImplemented", why)


def _allows_root(statement: dict[str, Any]) -> bool:
    """Return whether a statement allows the account something, which at Amazon defers to its users' permissions."""
    if statement["Effect"] != "Allow" or statement.get("Condition"):
        return False
    return {*_aws_principals(statement)} <= {_ROOT_ARN, ACCOUNT} and len(statement["Principal"]) == 1


def _denies_plain_requests(statement: dict[str, Any]) -> bool:
    if statement["Effect"] != "Deny" or "*" not in _aws_principals(statement):
        return False
    match _tests_in(statement.get("Condition", {})):
        case [("Bool" | "BoolIfExists", "aws:securetransport", "false" | False | ["false" | False])]:
            return True
    return False


def _tests_in(conditions: dict[str, dict[str, Any]]) -> list[tuple[str, str, Any]]:
    """Return the operator, the key in lower case and the value of each condition."""
    return [(operator, key.lower(), value) for operator, keys in conditions.items() for key, value in keys.items()]


def _translate(statement: dict[str, Any], bucket: str, *, has_variables: bool) -> Grants:
    if _allows_root(statement):
        return Grants()
    if _denies_plain_requests(statement):
        return Grants(requires_tls=True)
    actions = _supported_actions(statement)
    resources = [each.removeprefix(_ARN).partition("/") for each in _strings("Resource", statement["Resource"])]
    if any(named != bucket for named, _, _ in resources):
        raise _unsupported("a wildcard or a variable in the name of the bucket", f"Write {_ARN}{bucket}")
    patterns = [key for _, slash, key in resources if slash]
    if _GET in actions and not patterns:
        raise _malformed(f"s3:GetObject needs a resource such as {_ARN}{bucket}/*")
    if actions != {_GET} and len(patterns) == len(resources):
        raise _malformed(f"s3:ListBucket and s3:GetBucketLocation need the resource {_ARN}{bucket}")
    conditions = statement.get("Condition")
    permissions = []
    files = []
    listed = _listed_prefixes(conditions, actions, has_variables=has_variables) if conditions else [""]
    if _LIST in actions:
        permissions += [(LIST, _name_prefix(bucket, each)) for each in listed]
    if _GET in actions:
        for pattern in patterns:
            literal = _literal(pattern.rstrip("*"), "*?", has_variables)
            if pattern.endswith("*"):
                permissions.append((GET, _name_prefix(bucket, literal)))
            elif literal:
                files.append(name_of(_path(bucket, literal)))
            else:
                raise _unsupported("an empty key", f"For all objects, write {_ARN}{bucket}/*")
    return Grants(tuple(permissions), _LOCATION in actions, tuple(files))


def _supported_actions(statement: dict[str, Any]) -> set[str]:
    """Return the actions in lower case, if the statement allows them to everybody."""
    advice = "It can only allow everybody to read; give other permissions with quintet-fs users"
    if negations := [each for each in statement if each.startswith("Not")]:
        raise _unsupported(negations[0], advice)
    if statement["Effect"] != "Allow":
        raise _unsupported("the Effect Deny, except for all requests without TLS", advice)
    principal = statement["Principal"]
    if "*" not in _aws_principals(statement):
        raise _unsupported(f"the Principal {_shown(principal)}, only * or, without a Condition, {_ROOT_ARN}", advice)
    actions = _strings("Action", statement["Action"])
    for action in actions:
        if action.lower() not in (_GET, _LIST, _LOCATION):
            advice = "It can allow s3:GetObject, s3:ListBucket and s3:GetBucketLocation"
            raise _unsupported(f"the action {_shown(action)}", advice)
    return {each.lower() for each in actions}


def _listed_prefixes(conditions: dict[str, dict[str, Any]], actions: set[str], *, has_variables: bool) -> list[str]:
    """Return the prefixes that conditions allow. A longer prefix lists only keys that the allowed one lists too."""
    match _tests_in(conditions):
        case [("StringEquals", "s3:prefix", value)] if actions == {_LIST}:
            return [_literal(each, "", has_variables) for each in _strings("s3:prefix", value)]
        case [("StringLike", "s3:prefix", value)] if actions == {_LIST}:
            return [_literal(each.rstrip("*"), "*?", has_variables) for each in _strings("s3:prefix", value)]
    advice = "The only one is StringEquals or StringLike on s3:prefix, in a Statement for s3:ListBucket alone"
    raise _unsupported(f"the Condition {_shown(conditions)}", advice)


def _literal(pattern: str, wildcards: str, has_variables: bool) -> str:
    """Return the text for which a pattern stands. ``${*}`` is an asterisk, and likewise for ``?`` and ``$``."""
    plain = _ESCAPE.sub("_", pattern) if has_variables else pattern
    if any(each in plain for each in wildcards) or (has_variables and "${" in plain):
        raise _unsupported(
            f"a wildcard or a variable within {_shown(pattern)}", "Name a key, or a prefix with * only at its end"
        )
    return _ESCAPE.sub(r"\1", pattern) if has_variables else pattern


def _path(bucket: str, key: str) -> bytes:
    path = f"{bucket}/{key}".encode()
    if len(path) > PATH_BYTES_MAX:
        raise _malformed(f"The bucket, a slash and a key or prefix can have {PATH_BYTES_MAX} bytes together")
    return path


def _name_prefix(bucket: str, prefix: str) -> Name:
    """Return the prefix of exactly those names whose keys have a prefix."""
    path = _path(bucket, prefix)
    if stem_of(path) != path:  # The name prefix a% would also cover the key "a b", whose name is a%20b.
        raise _unsupported(f"the prefix {_shown(prefix)}, whose end looks like an escape", "End it with a slash")
    return name_of(path)

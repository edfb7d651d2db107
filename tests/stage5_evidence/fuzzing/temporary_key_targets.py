"""Fuzz targets for the tokens and the policies of temporary keys."""

from __future__ import annotations

import json
from base64 import urlsafe_b64encode
from collections.abc import Hashable
from itertools import product

from fileserver.gateway.s3 import session_policies, temporary_keys
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.session_policies import ARN, parse_session_policy
from fileserver.gateway.s3.temporary_keys import looks_temporary, new_key, parse_token
from tests.stage5_evidence.fuzzing.target import Target
from tests.support.s3.session_policy_model import is_allowed

_REQUESTS = (
    *product(("GetObject", "PutObject"), ("b/t/k", "b/t/*", "b/u", "c/:s3:::b/t/k"), (None,)),
    *product(("ListBucket",), ("b",), (None, "", "t/", "t/*")),
)


def _run_policy(data: bytes) -> Hashable:
    text = data.decode(errors="replace")
    policy = parse_session_policy(text)
    decisions = tuple(policy.allows(f"s3:{action}", ARN + path, prefix) for action, path, prefix in _REQUESTS)
    document = json.loads(text)
    assert decisions == tuple(is_allowed(document, *each) for each in _REQUESTS)
    return decisions


def _policies() -> list[bytes]:
    objects = {"Effect": "Allow", "Action": ["s3:Get*", "s3:PutObject"], "Resource": [f"{ARN}b/t/*", "arn:*:s3:::b/?"]}
    conditions = {"StringLike": {"s3:prefix": ["t/*", ""]}, "StringEquals": {"s3:prefix": "t/"}}
    listing = {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": f"{ARN}b", "Condition": conditions}
    denial = {"Sid": "", "Effect": "Deny", "Action": "*", "Resource": f"{ARN}b/t/${{*}}"}
    other = {"Effect": "Allow", "Action": "kms:*", "Resource": "*", "Condition": {"Bool": {"kms:X": True}}}
    choices = (objects, [listing], [objects, denial], [other, listing])
    return [json.dumps({"Version": "2012-10-17", "Statement": each}).encode() for each in choices]


SESSION_POLICY = Target(
    "session-policy",
    (session_policies,),
    _run_policy,
    (S3Error,),
    _policies,
    tokens=(
        *(b"*", b"?", b":", b"${", b"${$}", b"${a:b}", b"Not", b"Deny", rb"\ud800", rb"\n", rb"\\", b"null", b"NaN"),
        *(b'"Condition": {}, ', b'"Effect": [], ', b"[]", b"{}", b"[" * 400, b"*?" * 100),
    ),
)


def _check_token(token: str) -> Hashable:
    key = parse_token(token)
    if key is None:
        return None
    assert key.token == token
    assert looks_temporary(key.access_key)
    again = new_key(key.parent, key.expires_at, key.policy, b"other nonce")
    assert parse_token(again.token) == again
    assert key.secret(b"parent") not in (again.secret(b"parent"), key.secret(b"other parent"))
    return key.policy is None, key.policy == "", key.parent.isascii(), key.expires_at.bit_length() // 8


def _run_token(data: bytes) -> Hashable:
    """Try the input as a token, and as its content, since few mutations of Base64 leave that well-formed."""
    encoded = urlsafe_b64encode(data).decode().rstrip("=")
    return _check_token(data.decode("latin-1")), _check_token(f"quintet1.{encoded}")


SESSION_TOKEN = Target(
    "session-token",
    (temporary_keys,),
    _run_token,
    (),
    lambda: [
        *(new_key("anna", 1_900_000_000, policy, bytes(8)).token.encode() for policy in (None, "{}")),
        b"anna 1900000000 00ff\n{}",
    ],
    tokens=(b"quintet1.", b"=", b"-", b"_", b"+", b" ", b"\n", b"9" * 13, b"\xc3\xa9", b"\xed\xa0\x80"),
)

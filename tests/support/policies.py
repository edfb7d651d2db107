"""Writes bucket policies."""

from __future__ import annotations

import json
from typing import Any, Final

ARN: Final = "arn:aws:s3:::"


def policy(*statements: object, **more: object) -> str:
    """Return the text of a policy."""
    return json.dumps({"Version": "2012-10-17", "Statement": statements, **more}, indent=1)


def statement(action: object, resource: object) -> dict[str, Any]:
    """Return a statement that allows everybody something."""
    return {"Effect": "Allow", "Principal": "*", "Action": action, "Resource": resource}


def getting(bucket: str, prefix: str = "", **more: object) -> dict[str, Any]:
    """Return a statement for GetObject, with any elements replaced."""
    return statement("s3:GetObject", f"{ARN}{bucket}/{prefix}*") | more


def listing(bucket: str, **prefixes: object) -> dict[str, Any]:
    """Return a statement for ListBucket, with a condition on the prefix for each operator."""
    conditions = {operator: {"s3:prefix": each} for operator, each in prefixes.items()}
    return statement("s3:ListBucket", ARN + bucket) | ({"Condition": conditions} if conditions else {})


def for_root(bucket: str) -> dict[str, Any]:
    """Return a statement that allows the account's root everything."""
    everything = statement("s3:*", [ARN + bucket, f"{ARN}{bucket}/*"])
    return everything | {"Principal": {"AWS": "arn:aws:iam::000000000000:root"}}


def tls_only(bucket: str) -> dict[str, Any]:
    """Return a statement that denies all requests without TLS."""
    condition = {"Bool": {"aws:SecureTransport": "false"}}
    return for_root(bucket) | {"Effect": "Deny", "Principal": "*", "Condition": condition}

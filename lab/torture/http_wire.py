"""Encodes changes for the HTTP port, alone or as a transaction, and decodes the responses. Pure."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Sequence
from typing import Final, TypeAlias

import h11

from lab.linearizability.history import (
    Append,
    Cas,
    Delete,
    Deleted,
    NotFound,
    Outcome,
    Refused,
    Touch,
    VersionMismatch,
    Write,
    Written,
)
from lab.replies import BadReply

Step: TypeAlias = Write | Cas | Append | Delete
"""The changes that take exactly one version, so that a transaction's result shows the version of each."""
Change: TypeAlias = Step | Touch
Changes: TypeAlias = Sequence[tuple[str, Change]]
"""One change, or the steps of a transaction on different files."""
_METHODS: Final = {Write: "PUT", Cas: "PUT", Append: "POST", Delete: "DELETE", Touch: "PATCH"}
_ACTIONS: Final = {Write: "write", Cas: "write", Append: "append", Delete: "delete"}
_SECOND_US: Final = 1_000_000


def encode(changes: Changes, key: str) -> list[h11.Event]:
    """Return a request with an idempotency key."""
    headers = {"Host": "localhost", "Idempotency-Key": key}
    if len(changes) == 1:
        ((file, change),) = changes
        method = _METHODS[type(change)]
        target = f"/files/{file}?append" if isinstance(change, Append) else f"/files/{file}"
        headers |= _headers_of(change)
        body = getattr(change, "contents", b"")
    else:
        method = "POST"
        target = "/transaction"
        steps = [step for file, change in changes for step in _steps_of(file, change)]
        body = json.dumps({"steps": steps}).encode()
    headers["Content-Length"] = str(len(body))
    return [h11.Request(method=method, target=target, headers=[*headers.items()]), h11.Data(body), h11.EndOfMessage()]


def _seconds_of(change: Change) -> int | None:
    if isinstance(change, Delete) or (isinstance(change, Append) and change.keep_expiry):
        return None
    return (change.expires_us or 0) // _SECOND_US


def _headers_of(change: Change) -> dict[str, str]:
    headers = {}
    if (seconds := _seconds_of(change)) is not None:
        headers["Expires-In"] = str(seconds)
    expected = getattr(change, "expected", None)
    if expected == 0:
        headers["If-None-Match"] = "*"
    elif expected is not None:
        headers["If-Match"] = f'"{expected}"'
    return headers


def _steps_of(file: str, change: Change) -> list[dict[str, object]]:
    step: dict[str, object] = {"do": _ACTIONS[type(change)], "path": file}
    if isinstance(change, Write | Cas | Append):
        step["base64"] = b64encode(change.contents).decode()
    if (seconds := _seconds_of(change)) is not None:
        step["expires_in"] = seconds
    expected = getattr(change, "expected", None)
    if expected is None:
        return [step]
    if expected % 2:  # Use both ways to state a condition.
        return [{"do": "check", "path": file, "version": expected}, step]
    return [step | {"version": expected}]


def outcomes_of(changes: Changes, head: h11.Response, body: bytes) -> list[Outcome] | None:
    """Return the outcome of each change; None if the request has to be repeated. Raises BadReply."""
    version = int(dict(head.headers).get(b"etag", b"0").strip(b'"'))
    match head.status_code, changes:
        case 408 | 503 | 504, _:
            return None
        case 200 | 201 | 204, [(_, change)]:
            return [_success(change, version)]
        case 404 | 412, [(_, Cas() | Delete() | Touch())]:
            return [_failure(version)]
        case 200, _:
            first_version = json.loads(body)["version"] - len(changes) + 1
            return [_success(change, each) for each, (_, change) in enumerate(changes, first_version)]
        case 412, [_, _, *_]:
            problem = json.loads(body)
            if problem["path"] in dict(changes):
                return [_failure(problem["version"]) if file == problem["path"] else Refused() for file, _ in changes]
    raise BadReply(f"{head.status_code} with {body[:300]!r} in reply to {changes!r:.300}")


def _success(change: Change, version: int) -> Outcome:
    return Deleted() if isinstance(change, Delete) else Written(version)


def _failure(version: int) -> Outcome:
    return VersionMismatch(version) if version else NotFound()

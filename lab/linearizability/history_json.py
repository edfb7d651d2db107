"""Histories in files: one operation per line, as a JSON object, in any order.

Actions and outcomes are objects. ``kind`` is the name of the class, and the other members are its fields. Contents are
in base64. For example::

    {"client": 3, "file": "a", "called_us": 10, "returned_us": 25,
     "action": {"kind": "Write", "contents": "aGVsbG8=", "expires_us": null},
     "outcome": {"kind": "Written", "version": 7}}

A history can be written while it happens, and is readable after a crash.
"""

from __future__ import annotations

import json
from base64 import b64encode

import attrs

from lab.linearizability.history import Action, Operation, Outcome


def dump_operation(operation: Operation) -> str:
    """Return an operation as a line, without a line end."""
    return json.dumps(
        {
            "client": operation.client,
            "file": operation.file,
            "called_us": operation.called_us,
            "returned_us": operation.returned_us,
            "action": _dump_value(operation.action),
            "outcome": None if operation.outcome is None else _dump_value(operation.outcome),
        }
    )


def _dump_value(value: Action | Outcome) -> dict[str, object]:
    """Return an action or an outcome as an object."""
    fields: dict[str, object] = {"kind": type(value).__name__}
    for name, field in attrs.asdict(value).items():
        fields[name] = b64encode(field).decode() if isinstance(field, bytes) else field
    return fields

"""What clients of a run saw, as a black-box history for the linearizability checker.

The simulator's own checker knows the log; this one knows only requests and replies. Each confirms the other.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress

from fileserver.model import commands, queries
from lab.linearizability.history import (
    Action,
    Append,
    Cas,
    Delete,
    Operation,
    Read,
    Stat,
    Touch,
    Write,
)
from lab.simulation.checks.requests import Request
from lab.simulation.environment import Record
from lab.torture.wire import outcome_of


def operations_of(history: Sequence[Record]) -> list[Operation]:
    """The history in the checker's terms, which looks at each file as it is: lists and the past are left out."""
    requests = (record.request for record in history)
    are_known = (
        not (isinstance(request.operation, queries.ListFiles) or request.is_about_the_past) for request in requests
    )
    return [_operation(record) for record in compress(history, are_known)]


def _operation(record: Record) -> Operation:
    request, action = record.request, _action(record.request)
    outcome = None if record.reply is None else outcome_of(action, record.reply)
    returned_us = None if outcome is None else record.returned_us
    return Operation(request.client, request.name.decode(), action, request.called_us, returned_us, outcome)


def _action(request: Request) -> Action:
    operation = request.operation
    exptime = getattr(operation, "exptime", 0)
    expires_us = exptime * 1_000_000 if exptime > 0 else None
    match operation:
        case commands.Write():
            return Write(request.content, expires_us)
        case commands.Cas():
            return Cas(operation.if_version, request.content, expires_us)
        case commands.Delete():
            return Delete(None if operation.if_version == commands.ANY_VERSION else operation.if_version)
        case commands.Append():
            return Append(request.content, expires_us, keep_expiry=exptime == commands.KEEP_EXPTIME)
        case commands.Touch():
            return Touch(expires_us)
        case _:
            return Read() if isinstance(operation, queries.Read) else Stat()

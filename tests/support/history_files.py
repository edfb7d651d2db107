"""Reads the histories that :mod:`lab.linearizability.history_json` writes, strictly."""

import binascii
import json
from base64 import b64decode
from collections.abc import Iterable
from typing import Any, Final, cast, get_args

import attrs

from lab.linearizability.history import Action, Operation, Outcome

_ACTIONS: Final[dict[str, Any]] = {kind.__name__: kind for kind in get_args(Action)}
_OUTCOMES: Final[dict[str, Any]] = {kind.__name__: kind for kind in get_args(Outcome)}
_MEMBERS: Final = {"client", "file", "action", "called_us", "returned_us", "outcome"}
_ANNOTATED: Final[dict[str, tuple[type, ...]]] = {
    "int": (int,),
    "int | None": (int, type(None)),
    "str": (str,),
    "str | None": (str, type(None)),
    "bool": (bool,),
    "bytes": (bytes,),
}
"""The types of all fields, by annotation."""


class BadHistory(ValueError):
    """A line isn't an operation. The message says which line, and why."""


def load_history(lines: Iterable[str]) -> list[Operation]:
    """Return the history in these lines, for example of an open file. Empty lines are ignored.

    Raises:
        BadHistory: a line isn't an operation.
    """
    operations = []
    for number, line in enumerate(lines, start=1):
        if line.strip():
            try:
                operations.append(_load_operation(json.loads(line)))
            except (ValueError, TypeError, RecursionError) as error:
                raise BadHistory(f"line {number}: {error}") from error
    return operations


def _load_operation(line: Any) -> Operation:
    """Return the operation of a line's object."""
    if not isinstance(line, dict) or line.keys() != _MEMBERS:
        raise ValueError(f"not an object with the members {', '.join(sorted(_MEMBERS))}")
    outcome = line["outcome"]
    return Operation(
        client=cast(int, _checked("client", line["client"], "int")),
        file=cast(str, _checked("file", line["file"], "str")),
        called_us=cast(int, _checked("called_us", line["called_us"], "int")),
        returned_us=cast("int | None", _checked("returned_us", line["returned_us"], "int | None")),
        action=_load_value(line["action"], _ACTIONS),
        outcome=None if outcome is None else _load_value(outcome, _OUTCOMES),
    )


def _load_value(value: Any, kinds: dict[str, Any]) -> Any:
    """Return the action or the outcome of an object."""
    if not isinstance(value, dict) or value.get("kind") not in kinds:
        raise ValueError(f"the kind of {value!r} is not one of {', '.join(kinds)}")
    kind = kinds[value["kind"]]
    annotations = {field.name: cast(str, field.type) for field in attrs.fields(kind)}
    if value.keys() != annotations.keys() | {"kind"}:
        raise ValueError(f"the fields of {value['kind']} are {', '.join(annotations) or 'none'}")
    return kind(**{name: _checked(name, value[name], annotation) for name, annotation in annotations.items()})


def _checked(name: str, value: Any, annotation: str) -> object:
    """Return the decoded value of a field, after checking its type."""
    if annotation == "bytes":
        try:
            value = b64decode(value, validate=True)
        except (TypeError, binascii.Error) as error:
            raise ValueError(f"{name} is not base64") from error
    if type(value) not in _ANNOTATED[annotation]:
        raise ValueError(f"{name} is not {annotation}")
    return cast(object, value)

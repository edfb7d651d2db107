"""Turns the JSON of ``POST /transaction`` into commands. Nothing is ignored: a misspelt field may be a condition."""

from __future__ import annotations

import json
import re
from base64 import b64decode
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from fileserver.gateway.rest.arguments import checked_name, refuse_timestamp
from fileserver.host.http.errors import Problem, problem_with
from fileserver.model import commands
from fileserver.model.commands import ANY_VERSION, KEEP_EXPTIME, TRANSACTION_COMMANDS_MAX, Command, content_in
from fileserver.model.content.contents import Content, as_content, size_of
from fileserver.model.errors import Reason
from fileserver.model.files import COUNTER_MAX, COUNTER_MIN, MAX_EXPTIME_SECONDS, PATH_BYTES_MAX, VERSION_MAX, Name


class Fields(NamedTuple):
    """The fields of one kind of step, besides ``do`` and ``path``."""

    required: tuple[str, ...] = ()
    optional: tuple[str, ...] = ()


STEPS: Final = {
    "check": Fields(required=("version",)),
    "write": Fields(optional=("text", "base64", "version", "expires_in")),
    "create": Fields(optional=("text", "base64", "expires_in")),
    "append": Fields(optional=("text", "base64", "expires_in")),
    "delete": Fields(optional=("version",)),
    "incr": Fields(optional=("by", "expires_in")),
    "touch": Fields(required=("expires_in",), optional=("version",)),
    "rename": Fields(required=("to",)),
    "copy": Fields(required=("to",)),
}
_BODY_BYTES_MAX: Final = 32 << 20
"""The gateway answers nobody else while it parses a body."""
_ESCAPE_BYTES: Final = len(r"\u0000")
_TOKENS_MAX: Final = 30 * TRANSACTION_COMMANDS_MAX
_TOO_MANY_STEPS: Final = f"steps: a transaction has at most {TRANSACTION_COMMANDS_MAX} steps; split it"
_find_token: Final = re.compile(r'["\[{,]').search
_decode_value: Final = json.JSONDecoder().raw_decode


def body_limit(size_max: int) -> int:
    """Return how large the JSON may be if the content is limited to ``size_max``."""
    other_fields_bytes = TRANSACTION_COMMANDS_MAX * 3 * PATH_BYTES_MAX
    return min(_ESCAPE_BYTES * size_max + other_fields_bytes, _BODY_BYTES_MAX)


def parse_steps(body: bytes | bytearray, size_max: int) -> tuple[Command, ...]:
    """Return the commands of a transaction. Raises Problem."""
    match _load(body):
        case (("steps", list(steps)),) as document if type(document) is tuple and steps:
            if len(steps) > TRANSACTION_COMMANDS_MAX:
                raise Problem(HTTPStatus.BAD_REQUEST, _TOO_MANY_STEPS)
        case _:
            why = 'the body must be {"steps": [...]}, with at least one step and no other field'
            raise Problem(HTTPStatus.BAD_REQUEST, why)
    parsed = tuple(_Step(index, step).command(size_max) for index, step in enumerate(steps))
    if sum(size_of(content_in(command)) for command in parsed) > size_max:
        raise problem_with(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, Reason.TRANSACTION_TOO_LARGE, size_max)
    return parsed


def _load(body: bytes | bytearray) -> Any:
    """Parse JSON. An object becomes a tuple of pairs, which shows whether a field is there twice."""
    try:
        text = body.decode("utf-8-sig")
        if len(text) > _TOKENS_MAX:
            _refuse_many_values(text)
        return json.loads(text, object_pairs_hook=tuple)
    except (ValueError, RecursionError) as error:
        raise Problem(HTTPStatus.BAD_REQUEST, f"the body isn't valid JSON in UTF-8: {error}") from None


def _refuse_many_values(text: str) -> None:
    """Count values without keeping them. Millions of tiny ones would take twenty times the memory of their text."""
    position = 0
    for _ in range(_TOKENS_MAX):
        token = _find_token(text, position)
        if token is None:
            return
        if token[0] == '"':
            _, position = _decode_value(text, token.start())
        else:
            position = token.end()
    raise Problem(HTTPStatus.BAD_REQUEST, _TOO_MANY_STEPS)


class _BadStep(Problem):
    """Names the step and the field, for people and for programs."""

    def __init__(self, index: int, field: str, why: str) -> None:
        self._index: Final = index
        self._field: Final = field[:50].encode(errors="replace").decode()
        super().__init__(HTTPStatus.BAD_REQUEST, f"steps[{index}].{self._field} {why}")

    def document(self) -> dict[str, str | int]:
        return {**super().document(), "step": self._index, "field": self._field}


class _Step:
    """One step. All methods raise `_BadStep`."""

    def __init__(self, index: int, pairs: Any) -> None:
        self._index: Final = index
        self._values: Final[dict[str, Any]] = {}
        if type(pairs) is not tuple:
            raise _BadStep(index, "do", 'is missing: a step is an object, such as {"do": "delete", "path": "old"}')
        for field, value in pairs:
            if field in self._values:
                raise _BadStep(index, field, "is there twice")
            self._values[field] = value

    def command(self, size_max: int) -> Command:
        """Return what the step does."""
        action = self._checked_action()
        has_content = action == "incr" or self._values.get("text") or self._values.get("base64")
        name = self._file_name("path") if has_content else self._name("path")
        version = self._integer("version", 0, VERSION_MAX, default=ANY_VERSION)
        match action:
            case "check":
                return commands.Check(name, version)
            case "write" if version == ANY_VERSION:
                return commands.Write(name, self._content(), self._exptime_or_keep(default=0))
            case "write":
                return commands.Cas(name, self._content(), version, self._exptime_or_keep(default=0))
            case "create":
                return commands.Cas(name, self._content(), 0, self._exptime_or_keep(default=0))
            case "append":
                return commands.Append(name, self._content(), size_max, self._exptime_or_keep(default=KEEP_EXPTIME))
            case "delete":
                return commands.Delete(name, version)
            case "incr":
                amount = self._integer("by", COUNTER_MIN, COUNTER_MAX, default=1)
                return commands.AddToCounter(name, amount, self._exptime())
            case "touch":
                return commands.TouchVersion(name, self._exptime(), version)
            case "rename":
                return commands.Rename(self._file_name("path"), self._file_name("to"))
            case _:
                return commands.Copy(self._file_name("path"), self._file_name("to"))

    def _checked_action(self) -> str:
        action = self._values.get("do")
        if type(action) is not str or action not in STEPS:
            raise self._wrong("do", f"one of {', '.join(STEPS)}")
        required = ("do", "path", *STEPS[action].required)
        allowed = (*required, *STEPS[action].optional)
        for field in self._values:
            if field not in allowed:
                raise _BadStep(self._index, field, f"isn't a field of {action}, which takes {', '.join(allowed)}")
        for field in required:
            if field not in self._values:
                raise _BadStep(self._index, field, f"is missing, and {action} needs it")
        return action

    def _wrong(self, field: str, expected: str) -> _BadStep:
        value = self._values.get(field)
        if field not in self._values:
            shown = "missing"
        elif isinstance(value, list | tuple):
            shown = "an array or object"
        else:
            shown = f"{json.dumps(value):.50}"
        return _BadStep(self._index, field, f"must be {expected}; it is {shown}")

    def _integer(self, field: str, least: int, most: int, *, default: int) -> int:
        if field not in self._values:
            return default
        value = self._values[field]
        if type(value) is not int or not least <= value <= most:
            raise self._wrong(field, f"an integer from {least} to {most}")
        return value

    def _exptime(self, default: int = 0) -> int:
        seconds = self._integer("expires_in", 0, MAX_EXPTIME_SECONDS, default=default)
        refuse_timestamp(seconds)
        return seconds

    def _exptime_or_keep(self, default: int) -> int:
        return KEEP_EXPTIME if self._values.get("expires_in") == "keep" else self._exptime(default)

    def _string(self, field: str) -> bytes:
        value = self._values[field]
        if type(value) is not str:
            raise self._wrong(field, "a string")
        try:
            return value.encode()
        except UnicodeError:
            raise self._wrong(field, "valid Unicode, without half of a surrogate pair") from None

    def _name(self, field: str) -> Name:
        path = self._string(field)
        try:
            return checked_name(path)
        except Problem:
            raise self._wrong(field, f"a path of 1 to {PATH_BYTES_MAX} bytes") from None

    def _file_name(self, field: str) -> Name:
        name = self._name(field)
        if name.endswith(b"/"):
            raise self._wrong(field, "the path of one file, not of a folder")
        return name

    def _content(self) -> Content:
        if ("text" in self._values) == ("base64" in self._values):
            raise _BadStep(self._index, "text", "or base64 must have the content, but not both")
        if "text" in self._values:
            return as_content(self._string("text"))
        try:
            return as_content(b64decode(self._string("base64"), validate=True))
        except ValueError:
            raise self._wrong("base64", "standard Base64 with padding, and without line breaks") from None

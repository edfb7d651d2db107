"""The fields of lines: what each may contain, and why a request is refused if a field contains something else."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from fileserver.model.access.users import USER_BYTES_MAX
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.commands import ANY_VERSION, KEEP_EXPTIME, SAME_LIMIT
from fileserver.model.errors import Reason
from fileserver.model.events import EventKind
from fileserver.model.files import (
    COUNTER_MAX,
    COUNTER_MIN,
    DATE_US_MAX,
    FLAGS_MAX,
    MAX_EXPTIME_SECONDS,
    NAME_BYTES_MAX,
    PATH_BYTES_MAX,
    QUOTA_PREFIX_BYTES_MAX,
    VERSION_MAX,
    PackedOrigin,
    parse_counter,
)
from fileserver.model.keeping.kept import LATEST_ID, SUSPENDED_WITH_NET, At, Partly, RetentionMode
from fileserver.model.locks.file_locks import is_lease
from fileserver.model.names import is_forbidden, is_too_long

EVENT_WORDS: Final = {kind: kind.name.lower().encode() for kind in EventKind}
NOBODY: Final = b"-"
"""Stands for the client of an event if that is unknown."""
NO_SETTINGS: Final = b"none"
"""The placeholder line for a user without any settings."""

_DIGITS_MAX: Final = 30
_ANY: Final = b"*"
_KEEP: Final = b"keep"
_is_ascii_name: Final = re.compile(rb"[!-~]{1,%d}" % PATH_BYTES_MAX).fullmatch
is_upload_id: Final = re.compile(rb"[-\w]{1,64}").fullmatch


class LineError(ValueError):
    """A request line that can't be executed. Its text tells the client why."""

    def __init__(self, why: str, reason: Reason = Reason.BAD_SYNTAX, *, is_end_unknown: bool = False) -> None:
        """``is_end_unknown``: content of unknown size may follow the line."""
        super().__init__(why)
        self.reason: Final = reason
        self.is_end_unknown: Final = is_end_unknown


class Field(NamedTuple):
    """Converts between a word of a request line and a value."""

    parse: Callable[[bytes], Any]
    """Raises LineError."""
    encode: Callable[[Any], bytes] = b"%d".__mod__


def _same(word: bytes) -> bytes:
    return word


def _file_name(word: bytes) -> bytes:
    if _is_ascii_name(word):
        return word
    if is_too_long(word):
        raise LineError(f"the path is longer than {PATH_BYTES_MAX} bytes")
    try:
        text = word.decode()
    except UnicodeDecodeError:
        raise LineError("the name is not valid UTF-8") from None
    if any(map(is_forbidden, text)):
        raise LineError("the name contains white space or a control character, such as Backspace and arrow keys send")
    return word


def _client_name(word: bytes) -> bytes:
    if len(word) > USER_BYTES_MAX:
        raise LineError(f"the client's name is longer than {USER_BYTES_MAX} bytes")
    return _file_name(word)


def _author(word: bytes) -> bytes:
    if not word.startswith(b"="):
        raise LineError("the author must be * for everybody, or a name after =")
    return word[1:]


def _new_user(word: bytes) -> bytes:
    if word == _ANY:
        raise LineError("* stands for all users, so such a user couldn't be removed; choose another name")
    return _client_name(word)


def _matching(is_valid: Callable[[bytes], object], complaint: str) -> Field:
    def parse(word: bytes) -> bytes:
        if not is_valid(word):
            raise LineError(complaint)
        return word

    return Field(parse, _same)


def _stored_prefix(word: bytes) -> bytes:
    if len(word) > NAME_BYTES_MAX:
        raise LineError(f"the prefix is longer than {NAME_BYTES_MAX} bytes")
    return word


def _quota_prefix(word: bytes) -> bytes:
    if len(word) > QUOTA_PREFIX_BYTES_MAX:
        raise LineError(f"the prefix is longer than {QUOTA_PREFIX_BYTES_MAX} bytes")
    if b"\r" in word:  # Backups have a line for each quota.
        raise LineError("the prefix contains a carriage return")
    return word


def _quota_limit(word: bytes) -> int:
    limit: int = _number("the quota").parse(word)
    if limit > MAX_EXPTIME_SECONDS:
        raise LineError(f"a quota is at most {MAX_EXPTIME_SECONDS}; 0 means any number")
    return limit


def whole_number(digits: bytes) -> int:
    """Return a decimal number, or something above `VERSION_MAX` if it is higher. Python refuses very long ones."""
    if len(digits) > _DIGITS_MAX:
        digits = digits.lstrip(b"0")[:_DIGITS_MAX] or b"0"
    return int(digits)


def _number(subject: str) -> Field:
    """Return a field for any whole number. Those above `VERSION_MAX` count as that."""

    def parse(word: bytes) -> int:
        if not word.isdigit():
            raise LineError(f"{subject} is not a whole number")
        return min(whole_number(word), VERSION_MAX)

    return Field(parse)


def _number_between(least: int, most: int, complaint: str) -> Field:
    def parse(word: bytes) -> int:
        if word.isdigit():
            number = whole_number(word)
            if least <= number <= most:
                return number
        raise LineError(f"{complaint} from {least} to {most}")

    return Field(parse)


def _origin(word: bytes) -> PackedOrigin:
    """Parse the origin that a backup of format 4 has."""
    identity, comma, date = word.partition(b",")
    return Origin(identity=IDENTITY.parse(identity), renamed_us=DATE.parse(date) if comma else 0).packed


def _version_or_instant(word: bytes) -> int | At:
    return At(VERSION.parse(word[1:])) if word.startswith(b"@") else int(VERSION.parse(word))


def _exptime_or_keep(word: bytes) -> int:
    if word.lower() == _KEEP:
        return KEEP_EXPTIME
    return int(EXPTIME.parse(word))


def _amount(word: bytes) -> int:
    amount = parse_counter(word)
    if amount is None:
        raise LineError(f"the amount is not an integer from {COUNTER_MIN} to {COUNTER_MAX}")
    return amount


def _or_star(field: Field, meaning: object) -> Field:
    """Return a field that also accepts ``*``."""
    return Field(
        lambda word: meaning if word == _ANY else field.parse(word),
        lambda value: _ANY if value == meaning else field.encode(value),
    )


WORD: Final = Field(_same, _same)
"""Any bytes. A prefix, for example, may end in the middle of a character."""
NAME: Final = Field(_file_name, _same)
CLIENT: Final = Field(_client_name, _same)
"""The name of a client or user."""
NEW_USER: Final = Field(_new_user, _same)
USER_OR_ALL: Final = _or_star(CLIENT, b"")
AUTHOR_OR_ALL: Final = _or_star(Field(_author, lambda author: b"=" + author), None)
"""The name after an equals sign can be empty, or a star."""
VERSION: Final = _number("the version")
VERSION_OR_ANY: Final = _or_star(VERSION, ANY_VERSION)
VERSION_OR_NOW: Final = _or_star(VERSION, None)
VERSION_OR_INSTANT: Final = Field(
    _version_or_instant, lambda value: b"@%d" % value.version if isinstance(value, At) else b"%d" % value
)
WHEN: Final = Field(
    lambda word: Partly(VERSION.parse(word[1:])) if word.startswith(b"~") else VERSION.parse(word),
    lambda value: b"~%d" % value.when if isinstance(value, Partly) else b"%d" % value,
)
ID_OR_LATEST: Final = _or_star(VERSION, LATEST_ID)
LIMIT_OR_SAME: Final = _or_star(_number("the limit"), SAME_LIMIT)
RULE_STATE: Final = _number_between(0, SUSPENDED_WITH_NET, "the state is not a whole number")
RETENTION_MODE: Final = _number_between(0, int(max(RetentionMode)), "the mode is not a whole number")
PERIOD: Final = _number("the period")
COUNT: Final = _number("the first byte or the count")
OFFSET: Final = _number("the offset")
SIZE: Final = _number("the size")
SECONDS: Final = _number("the number of seconds")
UPLOAD: Final = _matching(is_upload_id, "the id of an upload has up to 64 letters, digits, hyphens and underscores")
IDENTITY: Final = _number("the identity")
LEASE: Final = _matching(is_lease, "a lease has up to 64 printable ASCII characters")
PART: Final = _number("the number of the part")
REVISION: Final = _number("the revision")
DUMP_FORMAT: Final = _number("the format")
SERVER_ID: Final = _number("the id of the server")
EXPTIME: Final = _number_between(0, MAX_EXPTIME_SECONDS, "the exptime is not a whole number of seconds")
EXPTIME_OR_KEEP: Final = Field(_exptime_or_keep, lambda exptime: _KEEP if exptime == KEEP_EXPTIME else b"%d" % exptime)
AMOUNT: Final = Field(_amount)
REQUEST_NUMBER: Final = _number_between(1, VERSION_MAX, "the number of the change is not a whole number")
SWITCH: Final = _number_between(0, 1, "the switch is not a whole number")
BOOLEAN: Final = Field(lambda word: bool(SWITCH.parse(word)))
FLAGS: Final = _number_between(0, FLAGS_MAX, "the flags are not a whole number")
DATE: Final = _number_between(0, DATE_US_MAX, "the date is not a whole number of microseconds")
ORIGIN: Final = Field(_origin, lambda origin: b",".join(map(b"%d".__mod__, origin)))
QUOTA_LIMIT: Final = Field(_quota_limit)
STORED_PREFIX: Final = Field(_stored_prefix, _same)
"""A `WORD` that fits into the log, like a name."""
QUOTA_PREFIX: Final = Field(_quota_prefix, _same)
NUMBYTES: Final = Field(lambda _: b"")
"""Stands for the content, which the parser fills in when it has arrived."""

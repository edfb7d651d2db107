"""The policy of a POST form: until when it can be sent, and with which fields and sizes. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, Final, NamedTuple

import attrs

from fileserver.gateway.s3 import checksums
from fileserver.gateway.s3.errors import S3Error

_needs_no_condition: Final = re.compile(
    rf"x-ignore-|{checksums.HEADER_PREFIX}|(policy|x-amz-signature|signature|awsaccesskeyid)\Z"
).match
"""A checksum can only make an upload fail, and the signer of a policy seldom knows the file."""
_is_date: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[-+]\d\d:\d\d)", re.ASCII).fullmatch
_is_size: Final = re.compile(r"[0-9]{1,20}").fullmatch
_STRING_OR_LAST_COMMA: Final = re.compile(r'("(?:\\.|[^\\"])*"?)|,(?=\s*[]}])', re.DOTALL)
_ESCAPE: Final = re.compile(r"\\.", re.DOTALL)
_AMAZONS_ESCAPES: Final = {r"\$": "$", r"\v": r"\u000b"}
_SIZE_MAX: Final = 10**20


class _Condition(NamedTuple):
    operator: str
    name: str
    """In lower case, without the dollar sign."""
    value: str

    def allows(self, text: str) -> bool:
        if self.operator == "eq":
            return text == self.value
        if self.name == "content-type" and "," not in self.value:  # Of several types, browsers use the last one.
            return all(each.lstrip().startswith(self.value) for each in text.split(","))
        return text.startswith(self.value)


@attrs.frozen
class FormPolicy:
    """A well-formed policy."""

    _expires_at: float
    _conditions: tuple[_Condition, ...]
    sizes: range
    """The sizes that the file may have."""

    @classmethod
    def parse(cls, encoded: str) -> FormPolicy:
        """Parse the field ``policy``. Raises S3Error."""
        document = _decode(encoded)
        if not (isinstance(document, dict) and document.keys() == {"expiration", "conditions"}):
            raise _invalid('It must have "expiration" and "conditions", in lower case, and nothing else.')
        if not isinstance(document["conditions"], list):
            raise _invalid('"conditions" must be a list.')
        conditions = []
        least = 0
        most = _SIZE_MAX
        for each in document["conditions"]:
            match each:
                case {**pairs} if len(pairs) == 1 and all(isinstance(it, str) for it in pairs.values()):
                    field, expected = pairs.popitem()
                    conditions.append(_Condition("eq", str(field).lower(), str(expected)))
                case [str(operator), low, high] if operator.lower() == "content-length-range":
                    least = max(least, _size(low))
                    most = min(most, _size(high))
                case [str(operator), str(name), str(value)] if (
                    operator.lower() in ("eq", "starts-with") and name[:1] == "$"
                ):
                    conditions.append(_Condition(operator.lower(), name[1:].lower(), value))
                case _:
                    raise _invalid(
                        'A condition must be like {"acl": "private"}, ["eq", "$key", "a"], '
                        '["starts-with", "$key", "a/"] or ["content-length-range", 0, 1000].'
                    )
        return cls(_date(document["expiration"]), tuple(conditions), range(least, most + 1))

    def check(self, fields: Mapping[str, str], now: float) -> None:
        """Raise S3Error unless the policy allows these fields, which include ``bucket``. A missing field is empty."""
        if now > self._expires_at:
            raise _denied("Policy expired.")
        for each in self._conditions:
            if not each.allows(fields.get(each.name, "")):
                raise _denied(f"Policy Condition failed: {json.dumps([each.operator, f'${each.name}', each.value])}")
        covered = {each.name for each in self._conditions}
        if extra := [name for name in fields if name not in covered and not _needs_no_condition(name)]:
            raise _denied(f"Extra input fields: {', '.join(extra)}")


def _decode(encoded: str) -> Any:
    """Return a policy's JSON. As at Amazon, it may have two more escapes, and a comma after a last item."""
    try:
        text = checksums.from_base64("".join(encoded.split())).decode()
        return json.loads(_STRING_OR_LAST_COMMA.sub(_as_json, text), object_pairs_hook=_without_repetitions)
    except (ValueError, RecursionError):
        raise _invalid("It must be JSON in UTF-8, encoded in Base64.") from None


def _as_json(match: re.Match[str]) -> str:
    return _ESCAPE.sub(lambda escape: _AMAZONS_ESCAPES.get(escape[0], escape[0]), match[1] or "")


def _without_repetitions(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Refuse a repeated name: otherwise a file name that was pasted into a policy could replace its conditions."""
    found = dict(pairs)
    if len(found) < len(pairs):
        raise _invalid("An object in it has the same name twice.")
    return found


def _size(value: object) -> int:
    if not (isinstance(value, int | str) and _is_size(str(value))):
        raise _invalid("The limits of content-length-range must be whole numbers of bytes, and not negative.")
    return int(value)


def _date(value: object) -> float:
    if isinstance(value, str) and _is_date(value):
        with suppress(ValueError):
            return datetime.fromisoformat(value).timestamp()
    raise _invalid('"expiration" must be like 2026-01-31T23:59:59Z.')


def _invalid(why: str) -> S3Error:
    return S3Error("InvalidPolicyDocument", f"Invalid Policy: {why}")


def _denied(why: str) -> S3Error:
    return S3Error("AccessDenied", f"Invalid according to Policy: {why}")  # Programs look for Amazon's words.

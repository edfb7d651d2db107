"""Results in snapshots: those that clients may ask for again, and those that the proposing server hasn't got yet.

A version is a number. An error is ``[code, detail]``, and an aborted transaction ``[code, detail, position]``. A file
is ``[[version, deadline, size, content], flags]``. Content longer than a number is null: a `Fetch` returns a whole
file, and one request may name that file thousands of times. A receipt is a byte string.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import cbor2

from fileserver.model import errors
from fileserver.model.commands import Aborted, Result
from fileserver.model.content.contents import size_of
from fileserver.model.errors import Error, Reason
from fileserver.model.files import File, flags_of, with_flags
from fileserver.store.formats.released.legacy import content_in_result

CONTENT_BYTES_MAX: Final = 20
"""The length of the longest result of an `Increment` or an `AddToCounter`."""

_CONTENT_GONE: Final = errors.OutcomeUnknown(Reason.CONTENT_GONE)
_WRONG_VERSION: Final = 2
_NUMBER_PASSED: Final = 5
_GONE: Final = 17
_ERRORS: Final[dict[int, Error]] = {
    1: errors.NOT_FOUND,
    3: errors.TOO_LARGE,
    4: errors.STAGING_LOST,
    6: errors.OutcomeUnknown(Reason.CLIENT_UNKNOWN),
    7: errors.IMPORTING,
    8: errors.Invalid(Reason.NOT_A_NUMBER),
    9: errors.DENIED,
    10: errors.Invalid(Reason.BAD_USER),
    11: errors.Invalid(Reason.USER_EXISTS),
    12: errors.Invalid(Reason.NO_USER),
    13: errors.Invalid(Reason.NO_ADMIN),
    14: errors.OVER_QUOTA,
    15: _CONTENT_GONE,
    16: errors.OVERLOADED,
    18: errors.Denied(Reason.OPERATOR_ONLY),
    19: errors.Denied(Reason.MEMBERS_RESTRICTED),
}
"""The errors without a detail. Any other `Invalid` has the name of its reason as its code, and a list of details."""
_CODES: Final = {error: code for code, error in _ERRORS.items()}


class RestoredResults(list[Result]):
    """Results from a snapshot. Their files may lack content until they have been passed through `completed`."""

    def completed(self, find: Callable[[int], File | None]) -> list[Result]:
        """Return the results with all content. ``find`` returns the file that has or had a version, if it can."""
        return [_completed(result, find) for result in self]


def _completed(result: Result, find: Callable[[int], File | None]) -> Result:
    if not isinstance(result, File) or size_of(result.content) == result.size:
        return result
    found = find(result.version)
    return _CONTENT_GONE if found is None else result._replace(content=found.content)


def without_large_content(results: Sequence[Result]) -> Sequence[Result]:
    """Return results that are encoded in the same way, and refer to no blob."""
    if type(results) is range or File not in map(type, results):
        return results
    return [it._replace(content=b"") if type(it) is File and type(it.content) is not bytes else it for it in results]


def pack_results(results: Iterable[Result]) -> bytes:
    """Encode the results of a batch."""
    return cbor2.dumps([*map(encode_result, results)])


def unpack_results(packed: bytes) -> RestoredResults:
    """Decode the results of a batch. Raises ValueError, TypeError or CBORDecodeError."""
    results = cbor2.loads(packed)
    if not isinstance(results, list):
        raise ValueError(f"expected a list of results, got {results!r:.50}")
    return RestoredResults(map(decode_result, results))


def encode_result(result: Result) -> Any:
    """Return a result as CBOR can hold it."""
    match result:
        case int() | bytes():
            return result
        case File(version, deadline_us, size, content, attributes):
            has_content = size <= CONTENT_BYTES_MAX and type(content) is bytes and len(content) == size
            return (version, deadline_us, size, content if has_content else None), flags_of(attributes)
        case Aborted(error, position):
            return *encode_result(error), position
        case errors.WrongVersion(current):
            return _WRONG_VERSION, current
        case errors.Gone(oldest):
            return _GONE, oldest
        case errors.Invalid(Reason.NUMBER_PASSED, (last,)):
            return _NUMBER_PASSED, last
        case errors.Invalid(reason, details) if result not in _CODES:
            return reason.name, details
    return _CODES[result], 0


def decode_result(encoded: Any) -> Result:
    """Return the result that `encode_result` was given. Raises ValueError or TypeError."""
    match encoded:
        case int() | bytes():
            return encoded
        case [[int(version), int(deadline_us), int(size), content], int(flags)]:
            return File(version, deadline_us, size, content_in_result(content) or b"", with_flags(flags))
        case [code, detail, int(position)] if position >= 0:
            return Aborted(_decode_error(code, detail), position)
        case [code, detail]:
            return _decode_error(code, detail)
    raise ValueError(f"expected a result, got {encoded!r:.50}")


def _decode_error(code: Any, detail: Any) -> Error:
    if code in Reason.__members__ and all(type(each) in (int, str) for each in detail):
        return errors.Invalid(Reason[code], tuple(detail))
    if type(detail) is int:
        if code == _WRONG_VERSION:
            return errors.WrongVersion(detail)
        if code == _GONE:
            return errors.Gone(detail)
        if code == _NUMBER_PASSED:
            return errors.Invalid(Reason.NUMBER_PASSED, (detail,))
        if code in _ERRORS:
            return _ERRORS[code]
    raise ValueError(f"expected an error, got {[code, detail]!r:.50}")

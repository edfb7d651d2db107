"""Turns error replies back into the model's errors, by their first words and codes. The rest is only for people."""

from __future__ import annotations

import re
from typing import Final

from fileserver.model import errors
from fileserver.model.errors import Error, Reason
from fileserver.model.files import Name
from fileserver.model.values import value


@value
class AbortedAt:
    """The result of a transaction that changed nothing. A reply names the file, where `Aborted` has a position."""

    error: Error
    name: Name


# A program that meets no error needn't compile this.
_ERROR: Final = rb"""ERR_(?:
        (?P<not_found>FILE_NOT_FOUND|VERSION[ ](?P<current>\d{1,20}))(?:[ ](?P<name>[^ ]+))?
        | GONE[ ](?P<oldest>\d{1,20})
        | REDIRECT[ ](?P<address>.+)
        | BUSY[ ]\d{1,20}[ ](?P<last_sent>\d{1,20})
        | (?:(?P<busy>BUSY)|(?P<internal>INTERNAL)|(?P<denied>DENIED)|CMD_ERR)
          (?::(?P<code>[a-z0-9_]+)(?::(?P<refused_name>[^ ]+))?)?
          (?(busy)[ ](?P<seconds>\d{1,20}))
          (?(internal)(?:(?P<not_applied>[ ]not[ ]applied:)|[ ]outcome[ ]unknown:)?)
          (?:[ ](?P<text>.*))?
    )"""


def parse_error(line: bytes) -> Error | AbortedAt | None:
    """Return the error in a line without its line end; None if it isn't one."""
    match = re.fullmatch(_ERROR, line, re.VERBOSE)
    if match is None:
        return None
    if match["oldest"]:
        return errors.Gone(int(match["oldest"]))
    if match["address"]:
        return errors.Redirect(match["address"].decode("utf-8", "replace"))
    if match["last_sent"]:
        return errors.WatchTooSlow(int(match["last_sent"]))
    error: Error
    if match["not_found"]:
        error = errors.WrongVersion(int(match["current"])) if match["current"] else errors.NOT_FOUND
    else:
        error = _explained(match)
    name = match["name"] or match["refused_name"]
    return AbortedAt(error, name) if name else error


def _explained(match: re.Match[bytes]) -> Error:
    code = (match["code"] or b"").decode()
    reason = Reason.__members__.get(code.upper(), Reason.OTHER)
    text = (match["text"] or b"").decode("utf-8", "replace") or code
    details = (text,) if reason is Reason.OTHER else ()
    if match["busy"]:
        return errors.Busy(reason, details, int(match["seconds"]), text=text)
    if match["internal"]:
        failure = errors.NotApplied if match["not_applied"] else errors.OutcomeUnknown
        return failure(reason, details, text=text)
    refusal = errors.Denied if match["denied"] else errors.Invalid
    return refusal(reason, details, text=text)

"""Turns error replies back into the model's errors. This is the only place that recognises a `Reason` by its text."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache, partial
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


# A program that meets no error needn't compile these.
_ERROR: Final = rb"""ERR_(?:
        (?P<not_found>FILE_NOT_FOUND|VERSION[ ](?P<current>\d{1,20}))(?:[ ](?P<name>[^ ]+))?
        | GONE[ ](?P<oldest>\d{1,20})
        | REDIRECT[ ](?P<address>.+)
        | BUSY[ ]\d{1,20}[ ](?P<last_sent>\d{1,20})
        | (?P<word>CMD_ERR|DENIED|BUSY[ ](?P<seconds>\d{1,20})|INTERNAL(?:[ ]not[ ]applied:|[ ]outcome[ ]unknown:)?)
          (?:[ ](?P<text>.*))?
    )"""
_match_waited: Final = partial(re.fullmatch, r"(.*) \(waited ([1-9][0-9]*(?:\.[0-9]+)?|0\.[0-9]+) s\)")
_is_number: Final = partial(re.fullmatch, r"0|[1-9][0-9]{0,19}")


def _matcher(template: str) -> Callable[[str], re.Match[str] | None]:
    """Return a function that finds the details in a text. The groups are atomic, so it takes linear time."""
    first, *others, last = map(re.escape, template.split("{}"))
    return re.compile(first + "".join(f"(?>(.+?){each})" for each in others) + f"(.+){last}").fullmatch


_PLAIN: Final = {reason.value: reason for reason in Reason if "{}" not in reason.value}


@cache
def _templates() -> list[tuple[Reason, Callable[[str], re.Match[str] | None]]]:
    """Return the reasons that have details, the most specific one first. Most programs never need to compile these."""
    return [
        (reason, _matcher(reason.value))
        for reason in sorted(Reason, key=lambda each: -len(each.value))
        if "{}" in reason.value and reason is not Reason.OTHER
    ]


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
    if match["word"]:
        text, name = _split_name((match["text"] or b"").decode("utf-8", "replace"))
        error = _explained(match["word"], match["seconds"], text)
    else:
        error = errors.WrongVersion(int(match["current"])) if match["current"] else errors.NOT_FOUND
        name = match["name"]
    return AbortedAt(error, name) if name else error


def parse_failure(text: str) -> errors.NotApplied:
    """Return the error that ``failure`` in a server's status stands for."""
    return errors.NotApplied(*_explanation(text))


def _split_name(text: str) -> tuple[str, Name]:
    """Separate a known explanation from the name of the file that follows it in the reply to ``commit``."""
    explanation, _, name = text.rpartition(" ")
    has_name = explanation in _PLAIN or (not _is_known(text) and _is_known(explanation))
    return (explanation, name.encode()) if name and has_name else (text, b"")


def _is_known(text: str) -> bool:
    reason, _ = _explanation(text)
    return reason is not Reason.OTHER


def _explained(word: bytes, retry_seconds: bytes | None, text: str) -> Error:
    if word == b"CMD_ERR":
        return errors.Invalid(*_explanation(text))
    if word == b"DENIED":
        return errors.Denied(*_explanation(text))
    if retry_seconds:
        return errors.Busy(*_explanation(text), int(retry_seconds))
    kind = errors.NotApplied if word == b"INTERNAL not applied:" else errors.OutcomeUnknown
    if waited := _match_waited(text):
        return kind(*_explanation(waited[1]), float(waited[2]))
    return kind(*_explanation(text))


def _explanation(text: str) -> tuple[Reason, tuple[int | str, ...]]:
    if text in _PLAIN:
        return _PLAIN[text], ()
    for reason, match_details in _templates():
        if match := match_details(text):
            details = (each.removesuffix(errors.MAY_BE_APPLIED) for each in match.groups())
            return reason, tuple(int(each) if _is_number(each) else each for each in details)
    return Reason.OTHER, (text,)

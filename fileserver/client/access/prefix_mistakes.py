"""Refuses a new permission, quota or rule whose prefix is spelled for another tool, and so would cover nothing."""

from __future__ import annotations

import re
from collections.abc import Container
from contextlib import suppress
from typing import Final

from fileserver.client.errors import BadRequestError, DeniedError
from fileserver.client.explicit_prefixes import explicit_prefix, is_plain_prefix, quoted, starred
from fileserver.client.history.past import AnySession
from fileserver.client.session import files_in
from fileserver.model.files import Name
from fileserver.model.queries import ListFiles

_URL: Final = b"s3://"
_foreign_start: Final = re.compile(rb"s3://|(?:\.{0,2}/)+").match


def is_ordinary(typed: Name) -> bool:
    """Return whether `new_prefix` accepts a prefix as it is, whichever settings and files there are."""
    return is_plain_prefix(typed) and not _looks_foreign(typed)


async def new_prefix(session: AnySession, typed: Name, stored: Container[Name]) -> Name:
    """Return the prefix for a setting, given those that it has now. Raises BadRequestError."""
    prefix = explicit_prefix(typed, stored)
    if _looks_foreign(prefix) and prefix not in stored and not await _has_files(session, prefix):
        await _refuse_if_misspelled(session, prefix)
    return prefix


def _looks_foreign(prefix: Name) -> bool:
    return b"*" in prefix or _foreign_start(prefix) is not None


async def _refuse_if_misspelled(session: AnySession, prefix: Name) -> None:
    start = _foreign_start(prefix)
    meant = prefix[start.end() :] if start else prefix
    if b"*" in meant:
        stem, _, rest = meant.partition(b"*")
        meant = b"" if rest.strip(b"*/") else stem  # The stem of tenants/*/public/ would cover much more.
        why = "only one final * is a wildcard"
    elif prefix.startswith(_URL):
        why = "a bucket is a top-level folder"
    elif await _has_files(session, meant):
        why = "the existing paths don't begin with a slash or a dot"
    else:  # Some programs begin all their names with a slash.
        return
    advice = f"use {quoted(starred(meant))}" if meant else "name each folder, or use '' for all files"
    raise BadRequestError(f"the prefix {quoted(starred(prefix))} would cover no file, because {why}: {advice}")


async def _has_files(session: AnySession, prefix: Name) -> bool:
    with suppress(DeniedError):
        return bool(files_in(await session.call(ListFiles(prefix, limit=1))))
    return False

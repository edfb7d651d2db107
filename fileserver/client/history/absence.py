"""Explains why a file has no version with some number."""

from __future__ import annotations

import shlex
from contextlib import suppress
from typing import NamedTuple

from fileserver.client.errors import BadRequestError, ClientError, GoneError, NoSuchFileError
from fileserver.client.history.log import read_log
from fileserver.client.history.past import AnySession, has_rule
from fileserver.client.session import expect, status_in
from fileserver.model.answers import Details
from fileserver.model.files import Name
from fileserver.model.keeping.kept import At
from fileserver.model.names import text_of
from fileserver.model.queries import GetStatus, Info


class Absence(NamedTuple):
    """Why a version wasn't found."""

    cause: str
    advice: str = ""
    """The command of ``quintet-fs`` to try next."""

    def __str__(self) -> str:
        return f"{self.cause}; {self.advice}" if self.advice else self.cause


async def explain_absence(session: AnySession, name: Name, version: int) -> Absence:
    """Say why a version of a file wasn't found. Versions count the changes of all files, so it may be another's."""
    text = text_of(name)
    quoted = shlex.quote(text)
    if not 0 < version <= status_in(await session.call(GetStatus())).version:
        return Absence(f"there is no version {version} yet")
    try:
        changes = await read_log(session, b"", version, version)
    except GoneError:
        return Absence(await _cause_without_history(session, name, version), f"see versions {quoted}")
    if not changes or changes[0].name != name:
        owner = changes[0].name.decode() if changes else "another file"  # The log omits what the user may not read.
        return Absence(f"version {version} is a change of {owner}", f"for those of {text}, see log --name {quoted}")
    match changes[0].what:
        case "delete":
            return Absence(f"{text} doesn't exist at version {version}: it was deleted then")
        case "expire":
            return Absence(f"{text} doesn't exist at version {version}: it expired then")
        case _:
            return Absence(f"version {version} of {text} isn't kept", f"see versions {quoted}")


async def explain_under_rule(session: AnySession, name: Name, version: int | None) -> Absence | None:
    """Say why a version is gone although a rule covers its file. Return None if the history's start explains it."""
    with suppress(ClientError):  # The caller has an error to report already.
        if version is not None and await has_rule(session, name):
            return await explain_absence(session, name, version)
    return None


async def _cause_without_history(session: AnySession, name: Name, version: int) -> str:
    text = text_of(name)
    try:
        then = expect(Details, await session.call(Info(name, version=At(version)))).file
    except NoSuchFileError:
        return f"{text} doesn't exist at version {version}"
    except (GoneError, BadRequestError):  # A restore may have skipped the version.
        return f"version {version} of {text} isn't kept, or is a change of another file"
    return f"version {version} is a change of another file: {text} had version {then.version} then"

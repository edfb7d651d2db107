"""Tells a user whose revert names a version inside a transaction, since that stands for the transaction's end."""

from __future__ import annotations

from contextlib import suppress

from fileserver.client.arguments import When, check_when
from fileserver.client.core.messages import expect
from fileserver.client.errors import BadRequestError
from fileserver.client.history.past import AnySession
from fileserver.model.answers import UndoPage
from fileserver.model.files import Name
from fileserver.model.queries import PreviewUndo


async def describe_rounding(session: AnySession, name: Name, at: When) -> str:
    """Return a warning if a revert of a file or a prefix would include later versions than ``at``; else nothing."""
    version = check_when(at)
    if not isinstance(version, int):
        return ""
    with suppress(BadRequestError):  # The server is too old to tell, or the revert itself is about to be refused.
        # An empty period finds no files, but still says where the transaction of its first version begins.
        folder = name[: name.rfind(b"/") + 1]
        for subject in dict.fromkeys((name, folder)):
            pages = expect(list, await session.call(PreviewUndo(version + 1, until=0, name=subject)))
            scope = expect(UndoPage, pages[-1]).scope
            if scope is not None and scope.first_version <= version:
                return (
                    f"version {version} lies inside a transaction, so it stands for the end of that transaction; "
                    f"the last version before the transaction is {scope.first_version - 1}"
                )
    return ""

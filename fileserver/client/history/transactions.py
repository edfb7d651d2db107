"""A version inside a transaction stands for the transaction's end. Finds that end, and tells the user about it."""

from __future__ import annotations

from contextlib import suppress

from fileserver.client.arguments import When, check_when
from fileserver.client.core.messages import expect
from fileserver.client.errors import BadRequestError, DeniedError
from fileserver.client.history.past import AnySession
from fileserver.model.answers import UndoPage
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.keeping.undo import Reversal
from fileserver.model.names import up_to_slash
from fileserver.model.queries import PreviewUndo


async def describe_rounding(session: AnySession, name: Name, at: When) -> str:
    """Return a warning if a revert of a file or a prefix would include later versions than ``at``; else nothing."""
    version = check_when(at)
    if not isinstance(version, int):
        return ""
    folder = up_to_slash(name)
    for subject in dict.fromkeys((name, folder)):
        first = await _transaction_start(session, subject, version + 1)
        if first <= version:
            return (
                f"version {version} lies inside a transaction, so it stands for the end of that transaction; "
                f"the last version before the transaction is {first - 1}"
            )
    return ""


async def find_transaction_end(session: AnySession, folder: Name, version: int) -> int:
    """Return the last version of a version's transaction, as far as that has changed a folder."""

    async def is_inside(later: int) -> bool:
        return await _transaction_start(session, folder, later) <= version

    end = version
    step = 1
    while await is_inside(end + step):
        end += step
        step *= 2
    while step > 1:
        step //= 2
        if await is_inside(end + step):
            end += step
    return end


async def find_reversal(session: AnySession, name: Name, version: int, *, is_strict: bool) -> Reversal | None:
    """Return how an undo of all later changes would return a file to a version; None if the server can't tell.

    A strict query gets no TTL.
    """
    with suppress(BadRequestError, DeniedError):
        first = await find_transaction_end(session, name, version) + 1
        for page in expect(list, await session.call(PreviewUndo(first, name=name, is_strict=is_strict))):
            for reversal in expect(UndoPage, page).reversals:
                if reversal.name == name and reversal.earlier == version:
                    return reversal
    return None


async def _transaction_start(session: AnySession, name: Name, version: int) -> int:
    """Return the first version of a version's transaction. A version that doesn't exist is its own."""
    try:
        # An empty period finds no files, but still says where the transaction of its first version begins.
        pages = expect(list, await session.call(PreviewUndo(version, until=0, name=name)))
    except BadRequestError as error:
        if error.reason in (Reason.FUTURE_VERSION, Reason.SKIPPED_VERSION):
            return version
        raise
    scope = expect(UndoPage, pages[-1]).scope
    assert scope is not None, "the last page has it"
    return scope.first_version

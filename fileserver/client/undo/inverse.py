"""Works out how to undo an undo or a revert, without taking back what others have done between its batches."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

from fileserver.client.history.changes import Mistake
from fileserver.client.history.past import AnySession
from fileserver.client.undo.planning import preview
from fileserver.model.files import Name
from fileserver.model.keeping.undo import UndoVerdict
from fileserver.model.queries import PreviewUndo
from fileserver.protocol.fields import NOBODY


async def inverses_of(session: AnySession, name: Name, transactions: Sequence[int], count: int) -> list[Mistake]:
    """Return what to undo, in this order, to take back exactly some transactions, which have changed ``count`` files.

    Each transaction is given by one of its versions. The result is empty if what they have replaced isn't known.
    """
    first = transactions[0]
    last = transactions[-1]
    reversals, scope = await preview(session, PreviewUndo(first, until=last, name=name))
    if sum(each.changes for each in reversals) != count:
        _, own = await preview(session, PreviewUndo(first, until=first, name=name))
        author = own.authors[0] if own.authors else b""
        reversals, scope = await preview(session, PreviewUndo(first, until=last, by=author, name=name))
        inverses = [Mistake(name, first, last, author or NOBODY)]
        if sum(each.changes for each in reversals) != count:  # The same user has also done something else.
            inverses = [Mistake(name, each, each) for each in reversed(transactions)]
    else:
        inverses = [Mistake(name, first, last)]
    is_unknown = bool(scope.unknown_prefixes) or any(each.verdict is UndoVerdict.UNKNOWN for each in reversals)
    return [] if is_unknown else inverses


async def find_transaction(session: AnySession, name: Name, after: int, names: Collection[Name]) -> int:
    """Return the transaction after a version that has changed most of these files, or 0 if none has.

    The result of `RevertAll` is a count, so its version has to be looked up.
    """
    reversals, _ = await preview(session, PreviewUndo(after + 1, name=name))
    transactions = Counter(each.since for each in reversals if each.name in names)
    return max(transactions, key=transactions.__getitem__, default=0)

"""Works out what an undo or a revert removes for good, or nearly so."""

from __future__ import annotations

import logging
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from fileserver.client.errors import DeniedError
from fileserver.client.file_revert import describe_files
from fileserver.client.history.past import AnySession
from fileserver.client.selection.clashes import existing
from fileserver.client.session import rule_set_in, status_in
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import Name
from fileserver.model.keeping.kept import RuleState, rule_in_force
from fileserver.model.keeping.undo import Reversal
from fileserver.model.queries import GetStatus, ListRules

MAY_BE_ONLY_COPY: Final = "it may be the only copy of a deleted file that doesn't come back"


def log_only_copies(names: Sequence[Name]) -> None:
    """Tell the user of a Python client which possible only copies stay."""
    if names:
        logger = logging.getLogger("fileserver.client")
        logger.warning("not changed, because %s: %s", MAY_BE_ONLY_COPY, describe_files(names, repr))


async def without_rule(session: AnySession, prefix: Name, names: Collection[Name]) -> set[Name]:
    """Return those of some files with a prefix whose current version no retention rule would keep."""
    rules = {}
    if names:
        with suppress(DeniedError):
            rules = {each.prefix: each for each in rule_set_in(await session.call(ListRules(prefix))).rules}
    lengths = sorted({*map(len, rules)}, reverse=True)

    def is_kept(name: Name) -> bool:
        rule = rule_in_force(rules, lengths, name)
        return rule is not None and rule.state is RuleState.KEEPING

    return {name for name in names if not is_kept(name)}


async def large_over_small(session: AnySession, unkept: Collection[Reversal]) -> list[Name]:
    """Return the overwritten files that may be the copy of a deleted file whose content the history has dropped.

    A move overwrites its target before it deletes its source, and the history drops the oldest content first. So in the
    history, the target's earlier content can only have outlasted the source's if they were in different budgets.
    """
    were_small = [each.name for each in unkept if each.needs_upload and each.uploaded_bytes <= PIECE_BYTES]
    present = await existing(session, were_small, is_exact=True)
    return sorted(name for name, file in present.items() if file.size > PIECE_BYTES)


async def beyond_history(session: AnySession, unkept: Collection[Reversal]) -> list[Name]:
    """Return the files whose replaced or deleted content the history can't all hold. No rule keeps any of them.

    Small and large content each have a budget, so one kind may fit although the other doesn't.
    """
    limit_bytes = status_in(await session.call(GetStatus())).history_limit_bytes
    present = await existing(session, (each.name for each in unkept), is_exact=True)
    small = {name: file.size for name, file in present.items() if file.size <= PIECE_BYTES}
    large = {name: file.size for name, file in present.items() if file.size > PIECE_BYTES}
    # The undo's own writes push its earlier changes out, whatever those have removed.
    written_bytes = sum(each.uploaded_bytes for each in unkept if each.uploaded_bytes <= PIECE_BYTES)
    if not limit_bytes or written_bytes > limit_bytes:
        return sorted(present)
    return sorted(name for sizes in (small, large) if sum(sizes.values()) > limit_bytes for name in sizes)

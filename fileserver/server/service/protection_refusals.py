"""Adds to a refusal until when its version is protected.

The store can't, since its results have to be the same in every release. Clients of 0.13.0 recognize the reason by its
text, so the addition follows the file's name, as part of that detail.
"""

from __future__ import annotations

from collections.abc import Callable

from fileserver.model.commands import Aborted, Result
from fileserver.model.errors import PROTECTED_BY_HOLD, Invalid, Reason
from fileserver.model.files import Name
from fileserver.model.keeping.kept import Fate
from fileserver.protocol.details import json_date
from fileserver.store.queries.fates import Fates
from fileserver.store.store import Store


def with_protection_date(result: Result, store: Store, fates: Callable[[list[Name]], Fates]) -> Result:
    """Return a result as the client gets it."""
    error = result.error if isinstance(result, Aborted) else result
    if not isinstance(error, Invalid) or error.reason is not Reason.PROTECTED:
        return result
    version, shown_name = error.details
    name = store.refused_names.get(int(version))
    fate = None if name is None else fates([name]).of(name, int(version))
    if fate is None or not (clause := _describe(fate)):  # The client has repeated a request from long ago.
        return result
    details = version, f"{shown_name}, which {clause},"
    dated = Invalid(Reason.PROTECTED, details, text=PROTECTED_BY_HOLD.format(*details) if fate.legal_hold else "")
    return Aborted(dated, result.position) if isinstance(result, Aborted) else dated


def _describe(fate: Fate) -> str:
    parts = []
    if fate.protected_until is not None:
        until = "at least until" if fate.protected_while_current else "until"
        parts.append(f"must stay {until} {json_date(fate.protected_until)}")
    if fate.legal_hold:
        parts.append("has a legal hold")
    return " and ".join(parts)

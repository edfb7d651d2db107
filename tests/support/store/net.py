"""Sets and trims the safety net, and plans undos."""

from __future__ import annotations

from fileserver.model.access.users import ALL_RIGHTS
from fileserver.model.commands import Proposal, SetNet, TrimNet
from fileserver.model.keeping.kept import DAY_US
from fileserver.model.queries import PreviewUndo
from fileserver.store.queries.undo.planner import Planner
from fileserver.store.store import Store
from tests.support.store.commands import propose, run


def net_days(days: float) -> Proposal:
    return propose(SetNet(round(days * DAY_US)))


def trim(store: Store, chosen, last_version: int | None = None) -> None:
    """Remove the rows that a search of `net_excess` chooses."""
    lines = b"".join(b"%b %d\n" % row for row in chosen if row)
    command = TrimNet(last_version or store.version, lines)
    assert run(store, propose(command), clock_us=store.clock_us, date_us=store.date_us) == [0]


def planned(store: Store, since: int, name: bytes = b"", rights=ALL_RIGHTS, **options):
    """Return the reversals by name, and the scope."""
    planner = Planner(store, PreviewUndo(since, name=name, is_strict=False, **options), (name,), rights)
    return {each.name: each for each in planner.plan() if each}, planner.scope

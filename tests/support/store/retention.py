"""Sets retention and lifecycle rules, and lists and prunes the versions that they keep."""

from __future__ import annotations

from fileserver.model.access.users import BY_SERVER, Author
from fileserver.model.commands import Proposal, SetLifecycle, SetRule
from fileserver.model.content.contents import PIECE_BYTES, as_content
from fileserver.model.files import VERSION_MAX
from fileserver.model.keeping.kept import DAY_US, RuleState, VersionKind
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle
from fileserver.store.queries.due import Due
from fileserver.store.queries.listings import readable_versions
from fileserver.store.queries.past import Past
from fileserver.store.store import Store
from tests.support.store.commands import SECOND_US, by, joined, propose, run

ENDED, KEEPING, SUSPENDED = RuleState
TODAY_US = 20_000 * DAY_US


def keep(prefix=b"s/", *, seconds=0, versions=0, state=KEEPING) -> Proposal:
    return propose(SetRule(prefix, int(state), seconds * SECOND_US, versions))


def lifecycle(*rules: LifecycleRule, bucket=b"s/") -> Proposal:
    return propose(SetLifecycle(bucket, encode_lifecycle(rules)))


def large(letter: bytes, pieces: int = 2):
    return as_content(letter * (pieces * PIECE_BYTES + 1))


def kept(store: Store, name: bytes) -> list[tuple[int, bytes | None]]:
    """Return the kept versions and markers of a file with their content, oldest first."""
    listed = [each for each in readable_versions(store, name, VERSION_MAX) if each]
    past = Past(store)
    return [
        (it.file.version, None if it.is_deletion else joined(past.version(name, it.file.version).content))
        for it in reversed(listed)
        if it.kind in (VersionKind.KEPT, VersionKind.TOMBSTONE)
    ]


def prune(store: Store, clock_us: int = 0, date_us: int = 0) -> Due:
    store.advance(clock_us)
    due = Due(store, clock_us, date_us)
    for commands in due.entries([*filter(None, due.commands())]):
        proposals = (by(Author(b"lifecycle", BY_SERVER), propose(command)) for command in commands)
        run(store, *proposals, clock_us=clock_us, date_us=date_us)
    return due

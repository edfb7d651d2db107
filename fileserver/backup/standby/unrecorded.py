"""Judges the files that the target has no record of.

Usually the target is new, and the first copy may overwrite it. But releases before 0.10.0 kept no record either, so
nobody can tell who caused a difference in one of their standbys.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import permutations
from typing import Final, NamedTuple

from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.divergence import Differences, Diverged, describe_change
from fileserver.backup.standby.reading import OUTDATED, Inventory, Side
from fileserver.client import BadRequestError
from fileserver.client.session import expect
from fileserver.model.answers import EventPage
from fileserver.model.copies.copy_records import CopyRecord
from fileserver.model.events import EventKind
from fileserver.model.files import Name
from fileserver.model.queries import Log

IF_UNEXPLAINED: Final = (
    "either side may be newer. If nobody wrote to the standby, run one pass of copy --delete --yes without "
    "--follow. Otherwise, compare the files that copy --check lists, and first copy back only those that are newer in "
    "the standby, because a reverse copy of everything would overwrite the source's newer files"
)
IF_MISSING: Final = (
    "a new standby needs one pass of copy --delete without --follow. If the files were deleted there on purpose, "
    "delete them in the source first"
)
_TO_KEEP_EXTRA_FILES: Final = (
    ". That pass deletes the files that only the standby has, such as {name}. To keep them there, run "
    "copy --follow of release 0.10.0 once instead, without --delete"
)


class PossibleWork(NamedTuple):
    """The differing files whose state in the target may exist nowhere else."""

    unreceived: list[Name]
    """The changes that a reverse copy has missed."""
    unexplained: list[Name]
    preexisting: list[Name]
    """A new target's own files. They don't stop ``--follow``."""

    def refuse(self, originals: Inventory, copies: Inventory, *, deletes: bool) -> None:
        """Raise Diverged if any of them has to stop a copy."""
        if self.unreceived:
            name = self.unreceived[0]
            raise Diverged(describe_change(name, copies.files), name)
        if not self.unexplained:
            return
        name = self.unexplained[0]
        if not copies.files:
            finding = (
                f"{name.decode()} and any other files to copy are missing in the standby, which has no record of "
                "earlier copies, and whose history can't rule out that they were deleted there"
            )
            raise Diverged(finding, name, IF_MISSING)
        advice = IF_UNEXPLAINED
        extra = [each for each in self.unexplained if each not in originals.files]
        if extra and not deletes:
            advice += _TO_KEEP_EXTRA_FILES.format(name=extra[0].decode())
        raise Diverged(f"{name.decode()} differs, and the standby has no record of who changed it", name, advice)


async def find_possible_work(
    pair: Pair,
    originals: Inventory,
    copies: Inventory,
    source_records: Sequence[CopyRecord],
    recorded: tuple[Name, ...] = (),
) -> PossibleWork:
    """Examine the files outside the ``recorded`` prefixes. The source's records have to precede the inventories."""
    reverse = pair.reverse_among(source_records)
    differences = Differences(pair, originals.without(recorded), copies.without(recorded), reverse)
    known = (*recorded, *(record.prefix for record in reverse))
    unexplained = [name for name in differences.names if not name.startswith(known)]
    if unexplained and await _is_new(pair, originals.without(known), copies.without(known), known):
        return PossibleWork(differences.unreceived(), [], [name for name in unexplained if name in copies.files])
    return PossibleWork(differences.unreceived(), unexplained, [])


async def _is_new(pair: Pair, originals: Inventory, copies: Inventory, known: tuple[Name, ...]) -> bool:
    """Return whether neither cluster can have been the other's standby, apart from the ``known`` prefixes."""
    sources = {*map(originals.source_of, originals.stamps)}
    if copies.stamps or pair.target.cluster_id in sources or have_common_past(originals, copies):
        return False
    if pair.has_followed and copies.files:  # The target was rolled back to before its record.
        return False
    await pair.refresh()  # At the last refresh, a server may still have been replaying its log.
    for side, other in permutations((pair.source, pair.target)):
        filled = [it for it in side.status.standbys if it.cluster_id == other.cluster_id and it.version is not None]
        if copies.files and any(side.prefix.startswith(it.prefix.encode()) for it in filled):
            return False
    return not await _may_have_had_copies(pair.target, copies, known)


def have_common_past(originals: Inventory, copies: Inventory) -> bool:
    """Return whether one cluster was restored or recovered from the other. Both preserve versions and dates."""
    twins = ((originals.files[name], copy) for name, copy in copies.files.items() if name in originals.files)
    return any((original.version, original.modified_us) == (copy.version, copy.modified_us) for original, copy in twins)


async def _may_have_had_copies(target: Side, copies: Inventory, known: tuple[Name, ...]) -> bool:
    """Return False only if the target's complete history shows that no deleted or replaced file was a copy.

    A restore leaves no stamps, but the history then doesn't reach back to the first version.
    """
    if not copies.version:
        return False
    current = {file.version for file in copies.files.values()}
    try:
        for page in expect(list, await target.session.call(Log(1, copies.version, target.prefix))):
            for event in expect(EventPage, page).events:
                if event.kind is EventKind.WRITE and event.version not in current and not event.name.startswith(known):
                    former = await target.inventory(event.name, event.version)
                    if former.stamps or former.lost:
                        return True
    except (*OUTDATED, BadRequestError):
        return True
    return False

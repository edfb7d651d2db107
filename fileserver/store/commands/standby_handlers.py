"""What the commands that report and retire standbys do."""

from __future__ import annotations

from fileserver.model.commands import NoteStandby, RetireStandby
from fileserver.model.errors import DENIED, NOT_FOUND, Invalid, Reason
from fileserver.model.names import is_too_long
from fileserver.model.standbys import STANDBYS_MAX, StandbyRecord, is_address, is_label
from fileserver.model.users import is_within
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.refused import Refused


def note_standby(command: NoteStandby, changes: Changes) -> None:
    """Record a standby's progress. Whoever may copy a prefix may report on it."""
    if not is_within(command.name, changes.rights.read):
        raise Refused(DENIED)
    state = changes.state_as(Role.USER)
    has_valid_names = is_address(command.address) and is_label(command.cluster_id) and not is_too_long(command.name)
    if not has_valid_names or not 0 <= command.version <= state.version or min(command.clock_us, command.date_us) < 0:
        raise Refused(Invalid(Reason.BAD_STANDBY))
    changes.meter.charge(len(state.standbys))

    record = StandbyRecord(
        command.name, command.address, command.cluster_id, clock_us=state.clock_us, date_us=state.date_us
    )
    others = []
    for old in state.standbys:
        if old.prefix == command.name and old.cluster_id == command.cluster_id:
            record = old._replace(address=command.address)  # A copy that keeps restarting mustn't reset the lag.
        elif old.prefix != command.name or old.address != command.address:  # Otherwise the standby was replaced.
            others.append(old)
    # The readers of single folders can't crowd out a standby of the whole cluster.
    limit = STANDBYS_MAX if is_within(b"", changes.rights.read) else STANDBYS_MAX // 2
    is_new = len(others) == len(state.standbys)
    if is_new and len(others) >= limit:
        raise Refused(Invalid(Reason.TOO_MANY_STANDBYS, (len(others),)))

    if command.date_us:
        record = record._replace(
            is_filled=True,
            version=command.version,
            clock_us=min(state.clock_us, command.clock_us),
            date_us=min(state.date_us, command.date_us),
        )
    state.standbys = tuple(sorted([*others, record]))


def retire_standby(command: RetireStandby, changes: Changes) -> None:
    """Forget a standby, so that it no longer counts as a problem."""
    if not changes.rights.admin:
        raise Refused(DENIED)
    state = changes.state_as(Role.USER)
    changes.meter.charge(len(state.standbys))
    named = [it for it in state.standbys if it.address == command.address and it.prefix.startswith(command.name)]
    if not named:
        raise Refused(NOT_FOUND)
    retired = {each for each in named if is_within(each.prefix, changes.rights.admin)}
    if not retired:
        raise Refused(DENIED)
    state.standbys = tuple(each for each in state.standbys if each not in retired)

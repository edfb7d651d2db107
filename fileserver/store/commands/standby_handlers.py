"""What the commands that report and retire standbys do."""

from __future__ import annotations

from fileserver.model.access.users import Rights, is_within
from fileserver.model.commands import NoteStandby, RetireStandby
from fileserver.model.copies.standbys import STANDBYS_MAX, STANDBYS_PER_USER_MAX, StandbyRecord, is_address, is_label
from fileserver.model.errors import DENIED, NOT_FOUND, Invalid, Reason
from fileserver.model.names import is_too_long
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.refused import Refused


def note_standby(command: NoteStandby, changes: Changes) -> None:
    """Record a standby's progress. Any user who may copy a prefix may report on it."""
    rights = changes.rights
    user = changes.client if changes.credential else b""
    reportable = rights.read if user else rights.write  # Anonymous readers mustn't be able to raise alerts.
    if not is_within(command.name, reportable):
        raise Refused(DENIED)
    state = changes.state_as(Role.USER)
    has_valid_names = is_address(command.address) and is_label(command.cluster_id) and not is_too_long(command.name)
    if not has_valid_names or not 0 <= command.version <= state.version or min(command.clock_us, command.date_us) < 0:
        raise Refused(Invalid(Reason.BAD_STANDBY))
    changes.meter.charge(len(state.standbys))

    record = StandbyRecord(
        command.name, command.address, command.cluster_id, clock_us=state.clock_us, date_us=state.date_us
    )
    is_admin = is_within(command.name, rights.admin)
    others = []
    for old in state.standbys:
        # If readers could replace each other's reports, any of them could hide that a copy has stopped.
        may_replace = is_admin or old.user in (user, b"")
        if old.prefix != command.name or not may_replace:
            others.append(old)
        elif old.cluster_id == command.cluster_id:
            record = old  # A copy that keeps restarting mustn't reset the lag.
        elif old.address != command.address:  # Otherwise the standby was replaced.
            others.append(old)
    if len(others) == len(state.standbys):
        _check_space(others, user, rights)

    record = record._replace(address=command.address, user=user)
    if command.date_us:
        record = record._replace(
            is_filled=True,
            version=command.version,
            clock_us=min(state.clock_us, command.clock_us),
            date_us=min(state.date_us, command.date_us),
        )
    state.standbys = tuple(sorted([*others, record]))


def _check_space(listed: list[StandbyRecord], user: bytes, rights: Rights) -> None:
    """Refuse a new entry, so that neither one user nor the readers of single folders can crowd out the others."""
    own_count = sum(each.user == user for each in listed)
    if own_count >= STANDBYS_PER_USER_MAX and not rights.has_all:
        raise Refused(Invalid(Reason.TOO_MANY_STANDBYS, (STANDBYS_PER_USER_MAX,)))
    limit = STANDBYS_MAX if is_within(b"", rights.read) else STANDBYS_MAX // 2
    if len(listed) >= limit:
        raise Refused(Invalid(Reason.TOO_MANY_STANDBYS, (limit,)))


def retire_standby(command: RetireStandby, changes: Changes) -> None:
    """Forget a standby, so that it no longer counts as a problem."""
    # Otherwise the error would let the admin of a folder guess the prefixes of other standbys.
    if not any(command.name.startswith(own) or own.startswith(command.name) for own in changes.rights.admin):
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

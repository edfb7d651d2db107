"""The handlers of the commands that record the progress of standbys and webhooks, or retire them."""

from __future__ import annotations

from collections.abc import Iterable

from fileserver.model.access.users import BY_CERTIFICATE, OPERATOR, Author, is_within
from fileserver.model.commands import NoteStandby, NoteWebhook, RetireStandby, RetireWebhook, SetWebhook
from fileserver.model.copies.progress import (
    ID_DIGITS,
    RECORDS_MAX,
    RECORDS_PER_USER_MAX,
    ProgressRecord,
    find_webhook,
    is_address,
    is_label,
    is_webhook_key,
)
from fileserver.model.errors import DENIED, NOT_FOUND, Invalid, Reason, WrongVersion
from fileserver.model.files import Name
from fileserver.model.names import is_too_long
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.refused import Refused
from fileserver.store.state import State


def _user_of(changes: Changes) -> bytes:
    return changes.client if changes.credential else b""


def _state_for_report(prefix: Name, changes: Changes) -> State:
    """Any user who may read a whole prefix may report on it, but anonymous readers mustn't be able to raise alerts."""
    reportable = changes.rights.read if _user_of(changes) else changes.rights.write
    if not is_within(prefix, reportable):
        raise Refused(DENIED)
    return changes.state_as(Role.USER)


def _is_in_charge(record: ProgressRecord, changes: Changes) -> bool:
    return record.user == _user_of(changes) or is_within(record.prefix, changes.rights.admin)


def _check_space(state: State, new: ProgressRecord, changes: Changes) -> None:
    """Refuse a new record, so that neither one user nor the readers of single folders can crowd out the others."""
    reason = Reason.TOO_MANY_WEBHOOKS if new.is_webhook else Reason.TOO_MANY_STANDBYS
    listed = [each for each in state.progress_records if each.is_webhook == new.is_webhook]
    own_count = sum(each.user == new.user for each in listed)
    if own_count >= RECORDS_PER_USER_MAX and not changes.rights.has_all:
        raise Refused(Invalid(reason, (RECORDS_PER_USER_MAX,)))
    limit = RECORDS_MAX if is_within(b"", changes.rights.read) else RECORDS_MAX // 2
    if len(listed) >= limit:
        raise Refused(Invalid(reason, (limit,)))


def _replace(state: State, removed: Iterable[ProgressRecord], *added: ProgressRecord) -> None:
    gone = set(removed)
    remaining = [each for each in state.progress_records if each not in gone]
    state.progress_records = tuple(sorted([*remaining, *added]))


# Standbys


def _may_report(record: ProgressRecord, changes: Changes) -> bool:
    """If readers could replace each other's reports, any of them could hide that a copy has stopped."""
    return not record.user or _is_in_charge(record, changes)


def note_standby(command: NoteStandby, changes: Changes) -> None:
    """Record a standby's progress."""
    state = _state_for_report(command.name, changes)
    has_valid_names = is_address(command.address) and is_label(command.cluster_id) and not is_too_long(command.name)
    if not has_valid_names or not 0 <= command.version <= state.version or min(command.clock_us, command.date_us) < 0:
        raise Refused(Invalid(Reason.BAD_STANDBY))
    changes.meter.charge(len(state.progress_records))

    record = ProgressRecord(
        command.name, command.address, command.cluster_id, clock_us=state.clock_us, date_us=state.date_us
    )
    replaced = []
    for old in state.progress_records:
        if old.is_webhook or old.prefix != command.name or not _may_report(old, changes):
            continue
        if old.key == command.cluster_id:
            record = old  # A copy that keeps restarting mustn't reset the lag.
            replaced.append(old)
        elif old.address == command.address:  # Another standby has taken its place.
            replaced.append(old)
    record = record._replace(address=command.address, user=_user_of(changes))
    if not replaced:
        _check_space(state, record, changes)
    if command.date_us:
        record = record._replace(
            is_filled=True,
            version=command.version,
            clock_us=min(state.clock_us, command.clock_us),
            date_us=min(state.date_us, command.date_us),
        )
    _replace(state, replaced, record)


def retire_standby(command: RetireStandby, changes: Changes) -> None:
    """Forget a standby, so that it no longer counts as a problem."""
    # Otherwise the error would let the admin of a folder guess the prefixes of other standbys.
    if not any(command.name.startswith(own) or own.startswith(command.name) for own in changes.rights.admin):
        raise Refused(DENIED)
    state = changes.state_as(Role.USER)
    changes.meter.charge(len(state.progress_records))
    standbys = [each for each in state.progress_records if not each.is_webhook]
    named = [it for it in standbys if it.address == command.address and it.prefix.startswith(command.name)]
    if not named:
        raise Refused(NOT_FOUND)
    retired = [each for each in named if is_within(each.prefix, changes.rights.admin)]
    if not retired:
        raise Refused(DENIED)
    _replace(state, retired)


# Webhooks


def _webhook_for(command: SetWebhook | NoteWebhook, state: State, changes: Changes) -> ProgressRecord | None:
    has_valid_names = is_webhook_key(command.key) and not is_too_long(command.name)
    if not has_valid_names or not 0 <= command.version <= state.version or command.epoch < 0:
        raise Refused(Invalid(Reason.BAD_WEBHOOK))
    changes.meter.charge(len(state.progress_records))
    return find_webhook(state.progress_records, command.name, command.key)


def _with_id(state: State, name: bytes) -> ProgressRecord | None:
    return next((it for it in state.progress_records if it.is_webhook and it.key[:ID_DIGITS] == name), None)


def _is_orphaned(record: ProgressRecord, state: State) -> bool:
    """Return whether a webhook's user has been removed, or may no longer read the prefix."""
    if record.user == OPERATOR:
        return False
    if record.user not in state.users.by_name:
        return True
    return not is_within(record.prefix, state.users.rights(Author(record.user, BY_CERTIFICATE)).read)


def set_webhook(command: SetWebhook, changes: Changes) -> None:
    """Create or move a webhook's record. What an admin creates goes to the user who then runs the webhook."""
    state = _state_for_report(command.name, changes)
    old = _webhook_for(command, state, changes)
    if old is not None and command.only_if_missing:
        return
    record = ProgressRecord(
        command.name,
        address=b"",
        key=command.key,
        version=command.version,
        clock_us=state.clock_us,
        date_us=state.date_us,
        user=b"" if is_within(command.name, changes.rights.admin) else _user_of(changes),
        epoch=command.epoch,
    )
    if old is None:
        # Ids are public. With a copied one, a reader could get an admin to remove somebody else's webhook.
        if _with_id(state, command.key[:ID_DIGITS]):
            raise Refused(Invalid(Reason.BAD_WEBHOOK))
        _check_space(state, record, changes)
        _replace(state, [], record)
    elif _is_in_charge(old, changes):
        _replace(state, [old], record._replace(user=old.user))
    else:
        raise Refused(DENIED)


def note_webhook(command: NoteWebhook, changes: Changes) -> None:
    """Record a webhook's position, unless somebody has set it since. A record without a user goes to the reporter."""
    state = _state_for_report(command.name, changes)
    old = _webhook_for(command, state, changes)
    if min(command.reporter, command.lag_us) < 0:
        raise Refused(Invalid(Reason.BAD_WEBHOOK))
    if old is None:
        raise Refused(NOT_FOUND)
    owner = b"" if _is_orphaned(old, state) else old.user
    if owner and not _is_in_charge(old, changes):
        raise Refused(DENIED)
    if old.epoch != command.epoch:
        raise Refused(WrongVersion(old.version))
    record = old._replace(version=command.version, reporter=command.reporter, user=owner or _user_of(changes))
    # A webhook that keeps restarting at the same event mustn't reset the lag.
    if command.version > old.version or command.version == state.version:
        record = record._replace(
            clock_us=max(old.clock_us, state.clock_us - command.lag_us),
            date_us=max(old.date_us, state.date_us - command.lag_us),
        )
    _replace(state, [old], record)


def retire_webhook(command: RetireWebhook, changes: Changes) -> None:
    """Forget a webhook with its position. Only full admins see prefixes in the status, so the start of one suffices."""
    state = _state_for_report(command.name, changes)
    changes.meter.charge(len(state.progress_records))
    record = _with_id(state, command.id)
    if record is None or not record.prefix.startswith(command.name):
        raise Refused(NOT_FOUND)
    if not _is_in_charge(record, changes):
        raise Refused(DENIED)
    _replace(state, [record])

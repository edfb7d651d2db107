"""Compares a store that was restored from a backup with the model. Functions raise :class:`Violation`."""

from __future__ import annotations

from collections.abc import Callable

import attrs

from fileserver.model.content.contents import Content, bytes_of
from fileserver.model.errors import Gone
from fileserver.model.formats.record_kinds import records_of
from fileserver.model.keeping.rule_set import skipped_between
from fileserver.store.queries.past import Past
from fileserver.store.store import Store
from lab.simulation.checks.blobs import BlobBytes
from lab.simulation.checks.file_state import NEVER_WAS, FileState
from lab.simulation.checks.kept import Entry
from lab.simulation.checks.kept_rows import check_rows, check_rules
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.requests import Violation

_RESTORED = 0
"""The id by which messages call the restored server."""


class _InMemory(BlobBytes):
    def of(self, content: Content) -> bytes:
        return bytes_of(content)


def check_restored(new: Store, old: Store, model: FilesModel, clocks_us: range) -> None:
    """Check a store whose clock is 0. The backup was made of ``old``, whose clock was within ``clocks_us`` then."""

    def saved(file: FileState) -> FileState:
        return attrs.evolve(file, modified_us=file.modified_us or model.first_date_us)

    _check_files(new, {name: saved(file) for name, file in model.present().items()})
    check_rules(_RESTORED, new, model.kept)
    _check_versions(new, model, clocks_us, saved)
    _check_instants(new, model)
    _demand("buckets", {name: it.encoded for name, it in new.buckets.by_prefix.items()}, model.buckets)
    _demand("the records of standbys and webhooks", new.progress_records, ())
    _demand("restarted lifecycle rules", {*new.restored_us}, {*old.kept.rules.lifecycles})
    jump = skipped_between(model.version, new.version)
    _demand("whether the jump is noted", jump in new.kept.rules.rule_set().rule_gaps, bool(model.kept.rules))
    _demand("settings and dates", _beyond_the_model(new, jump), _beyond_the_model(old, jump))


def _demand(what: object, found: object, expected: object) -> None:
    if found != expected:
        raise Violation(f"after a restore, {what}: {found!r:.600}, and it should be {expected!r:.600}")


def _check_files(new: Store, files: dict[bytes, FileState]) -> None:
    _demand("the names", [*new.table.files], sorted(files))
    for name, state in files.items():
        file = new.lookup(name)
        assert file is not None, "the names are equal"
        found = file.version, file.modified_us, file.attributes, file.origin, bytes_of(file.content)
        _demand(name, found, (state.version, state.modified_us or file.modified_us, *state.details, state.content))
        if state.made_by:
            _demand(f"the identity {state.made_by}", new.table.name_of(state.made_by), name)


def _check_versions(new: Store, model: FilesModel, clocks_us: range, saved: Callable[[FileState], FileState]) -> None:
    """Check the kept versions and markers, which all have the ages that they had at one moment of the backup."""
    shift_us = min(max(_clock_shift_us(new, model), clocks_us[0]), clocks_us[-1])

    def restored(entry: Entry) -> Entry:
        until_clock_us = entry.until_clock_us - shift_us if entry.until else 0
        if default_end_us := entry.protection.until_clock_us:
            entry = entry._replace(protection=entry.protection._replace(until_clock_us=default_end_us - shift_us or -1))
        return entry._replace(until_clock_us=until_clock_us, file=saved(entry.file) if entry.file else None)

    entries = {name: tuple(map(restored, own)) for name, own in model.kept.entries.items()}
    check_rows(_RESTORED, new, attrs.evolve(model.kept, entries=entries), _InMemory())


def _clock_shift_us(new: Store, model: FilesModel) -> int:
    """Return by how much the restore has moved the first time on the cluster clock that any row has."""
    for (_, entry), row in zip(model.kept.under(b""), new.kept.index.all_rows(), strict=True):
        if entry.until:
            return entry.until_clock_us - row.until_clock_us
        if entry.protection.until_clock_us:
            return entry.protection.until_clock_us - row.protection.until_clock_us
    return 0


def _check_instants(new: Store, model: FilesModel) -> None:
    """Read each file right before and after each transaction that has changed it. In between, it stays the same."""
    past = Past(new)
    files = dict[bytes, FileState]()
    unknown = {name: model.kept.unknown(name, is_prefix=False) for name in model.past}

    def check(name: bytes, at: int) -> None:
        if (gaps := unknown[name]) is None:
            return
        file = past.file(name, at)
        state = model.kept.shown(name, files.get(name, NEVER_WAS), at, lambda version: model.changes[version].left)
        if model.kept.omits(name, at):
            state = NEVER_WAS
        if isinstance(file, Gone):
            _demand(f"whether {name!r} is unknown at {at}", True, any(at in gap for gap in gaps))
        else:
            found = (0, b"") if file is None else (file.version, bytes_of(file.content))
            _demand(f"{name!r} at {at}", found, (state.version, state.content))

    for versions in model.transactions if model.kept.rules else ():
        changed = {change.name: change.left for change in map(model.changes.__getitem__, versions)}
        for name, state in changed.items():
            check(name, versions[0] - 1)
            files[name] = NEVER_WAS if state.version in model.kept.gone_locks else state
            check(name, versions[-1])


def _beyond_the_model(store: Store, jump: object) -> object:
    """Return what the model doesn't have in full, so that it has to be compared with the old cluster."""
    users = {name: (user.settings, user.key) for name, user in store.users.by_name.items()}
    quotas = sorted((it.prefix, it.bytes_max, it.files_max, it.used_files) for it in store.quotas)
    dates = [(row.since_us, row.until_us) for row in store.kept.index.all_rows()]
    rule_set = store.kept.rules.rule_set()
    rule_set = attrs.evolve(rule_set, rule_gaps=[each for each in rule_set.rule_gaps if each != jump])
    return users, quotas, [*records_of(rule_set)], dates

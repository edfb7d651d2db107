"""How the model removes versions for good: purges, the limits of retention rules, and lifecycle rules."""

from __future__ import annotations

from fileserver.model import commands as c
from fileserver.model.commands import ANY_VERSION
from fileserver.model.errors import NOT_FOUND, Error, Invalid, Reason
from fileserver.model.keeping.kept import PURGED_AT_ONCE, VersionKind
from lab.simulation.checks import net
from lab.simulation.checks.kept import Entry
from lab.simulation.checks.model_state import ModelState
from lab.simulation.checks.requests import Violation


def purge(model: ModelState, command: c.Purge) -> int | Error:
    """Remove kept versions for an admin, and return their number."""
    kept = model.kept
    name = command.name
    if command.version == ANY_VERSION:
        if command.is_prefix:
            names = [it for it in model.past if it.startswith(name)]
            found = kept.under(name)
        else:
            names = [name]
            found = [(name, entry) for entry in kept.of(name)]
        found = [(owner, entry) for owner, entry in found if entry.kind is not VersionKind.CURRENT]
        if error := model.protecting.refusal(found):
            return error
        del found[PURGED_AT_ONCE:]
        count = net.count_purged(model, {*names}, len(found))
        if count < PURGED_AT_ONCE:  # Otherwise the client has to repeat it.
            _erase(model, names, 1, model.version)
        elif count > len(found):
            model.perhaps_purged |= _past_versions(model, names, 1, model.version)
    else:
        names = [name]
        entry = kept.find(name, command.version)
        version = entry.version if entry else command.version
        if version and version == model.past[name][-1].version:
            return Invalid(Reason.IS_CURRENT)
        if entry is None and not 0 < command.version < model.version:
            return NOT_FOUND
        found = [(name, entry)] if entry else []
        if error := model.protecting.refusal(found):
            return error
        erase_one(model, name, entry, command.version)
    for each in found:
        kept.purge(*each)
    return net.count_purged(model, {*names}, len(found))


def remove_if_due(model: ModelState, name: bytes, version: int) -> None:
    """Remove a kept version if the limits of its rule allow that."""
    entry = model.kept.find(name, version)
    if entry and model.kept.is_due(name, entry, model.clock_us) and not model.kept.is_protected(name, entry):
        model.kept.remove_temporary_files(name, entry)
        model.kept.remove(name, entry)


def ends_lifecycle(model: ModelState, name: bytes) -> bool:
    """Return whether a rule's date has come for a file. No run lasts long enough for the days of a rule."""
    bucket, slash, key = name.partition(b"/")
    rules = model.lifecycles.get(bucket + slash, ()) if key else ()
    file = model.past[name][-1]
    written_us = file.modified_us or model.first_date_us
    if any(it.days and it.expiry_us(written_us) <= model.date_us for it in rules):
        raise Violation(f"a wrong clock has made {name!r} old enough for a lifecycle rule")
    return not file.is_lock and any(0 < it.date_us <= model.date_us for it in rules)


def erase_one(model: ModelState, name: bytes, entry: Entry | None, version: int) -> None:
    """Purge one version from the history."""
    if entry is None:
        _erase(model, [name], version, version)
    elif entry.kind is not VersionKind.TOMBSTONE:
        _erase(model, [name], entry.since, entry.version)


def _erase(model: ModelState, names: list[bytes], first: int, last: int) -> None:
    """Purge the history of some files from one version to another, except for their current versions."""
    model.kept.purged |= _past_versions(model, names, first, last)


def _past_versions(model: ModelState, names: list[bytes], first: int, last: int) -> set[int]:
    return {
        version
        for version, change in model.changes.items()
        if first <= version <= last and change.name in names
        if change.left.version not in (0, model.past[change.name][-1].version)
    }

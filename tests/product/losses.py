"""Checks promise 11: a command that succeeds without ``--yes`` or ``allow_loss`` destroys only what it was told to.

The steps' intents cover the current files. This covers what no intent names: the content that an undo or a revert
replaces, the versions that a changed rule would drop, and what only the target of a copy has.
"""

import json
from contextlib import suppress

from fileserver.client import DataLossError, GoneError, NoSuchFileError
from tests.product.model import require
from tests.product.ways import HttpRefused

TAKING_BACK = ("undo", "undo_changes", "revert", "revert_all")
_CONSENT = ("--yes", "allow_loss")
_REFUSED = 2


def is_refused_for_loss(result):
    """``bin/fs`` has one status for all refusals, so only the option that it advises sets a loss apart."""
    match result.exception:
        case None:
            return result.status == _REFUSED and "--yes" in result.errors
        case HttpRefused(status=400, body=body):
            return "would_lose" in json.loads(body)
    return isinstance(result.exception, DataLossError)


def folder_in(world, words):
    """Return the bucket that a command names. Some steps use another one than the example's."""
    paths = (word for word in map(str, words) if word.startswith(world.top[:-1]))
    return next(paths, world.top).partition("/")[0] + "/"


def run_without_loss(world, words, run):
    """Return the result of ``run``, and check that it has lost nothing."""
    command = words[0]
    is_watched = command in (*TAKING_BACK, "keep") or (command == "copy" and "--to" in words)
    if not is_watched or any(word in words for word in (*_CONSENT, "--dry-run", "--follow")):
        return run()
    if command == "copy":
        return _run_copy(world, run)
    admin = world.admin(world.here)
    folder = folder_in(world, words)
    before = _lasting_versions(admin, folder) if command == "keep" else _current_versions(admin, folder)
    contents = {} if command == "keep" else {each: _read(admin, *each) for each in before}
    result = run()
    if result.status:
        return result
    if command == "keep":
        lost = before - _kept_versions(admin, folder)
    else:
        now = _current_versions(admin, folder)
        gone = {each for each in before - now if contents[each] and _read(admin, *each) is None}
        present = {_read(admin, *each) for each in now} if gone else set()
        lost = {each for each in gone if contents[each] not in present}
    require(not lost, f"{command} has destroyed {sorted(lost)} without consent")
    return result


def _run_copy(world, run):
    if world.unchecked:  # A running standby changes the target too.
        return run()
    before = world.observe(world.there).tree.files
    result = run()
    if not result.status:
        copied = {name for each in world.here.model.instants for name in each.tree.files} | world.model.passing_names
        deleted = before.keys() - world.observe(world.there).tree.files.keys()
        lost = {name for name in deleted - copied if not before[name].expires}
        require(not lost, f"copy has destroyed {sorted(lost)} without consent, although the source never had them")
    return result


def _current_versions(admin, top):
    return {(each.name, each.version) for each in admin.list(top)}


def _lasting_versions(admin, top):
    """Return the kept versions that no present rule is about to remove. Servers prune the others at any moment."""
    limits = [rule.versions for rule in admin.rules(top) if rule.versions]
    return _kept_versions(admin, top, min(limits, default=None))


def _kept_versions(admin, top, limit=None):
    found = set()
    for name in {each.name for each in admin.list(top)}:
        with suppress(NoSuchFileError):
            earlier = [each for each in admin.versions(name) if not each.is_latest][:limit]
            found |= {(name, each.version) for each in earlier if each.is_kept and not each.is_deletion}
    return found


def _read(admin, name, version):
    with suppress(NoSuchFileError, GoneError):
        return admin.read(name, version=version).content
    return None

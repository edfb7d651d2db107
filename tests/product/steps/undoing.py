"""Undo, by period and by user.

The cluster's log says who has changed which file, and the model's instants say what the files were. From these,
`Forecast` works out what the manual promises. An instant only follows a whole step, so a file that a step has both
created and removed is *doubtful*, and so are locks and most expiries. The simulator, which sees every state, is exact
about those.
"""

from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

from fileserver.client import GoneError, LoggedChange
from tests.product.model import FOLDERS, NAMES, PARTLY_DONE, Intent, have_clash, require
from tests.product.steps import step
from tests.product.steps.locks import locked_in_mount
from tests.product.steps.past import may_split_database, reverted
from tests.product.world import Computed, Skipped, assume

IN_THE_WAY = 3
PERIODS = ((2, 1), (1, 0), (3, 0), (3, 1), (6, 0), (6, 3))
"""How many changes ago a period began and ended."""
_DATABASE = {"a/db", "a/db-wal"}
_OPTIONS = {
    "way": ("fs", "client", "async", "http"),
    "by": ("", "", "admin", "anna"),
    "only_deletes": (False, False, True),
    "insists": (True, False),
}


class Mistake(NamedTuple):
    target: str
    since: int
    until: int | None
    by: str
    only_deletes: bool

    def covers(self, name: str) -> bool:
        return name == self.target if self.target in NAMES else name.startswith(self.target)

    def selects(self, change: LoggedChange) -> bool:
        is_in_period = self.until is None or change.version <= self.until
        is_right_kind = change.what == "delete" or not self.only_deletes
        return is_in_period and is_right_kind and self.by in {"", change.client}


class Forecast:
    """What an undo has to do to the files that its user may read."""

    def __init__(self, world, mistake, log):
        self._model, self._mistake, self._top = world.model, mistake, world.top
        self._log = [(each.path.removeprefix(world.top), each) for each in log]
        self.earlier = {}
        """The files to change, with the state that each returns to."""
        self.conflicts = set()
        self.may_be_blocked = False
        """Whether a lock has the name of a changed file. If that keeps the file from coming back, the status is 5."""
        self.doubtful = set()
        """The names that may be changed, be in the way, or need nothing."""
        self.unknown = set()
        """The doubtful ones whose earlier state no instant has."""
        for name in sorted({name for name, change in self._log if mistake.selects(change)}):
            if mistake.covers(name) and world.model.may(world.user, "read", name):
                self._add(name)
        self._add_dependents()

    def _instant_before(self, change):
        return next(each for each in reversed(self._model.instants) if each.version < change.version)

    def _add(self, name):
        model = self._model
        changes = [change for each, change in self._log if each == name]
        first = next(filter(self._mistake.selects, changes))
        then = self._instant_before(first)
        old, now = then.tree.files.get(name), model.tree.files.get(name)
        if now and now.is_lock:
            self.may_be_blocked = True
            return
        if name.endswith("/"):  # The model takes markers as it finds them.
            self.doubtful.add(name)
            return
        if self._has_hidden_states(name, changes, first) or self._may_be_renamed_away(name, changes):
            self.doubtful.add(name)
            self.unknown.add(name)
            return
        if old is None and now is None:
            return
        later = [each for each in changes if each.version > first.version and each.what != "expire"]
        staying = [each for each in later if not self._mistake.selects(each)]
        has_conflict = any(not self._may_be_idle(name, each) for each in self._without_detours(name, first, later))
        # Equal content may still have other attributes.
        may_be_same = old and now and old.content == now.content
        may_have_expired = any(version > then.version for version, _ in model.expiries) and old
        self.earlier[name] = old and reverted(model, name, old)
        if may_be_same or may_have_expired or (staying and not has_conflict):
            self.doubtful.add(name)
        elif has_conflict:
            self.conflicts.add(name)
        elif self._may_be_moved(name, changes) or (not now and have_clash(self._all_names(), near=name)):
            self.doubtful.add(name)
        if has_conflict:
            del self.earlier[name]

    def _instant_after(self, change):
        instants = self._model.instants
        return next((each for each in instants if each.version >= change.version), instants[-1])

    def _without_detours(self, name, first, later):
        """Yield the changes that have to stay, except runs that may end where they began, or where the undo does."""

        def content_at(instant):
            file = instant.tree.files.get(name)
            return file and file.content

        for is_selected, group in groupby(later, self._mistake.selects):
            run = [*group]
            beginnings = [first, run[0]] if len(run) > 1 else [first]
            contents = [content_at(self._instant_before(each)) for each in beginnings]
            if not is_selected and content_at(self._instant_after(run[-1])) not in contents:
                yield from run

    def _may_be_renamed_away(self, name, changes):
        """Return whether only deletions count, and one of them may have been a rename, which doesn't count."""
        writes = {self._instant_before(it).version for each, it in self._log if each != name and it.what == "write"}
        deletions = filter(self._mistake.selects, changes) if self._mistake.only_deletes else ()
        return any(self._instant_before(each).version in writes for each in deletions)

    def _may_be_idle(self, name, change):
        """Return whether a change may have left a file as it was, as a repeated chmod does. No rule records that."""
        old, new = (each.tree.files.get(name) for each in (self._instant_before(change), self._instant_after(change)))
        return change.what == "write" and bool(old and new) and old._replace(tags=None) == new._replace(tags=None)

    def _has_hidden_states(self, name, changes, first):
        """Return whether a file may have been a lock, or has had states that matter between two instants."""
        instants = self._model.instants
        since = instants[instants.index(self._instant_before(changes[0])) :]
        steps = [(self._instant_before(each).version, each.what in {"delete", "expire"}) for each in changes]
        comes_and_goes = any((version, not is_removal) in steps for version, is_removal in steps)
        is_midway = any(self._instant_before(first).version < each.version < first.version for each in changes)
        is_marked = any(each.tree.files[name].has_lock_mark for each in since if name in each.tree.files)
        return comes_and_goes or is_midway or is_marked

    def _may_be_moved(self, name, changes):
        """Return whether a selected write may have been a rename, which the log shows as a write and a delete."""
        removals = {self._instant_before(it).version for each, it in self._log if each != name and it.what == "delete"}
        writes = (each for each in changes if each.what == "write" and self._mistake.selects(each))
        return any(self._instant_before(each).version in removals for each in writes)

    def _all_names(self):
        return {*self._model.tree.names(), *(name for name, _ in self._log)}

    def _add_dependents(self):
        """A database and its journal are only changed together."""
        spares_journal = self._mistake.only_deletes or "a/db" not in self.earlier  # The database may have moved on.
        if spares_journal:
            self.doubtful |= {"a/db-wal"} & (self.earlier.keys() | self.conflicts)
            self.conflicts -= {"a/db-wal"}
        if self._mistake.only_deletes and any(name == "a/db-wal" for name, _ in self._log):
            self.unknown.add("a/db-wal")  # Only its last deletion counts.
            self.doubtful.add("a/db-wal")
        has_later_change = any(name in _DATABASE and not self._mistake.selects(each) for name, each in self._log)
        if has_later_change and any(name == "a/db-wal" for name, _ in self._log):
            self.doubtful |= _DATABASE & self.earlier.keys()
        if _DATABASE & (self.conflicts | self.doubtful):
            self.doubtful |= _DATABASE & self.earlier.keys()

    def keep_only_copies(self, rules):
        """If a deleted file is skipped, leave the existing files that none of these retention rules keeps."""
        deleted = {name for name, change in self._log if change.what == "delete" and self._mistake.selects(change)}
        present = self.earlier.keys() & self._model.tree.files.keys()
        unkept = {name for name in present if not _is_kept(self._top + name, rules)}
        if deleted & (self.conflicts | self.doubtful) and unkept & _DATABASE:
            self.doubtful |= _DATABASE & self.earlier.keys() - unkept  # A database stays with its journal.
        if deleted & (self.conflicts - self.doubtful):
            for name in unkept - self.doubtful:
                del self.earlier[name]
        elif deleted & self.doubtful:
            self.doubtful |= unkept


def _is_kept(path, rules):
    in_force = [each for each in rules if path.encode().startswith(each.prefix) and each.state != "ended"]
    return bool(in_force) and max(in_force, key=lambda each: len(each.prefix)).state == "keeping"


def _log_since(world, version):
    with suppress(GoneError):
        return world.admin(world.here).log(world.top, since=version)
    raise Skipped


def run_undo(world, way, top, mistake, *, skips_changed):
    path, until = top + mistake.target, mistake.until
    if way != "fs":
        switches = ["only_deletes"] * mistake.only_deletes + ["skip_changed"] * skips_changed
        return world.via(way, "undo_changes", path, mistake.since, until or "", mistake.by, *switches)
    options = ["--until", until] * bool(until) + ["--by", mistake.by] * bool(mistake.by)
    options += ["--only-deletes"] * mistake.only_deletes + ["--skip-changed"] * skips_changed
    return world.fs("undo", path, "--since", mistake.since, *options)


def _check_undo(world, way, mistake, then, *, skips_changed):
    """Run an undo, and return whether a later change was in its way."""
    model = world.model
    since = int(mistake.since)
    until = mistake.until and int(mistake.until)
    forecast = Forecast(world, mistake._replace(since=since, until=until), _log_since(world, since))
    if skips_changed:
        forecast.keep_only_copies(world.admin(world.here).rules(world.top))
    changes = dict(forecast.earlier)
    locked = locked_in_mount(world, changes.keys() - forecast.doubtful)
    is_refused = bool(forecast.conflicts) and not skips_changed
    # The name of a file is refused if only the folder of that name has changed.
    may_be_folder = mistake.target == "a" and not changes
    has_excuse = not model.knows(then) or may_be_folder or bool(locked_in_mount(world, {*changes, *forecast.unknown}))
    has_excuse |= may_split_database(model, mistake.covers)
    may_fail = has_excuse or (bool(forecast.doubtful) and not skips_changed)

    result = run_undo(world, way, world.top, mistake, skips_changed=skips_changed)
    if forecast.unknown:
        found = world.observe(world.here).tree.files
        changes |= {it: found.get(it) for it in forecast.unknown if found.get(it) != model.tree.files.get(it)}
    obstacle = f"a mount has locked {locked}" if locked else ""
    if is_refused:
        obstacle = f"{sorted(forecast.conflicts)} have later changes"
        if way == "fs" and not has_excuse and model.may(world.user, "write", ""):
            require(result.status == IN_THE_WAY, f"the status is {result.status}, although {obstacle}")
            require(result.errors.count("left alone") >= len(forecast.conflicts), "a file in the way isn't named")
    intent = Intent({} if obstacle else changes, obstacle, may_fail, forecast.doubtful, may_exceed_quota=True)
    if way == "fs" and result.status == PARTLY_DONE and forecast.may_be_blocked:
        result = result._replace(status=0)
    world.expect(result, intent)
    if not result.status and not (
        forecast.doubtful or has_excuse or forecast.may_be_blocked
    ):  # An undo can be repeated.
        world.expect(run_undo(world, way, world.top, mistake, skips_changed=skips_changed), Intent())
    return is_refused


def _undo(world, target, period, way, by, only_deletes, insists):
    """Undo the changes of a period. A user who ``insists`` answers a refusal by skipping the files in the way."""
    then, end = map(world.model.instant, period)
    assume(then.version < end.version or not period[1])
    since = Computed(then.version + 1, f"$(({world.version_of(then).expression} + 1))")
    mistake = Mistake(target, since, world.version_of(end) if period[1] else None, by, only_deletes)
    if _check_undo(world, way, mistake, then, skips_changed=False) and insists:
        _check_undo(world, way, mistake, then, skips_changed=True)


@step("undo", weight=3, folder=FOLDERS, period=PERIODS, **_OPTIONS)
def undo_folder(world, folder, **options):
    _undo(world, folder, **options)


@step("undo", name=NAMES, period=PERIODS[1::-1] + PERIODS[2:], **_OPTIONS)
def undo_file(world, name, **options):
    _undo(world, name, **options)

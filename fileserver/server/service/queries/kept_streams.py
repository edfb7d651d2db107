"""The streams about rules, versions and the past (:mod:`fileserver.server.service.queries.streams`)."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing
from itertools import chain
from typing import Final, TypeAlias

import attrs

from fileserver.model.access.users import Rights
from fileserver.model.answers import (
    ChangePage,
    FilePage,
    FoundInstant,
    Removals,
    RulePage,
    StreamItem,
    UndoPage,
    VersionPage,
)
from fileserver.model.commands import SetRule
from fileserver.model.errors import NOT_FOUND, Error, Gone
from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.kept import BEGINNING, NO_RULE_PROTECTION, Instant, KeepRule, Partly, Version, VersionKind
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.names import path_of
from fileserver.model.queries import (
    FindInstant,
    ListAllVersions,
    ListChanges,
    ListFiles,
    ListRules,
    ListVersions,
    PreviewRule,
    PreviewUndo,
)
from fileserver.model.s3.buckets import POLICY, BucketSettings
from fileserver.server.service.scheduler import ITEM_COST, Account, Scheduler
from fileserver.store.queries.fates import Fates, has_fates
from fileserver.store.queries.listings import all_versions, net_versions, readable_versions
from fileserver.store.queries.past import Past
from fileserver.store.queries.protected import with_retention_date
from fileserver.store.queries.rule_changes import removed_by, rule_after
from fileserver.store.queries.undo.lister import Lister
from fileserver.store.queries.undo.planner import Planner
from fileserver.store.refused import Refused
from fileserver.store.store import Store

Pages: TypeAlias = Generator[StreamItem | None, None, StreamItem | Error | None]
"""Returns the last item of the reply, unless that is its end."""
_HIDDEN_POLICY: Final = BucketSettings({POLICY: ""})
"""Shows that a bucket has a policy, and so exists, to a user for whom that policy makes nothing public."""
_STEPS: Final = 40
"""How many versions, names or rules a page looks at, if its slice of time allows."""
_STEP_COST: Final = 10 * ITEM_COST
"""The least that a step costs. The scheduler measures the rest."""
_CHANGES: Final = 100
_CHANGE_COST: Final = 4 * ITEM_COST
_NO_VERSIONS: Final = VersionPage((), 0)
"""Lets other connections have their turns during a search."""


@attrs.frozen
class KeptStreams:
    """Answers one query."""

    _store: Store
    _scheduler: Scheduler
    _account: Account
    _clock_us: int
    _date_us: int
    _prefixes: tuple[Name, ...]
    """What the client may read of what it has asked for."""

    def versions(self, query: ListVersions, rights: Rights) -> Pages:
        """List the versions of one file."""
        versions = readable_versions(
            self._store, query.name, query.before, with_net=query.name.startswith(rights.write)
        )
        count = yield from self._pages(versions, query.limit, with_fates=True)
        is_first_page = query.before == VERSION_MAX
        if is_first_page and not count and query.limit != 0:
            return NOT_FOUND
        return None

    def all_versions(self, query: ListAllVersions, rights: Rights) -> Pages:
        """List the versions of many files."""
        # A page without a start repeats its prefix there, which as a path may come after some of its files.
        is_whole = query.start == query.prefix and query.before == VERSION_MAX
        start = b"" if is_whole else query.start
        list_versions = net_versions if query.only_net else all_versions
        with closing(list_versions(self._store, self._prefixes, query, start, rights.write)) as versions:
            yield from self._pages(versions, query.limit, with_fates=query.only_deleted)
        return None

    def _pages(
        self, steps: Iterator[Version | None], limit: int | None, *, with_fates: bool
    ) -> Generator[VersionPage, None, int]:
        """Yield versions up to a limit, and return their number."""
        count = 0
        if limit is None:
            limit = VERSION_MAX
        while count < limit and (some := self._scheduler.take(steps, min(_STEPS, limit - count + 1))):
            versions = [each for each in some if each is not None][: limit - count]
            if with_fates and has_fates(self._store):
                fates = self._fates([each.name for each in versions])
                versions = [each._replace(fate=fates.of_listed(each)) for each in versions]
            versions = [*map(self._dated, versions)]
            count += len(versions)
            self._charge(len(some))
            yield VersionPage(versions, self._clock_us)
        return count

    def _dated(self, version: Version) -> Version:
        version = with_retention_date(version, self._clock_us, self._date_us)
        is_undated = not version.file.modified_us and version.kind in (VersionKind.CURRENT, VersionKind.KEPT)
        return version._replace(file=self._store.dated(version.file)) if is_undated else version

    def _fates(self, names: list[Name]) -> Fates:
        return Fates(self._store, self._clock_us, self._date_us, names)

    def _charge(self, steps: int) -> None:
        self._account.cost += steps * _STEP_COST

    def files(self, query: ListFiles, when: int | Partly) -> Pages:
        """List files as they were at a version."""
        store = self._store
        past = Past(self._store)
        at = when.when if isinstance(when, Partly) else when
        if error := past.nonexistent(at):
            return error
        left = VERSION_MAX if query.limit is None else query.limit
        start: bytes | None = b"" if query.start == query.prefix else path_of(query.start)
        if isinstance(when, int) and (gone := past.unknown(self._prefixes, at)):
            return gone
        while start is not None:
            files, start = past.page(self._prefixes, start, at, _STEPS, query.prefix if query.with_folders else None)
            del files[left:]
            left -= len(files)
            if not left:
                start = None
            # Versions may have been removed between two pages. Gaps never close, so one more check is enough.
            is_finished = start is None
            if is_finished and isinstance(when, int):
                gone = past.unknown(self._prefixes, at)
                if gone:
                    return gone
            self._charge(2 * _STEPS)
            found = {}
            if has_fates(store):
                fates = self._fates([name for name, _ in files])
                found = {name: fates.of(name, file.version) for name, file in files if file.version}
            yield FilePage([(name, store.dated(file)) for name, file in files], self._clock_us, found)
        return None

    def instant(self, query: FindInstant) -> Pages:
        """Find the last change up to a version or a date."""
        store = self._store
        past = Past(self._store)
        when = query.when.when if isinstance(query.when, Partly) else query.when
        is_date = query.is_date
        if not is_date and (error := past.nonexistent(when)):
            return error
        if isinstance(query.when, Partly) and query.is_prefix:
            return (yield from self._partly_known(when, is_date=is_date))
        gaps = past.gaps(self._prefixes, is_prefix=query.is_prefix)
        if gaps is None:
            is_now = not is_date and when == store.version
            return FoundInstant(Instant(store.version, store.date_us)) if is_now else Gone(store.version)
        if any(_is_between(when, start, end, is_date=is_date) for start, end in gaps):
            return Gone(max(gap.end.version for gap in gaps))
        last = yield from self._last_change([gap.end for gap in gaps], when, is_date=is_date)
        return past.unknown(self._prefixes, last.version, is_prefix=query.is_prefix) or FoundInstant(last)

    def _partly_known(self, when: int, *, is_date: bool) -> Pages:
        past = Past(self._store)
        named, nameless = past.all_gaps(self._prefixes)
        # The start of a gap is a change too. Before it, a file that was created then would seem known to be absent.
        edges = [edge for _, gap in (*named, *nameless) for edge in gap]
        last = yield from self._last_change(edges, when, is_date=is_date)
        for _, (start, end) in nameless:
            if _is_between(when, start, end, is_date=is_date) and end.version <= last.version:
                return Gone(end.version)  # A date before the rule must not pass for the state in which the rule began.
        unknown = None
        for result in past.unknown_files(self._prefixes, last.version):
            unknown = result
            self._charge(2 * _STEPS)
            yield _NO_VERSIONS
        return FoundInstant(last, unknown)

    def _last_change(self, edges: list[Instant], when: int, *, is_date: bool) -> Generator[VersionPage, None, Instant]:
        """Search the rows and the edges of gaps for the last change up to a version or a date."""
        last = max((edge for edge in edges if _position(edge, is_date=is_date) <= when), default=BEGINNING)
        for found in Past(self._store).changes_up_to(self._prefixes, when, is_date=is_date):
            last = max(last, found)
            self._charge(_STEPS)
            yield _NO_VERSIONS
        return last if is_date else last._replace(version=max(last.version, when))

    def preview(self, query: PreviewRule) -> Pages:
        """Count what a change of a rule would remove."""
        try:
            rule = rule_after(SetRule(query.name, query.state, query.age_us, query.versions), self._store)
        except Refused as refused:
            return refused.error
        steps = removed_by(rule, self._store, self._clock_us)
        versions = size_bytes = 0
        while some := self._scheduler.take(steps, _STEPS):
            for row in filter(None, some):
                versions += 1
                size_bytes += row.charged_bytes
            self._charge(len(some))
            yield _NO_VERSIONS
        return Removals(versions, size_bytes)

    def preview_undo(self, query: PreviewUndo, rights: Rights) -> Pages:
        """Say how to take back the changes in a period."""
        past = Past(self._store)
        begins_next = query.since == self._store.version + 1
        if not query.since_is_date and not begins_next and (error := past.nonexistent(query.since)):
            return error
        planner = Planner(self._store, query, self._prefixes, rights)
        steps = planner.plan()
        while some := self._scheduler.take(steps, _STEPS):
            self._charge(len(some))
            yield UndoPage([each for each in some if each is not None])
        yield UndoPage((), planner.scope)
        return None

    def changes(self, query: ListChanges, rights: Rights) -> Pages:
        """List the changes in a period."""
        lister = Lister(self._store, query, self._prefixes, rights, (self._clock_us, self._date_us))
        steps = lister.changes()
        while some := self._scheduler.take(steps, _CHANGES):
            self._account.cost += len(some) * _CHANGE_COST
            yield ChangePage([each for each in some if each is not None])
        yield ChangePage((), lister.scope)
        return None

    def rules(self, query: ListRules, rights: Rights) -> Pages:
        """List the rules. What is kept under a prefix is only revealed to those who may read all of it."""
        table = self._store.kept.rules
        prefixes = self._prefixes
        found = chain.from_iterable(chain(table.covering(each), table.within(each)) for each in prefixes)
        rules = map(self._with_usage, sorted({rule.prefix: rule for rule in found}.values()))
        lifecycles = sorted(each for each in table.lifecycles.items() if self._may_see(each[0]))
        settings = self._store.buckets.by_prefix
        public = sorted(
            (bucket, own)
            for bucket, own in settings.items()
            if (own.public or own.public_files or POLICY in own.documents) and self._may_see(bucket)
        )
        while some := self._scheduler.take(rules, _STEPS):
            self._charge(2 * len(some))
            if not query.with_protection:
                some = [rule._replace(protection=NO_RULE_PROTECTION) for rule in some]
            yield RulePage(RuleSet(some))
        for bucket, own in lifecycles:
            self._charge(len(own))
            yield RulePage(RuleSet((), {bucket: own}))
        for bucket, opened in public:  # The other settings are for admins.
            self._charge(len(opened.public) + len(opened.public_files))
            visible = opened.visible_with(rights)
            buckets = {bucket: visible.summary()} if visible else {}
            if not visible and POLICY in opened.documents:
                buckets = {bucket: _HIDDEN_POLICY}
            yield RulePage(RuleSet(buckets=buckets))  # Even an empty page lets other connections have their turns.
        return None

    def _may_see(self, bucket: Name) -> bool:
        return bucket.startswith(self._prefixes) or any(each.startswith(bucket) for each in self._prefixes)

    def _with_usage(self, rule: KeepRule) -> KeepRule:
        versions, size = self._store.kept.usage(rule.prefix) if rule.prefix.startswith(self._prefixes) else (0, 0)
        return rule._replace(kept_versions=versions, kept_bytes=size)


def _position(instant: Instant, *, is_date: bool) -> int:
    """Return the date or the version of an instant, whichever the query uses."""
    return instant.date_us if is_date else instant.version


def _is_between(when: int, start: Instant, end: Instant, *, is_date: bool) -> bool:
    return _position(start, is_date=is_date) <= when < _position(end, is_date=is_date)

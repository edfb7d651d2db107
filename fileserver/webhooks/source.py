"""Read changes and their details from a cluster, and refuse to go on if some could be missing unnoticed.

Watches and listings silently leave out what their user can't read, and another cluster's versions would make a position
skip files. So both conditions are checked around every connection and after every page.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Final

from fileserver.client import Client, ClientError, DeniedError
from fileserver.client.explicit_prefixes import starred
from fileserver.client.results import Change, ListedFile
from fileserver.client.selection.choosing import may_read_all
from fileserver.client.session import Reply, expect, run, status_in
from fileserver.client.watches.watch import Watcher
from fileserver.model.answers import CopyRecords, Details, EventPage, FoundVersion
from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import Version
from fileserver.model.names import text_of
from fileserver.model.queries import FindVersion, GetStatus, Info, ListCopyRecords, Log, Query
from fileserver.model.s3.version_ids import id_of
from fileserver.webhooks.backlog import CREATED, Event
from fileserver.webhooks.payloads import Description
from fileserver.webhooks.state_file import SavedPosition

_PAGE_FILES: Final = 5000
_WAIT_SECONDS: Final = 1.0


class WrongCluster(Exception):
    """The position doesn't belong to this cluster's versions."""


def now_us() -> int:
    """Return the local date."""
    return time.time_ns() // 1000


def current_state(client: Client, prefix: Name) -> SavedPosition:
    """Return the position that skips all changes so far. Raises ClientError."""
    _require_permission(client, prefix)
    with closing(client.watch(prefix, with_content=False)) as watch:
        return SavedPosition(status_in(run(client.session.call(GetStatus()))).cluster_id, watch.version)


def has_inherited_files(client: Client, prefix: Name) -> bool:
    """Return whether a prefix may have come from another cluster, with events that were still waiting there."""
    if all(file.path.endswith("/") for file in client.scan(prefix)):  # Folders' markers cause no events.
        return False
    status = status_in(run(client.session.call(GetStatus())))
    if status.last_restore or status.predecessors:
        return True
    copies = run(client.session.call(ListCopyRecords(with_changes=False, prefix=prefix)))
    return bool(expect(CopyRecords, copies).records)


def require_cluster(client: Client, cluster_id: str | None) -> None:
    """Raise WrongCluster if the client's last reply came from another cluster. An in-memory server has no id."""
    found = client.session.servers.cluster_id
    if found not in (None, cluster_id or ""):
        raise WrongCluster(f"the position belongs to the cluster {cluster_id}, but this one is {found}")


def _require_permission(client: Client, prefix: Name) -> None:
    if not run(may_read_all(client.session, prefix)):
        shown = text_of(prefix)
        permission = shlex.quote(text_of(starred(prefix)))
        raise DeniedError(
            f"the user can't read all of {shown}, so events would be missing: "
            f"sign in as one with `--read {permission}`, or grant that with `quintet-fs users change`, "
            "which also needs all the permissions that the user should keep"
        )


class Source:
    """The changes after a position. Its methods raise ClientError and WrongCluster, and can be repeated."""

    def __init__(self, client: Client, prefix: Name, state: SavedPosition) -> None:
        self._client: Final = client
        self._prefix: Final = prefix
        self._cluster_id: Final = state.cluster_id
        self._watcher: Final = Watcher(client.session, prefix, state.version, with_content=False)
        self._connection: int | None = None
        """The watcher's count of disconnections while it has the connection that `connect` has made."""
        self._is_checked = False

    @property
    def is_connected(self) -> bool:
        """Whether `receive` may be called. The watcher would otherwise reconnect by itself, without the checks."""
        return self._is_checked and self._connection == self._watcher.disconnections

    def connect(self) -> None:
        """Resume the watch."""
        watcher = self._watcher
        self._is_checked = False
        while self._connection != watcher.disconnections:
            self._check()
            watcher.is_loaded = True  # A change of permissions also ends a watch, so try the history first.
            run(watcher.start())
            if watcher.is_loaded:
                self._connection = watcher.disconnections
        self._check()
        self._is_checked = True

    def receive(self) -> tuple[list[Change], int]:
        """Wait briefly, and return the next changes with the version up to which they are complete."""
        feed = self._watcher.feed
        if not feed.changes:
            run(self._watcher.receive(self._watcher.driver.now() + _WAIT_SECONDS))
        self._require_same_cluster()
        changes = [feed.take() for _ in range(len(feed.changes))]
        assert feed.resume_after is not None, "the watch has begun"
        return changes, feed.resume_after

    def close(self) -> None:
        """End the watch."""
        self._watcher.close()

    def files(self) -> Iterator[ListedFile]:
        """Yield all files, holding only one page at a time."""
        after = b""
        while True:
            page = self._client.list(self._prefix, after=after, limit=_PAGE_FILES)
            self._check()
            yield from page
            if len(page) < _PAGE_FILES:
                return
            after = page[-1].name

    def describe(self, events: Sequence[Event]) -> list[Description]:
        """Look up the versions of some events. Another thread may call this."""
        replies = self._ask([FindVersion(it.name, it.version) for it in events])
        versions = {it: reply.version for it, reply in zip(events, replies, strict=True) if type(reply) is FoundVersion}
        # Deleting newer versions through S3 makes an old one current again, with the date and author of that change.
        found = {it: _from_version(it, each) for it, each in versions.items() if each.file.version == it.version}
        # Without a retention rule, only the history knows deletions and replaced versions.
        replaced = [it for it in events if it not in versions and it.kind == CREATED]
        replies = self._ask([Info(it.name, version=it.version) for it in replaced])
        for event, reply in zip(replaced, replies, strict=True):
            if isinstance(reply, Details):
                found[event] = Description(_date_of(reply.file) or event.seen_us, reply.file)
        undated = [it for it in events if it not in found]
        replies = self._ask([Log(it.version, it.version, it.name) for it in undated])
        for event, reply in zip(undated, replies, strict=True):
            found[event] = _from_log(event, reply, versions.get(event))
        return [found[each] for each in events]

    def _ask(self, queries: Sequence[Query]) -> list[Reply | ClientError]:
        replies = run(self._client.session.ask_all(queries))
        self._require_same_cluster()
        for reply in replies:
            if isinstance(reply, DeniedError):
                raise reply
        return replies

    def _check(self) -> None:
        try:
            _require_permission(self._client, self._prefix)
        finally:
            self._require_same_cluster()  # This explains a denial too.

    def _require_same_cluster(self) -> None:
        require_cluster(self._client, self._cluster_id)


def _from_version(event: Event, version: Version) -> Description:
    date_us = version.since_us or _date_of(version.file) or event.seen_us
    file = None if version.is_deletion else version.file
    version_id = "" if version.is_null else id_of(version)
    return Description(date_us, file, version_id, version.client.decode(errors="replace"))


def _from_log(event: Event, reply: Reply | ClientError, restored: Version | None) -> Description:
    date_us = event.seen_us
    match reply:
        case [EventPage(events=[logged]), *_]:
            # The log has the age in whole seconds, so for a change that was seen at once, that date is more exact.
            date_us = min(date_us, now_us() + logged.clock_us)
    if restored is None:
        return Description(date_us)
    return _from_version(event, restored)._replace(date_us=date_us, author="")


def _date_of(file: File) -> int:
    return max(file.modified_us, file.renamed_us)

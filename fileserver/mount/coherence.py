"""Keeps the nodes in step with the cluster: by a watch, and by asking about those that are stale."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterable
from typing import Final

from fileserver.client.errors import ClientError, DeniedError, GoneError
from fileserver.client.session import expect
from fileserver.client.watches.watch import Watcher
from fileserver.model.answers import EventPage
from fileserver.model.events import EventKind
from fileserver.model.files import FOLDER, File, Name
from fileserver.model.queries import Log
from fileserver.mount.interface import KernelCache, Process
from fileserver.mount.nodes import Node, NodeTable
from fileserver.mount.remote import Remote, RequestError, failure

_CONFIRM_SECONDS: Final = 1.0
"""How often the watch proves that it has missed nothing."""
_TRUST_SECONDS: Final = 5.0
"""How long caches are used without such a proof. An election takes less."""
_OVERDUE_SECONDS: Final = 0.01
"""The shortest wait for the end of that time, since timers and leases have different clocks."""


class Coherence:
    """Brings the changes of other machines to the nodes."""

    def __init__(
        self, remote: Remote, nodes: NodeTable, kernel: KernelCache, open_nodes: Callable[[], Iterable[Node]]
    ) -> None:
        self._open_nodes: Final = open_nodes
        self._remote: Final = remote
        self._nodes: Final = nodes
        self._answers: Final = nodes.answers
        self._kernel: Final = kernel
        self._watcher: Final = Watcher(
            remote.session, nodes.root.name, None, confirm_seconds=_CONFIRM_SECONDS, with_content=False
        )
        self._replacements = 0
        """The session's count for the cluster that the nodes describe."""
        remote.on_reply = self._notice_replacement
        self._settled = 0
        """The kernel has dropped what the events up to this version have outdated."""
        self._denial: tuple[str, float] | None = None
        """Why the watch was last denied, and `confirmed_at` at that time."""

    @property
    def confirmed_at(self) -> float:
        """When the watch last proved that the cluster works, on the clock of leases."""
        return self._watcher.feed.confirmed_at

    # Events

    async def start(self) -> None:
        """Begin to watch. Raises ClientError."""
        await self._watcher.start()
        self._answers.noticed_version = self._watcher.feed.position or 0
        self._answers.trusted_until = self._remote.driver.lease_time() + _TRUST_SECONDS

    def close(self) -> None:
        """Close the watch."""
        self._watcher.close()

    async def follow(self) -> None:
        """Pass on events until cancelled. Caches aren't used while the watch can't prove that it works."""
        driver = self._remote.driver
        answers = self._answers
        try:
            while True:
                try:
                    await self._watcher.receive(driver.now() + _CONFIRM_SECONDS)
                except ClientError as error:
                    if isinstance(error, DeniedError):
                        self._report_denial(error)
                    await driver.sleep(_CONFIRM_SECONDS)
                self._take_events()
                answers.trusted_until = max(answers.trusted_until, self.confirmed_at + _TRUST_SECONDS)
                self._update_trust()
        except Exception:
            self._nodes.doubt_all()  # An event may have been lost, and this may be called again.
            raise

    def _report_denial(self, error: DeniedError) -> None:
        """Say once why the whole folder is denied, since programs see only the error number."""
        denial = (str(error), self.confirmed_at)
        if denial != self._denial:
            self._denial = denial
            self._remote.report(f"calls fail with EACCES: {error}; check the user, and mount again if its token is new")

    async def end_trust_in_time(self) -> None:
        """Drop the caches whenever the proof is overdue, until cancelled. `follow` may be waiting for a server then."""
        driver = self._remote.driver
        while True:
            if self._nodes.is_trusted:
                seconds_left = self._answers.trusted_until - driver.lease_time()
                await driver.sleep(max(seconds_left, _OVERDUE_SECONDS))
            else:
                await driver.sleep(_CONFIRM_SECONDS)
            self._update_trust()

    def _update_trust(self) -> None:
        nodes = self._nodes
        was_trusted = self._nodes.is_trusted
        nodes.is_trusted = self._remote.driver.lease_time() < self._answers.trusted_until
        if was_trusted and not nodes.is_trusted:
            nodes.doubt_all()

    def _notice_replacement(self) -> None:
        """Start over as soon as a request meets another cluster. Later, that would fail the files opened meanwhile."""
        replacements = self._remote.session.servers.replacements
        if replacements != self._replacements:
            self._replacements = replacements
            self._nodes.start_over()
            self._doubt_all()

    def _doubt_all(self) -> None:
        self._nodes.doubt_all()
        self._answers.noticed_version = self._settled = 0  # This may be another cluster, with lower versions.

    def _take_events(self) -> None:
        self._notice_replacement()
        feed = self._watcher.feed
        is_current = self._watcher.replacements == self._replacements
        while feed.changes:
            change = feed.take()
            if change.what == "reset":
                self._doubt_all()
            elif is_current:
                self._nodes.notice(change.name, change.version, is_removal=change.what in ("delete", "expire"))
        if is_current and feed.position is not None:
            self._answers.noticed_version = max(self._answers.noticed_version, feed.boundary)

    async def catch_up(self, version: int) -> None:
        """Wait until no cache has anything that was outdated at a version."""
        if version <= self._settled:
            return
        self._take_events()
        # The watch says nothing if the missing versions belong to other folders.
        if version > self._answers.noticed_version:
            await self._read_log(version)
            self._answers.noticed_version = max(self._answers.noticed_version, version)
        for node in self._nodes.changing:
            if node.is_stale:
                self._nodes.invalidate(node)
        await self._kernel.settle()
        for node in [*self._open_nodes()]:
            if node.is_stale:
                await self.refresh(node)
            await self.show_size(node)
        self._settled = max(self._settled, version)

    async def show_size(self, node: Node) -> None:
        """Make sure that the kernel reads a file at least up to its known size.

        The kernel asks for the size at the end of a file. But it ignores the reply if anything is dropped meanwhile,
        and reports the old end.
        """
        changes = node.cached.changes
        drops = node.cached.drops
        if changes == node.cached.shown_changes:
            return
        size = self._nodes.size(node)
        if drops > node.cached.completed_drops:  # An old last page would show zeros after its former end.
            await self._kernel.settle()
            node.cached.completed_drops = max(node.cached.completed_drops, drops)
        self._kernel.drop_stat(node.number)  # Replies that are on their way may have a smaller size.
        self._kernel.extend(node.number, min(size, self._nodes.size(node)))
        node.cached.shown_changes = changes

    async def _read_log(self, version: int) -> None:
        try:
            pages = await self._remote.call(Log(self._answers.noticed_version + 1, version, self._nodes.root.name))
        except RequestError as error:
            if not isinstance(error.__cause__, GoneError):
                raise
            self._nodes.doubt_all()
            return
        for page in expect(list, pages):
            for event in expect(EventPage, page).events:
                is_removal = event.kind in (EventKind.DELETE, EventKind.EXPIRE)
                self._nodes.notice(event.name, event.version, is_removal=is_removal)

    # Questions

    async def enter(self, process: Process, *named: Node) -> None:
        """Make sure that nodes which a process has named are where the kernel thinks. Raises ESTALE and ENOENT."""
        for node in named:
            if node.is_stale:
                await self.refresh(node)
        # The kernel retries only once, so one error has to tell the process about all nodes.
        displaced = [node for node in named if self._nodes.is_news(node, process.pid)]
        if displaced:
            raise failure(errno.ESTALE)
        if any(node.is_gone for node in named):
            raise failure(errno.ENOENT)

    async def refresh(self, node: Node) -> None:
        """Fetch a node's current name and metadata. It may turn out to be gone."""
        nodes = self._nodes
        generation = nodes.generation
        name = node.name
        identity = node.identity
        file = None
        if name and name.startswith(nodes.root.name):
            file = await self._describe(node)
        if node is nodes.root:
            nodes.update(node, name, file or FOLDER, generation)
            return
        if identity:
            if file is not None and file.identity == identity:
                nodes.update(node, name, file, generation)
                return
            renamed = await self._remote.find(identity)
            if renamed is not None and self._may_become(node, renamed.name):
                nodes.update(node, renamed.name, renamed.file, generation)
                return
        if node.is_directory:
            # Other programs replace and remove markers without meaning to remove the directory. So it survives
            # while any file has its prefix, unless another node has taken the name.
            if file is None:
                file = await self._marker_if_any_file(name)
            if file is not None and nodes.named(name) in (node, None):
                nodes.update(node, name, file, generation)
                return
        nodes.lose(node)

    async def fetch_last_size(self, node: Node) -> None:
        """Ask the history for the size of a file that is gone. The kernel would cut reads off at a low guess."""
        found = await self._remote.read(node.name, 0, 1, node.file.version)
        if found is not None:
            file, _ = found
            self._nodes.correct_size(node, file)

    async def _describe(self, node: Node) -> File | None:
        """Return the file with a node's name. A user may pass through a directory without reading its marker."""
        try:
            return await self._remote.describe(node.name)
        except RequestError as error:
            if error.errno == errno.EACCES and node.is_directory and not node.identity:
                return None
            raise

    def _may_become(self, node: Node, name: Name) -> bool:
        """Return whether a node can follow its file. The watch doesn't reach beyond the mounted folder."""
        root = self._nodes.root.name
        return name.startswith(root) and name != root and name.endswith(b"/") == node.is_directory

    async def _marker_if_any_file(self, name: Name) -> File | None:
        listed = await self._remote.list(name, 1)
        if not listed:
            return None
        first_name, file = listed[0]
        return file if first_name == name else FOLDER

"""What uploads and downloads share: the two sides, running in parallel, and reporting."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import Final, Literal, Protocol, TypeAlias, TypeVar

import anyio
import attrs

from fileserver.client import BadRequestError, ClientError
from fileserver.client.core.pipelining import BATCH_COMMANDS_MAX, CONNECTIONS
from fileserver.client.sync.exclusions import Exclusions
from fileserver.client.sync.local import Directory, Tree
from fileserver.client.sync.paths import ancestors_of, is_directory, last_of
from fileserver.client.sync.remote import RemoteFile, SyncClient
from fileserver.model.errors import Reason

SMALL_BYTES: Final = 256 << 10
"""Files up to this size are held in memory and pipelined. Larger ones are streamed."""
_SMALL_TASKS: Final = CONNECTIONS * BATCH_COMMANDS_MAX
_LARGE_TASKS: Final = 4

Action: TypeAlias = Literal["put", "get", "delete"]
Item = TypeVar("Item")
Result = TypeVar("Result")


class Report(Protocol):
    """Is told what a transfer does. Paths are relative."""

    def expect(self, files: int, size_bytes: int) -> None:
        """Note how much there is to compare or transfer."""

    def advance(self, files: int, size_bytes: int) -> None:
        """Note that some of that is done."""

    def changed(self, action: Action, path: bytes, size_bytes: int) -> None:
        """Note a change that was made, or would be in a dry run."""

    def unchanged(self) -> None:
        """Note a file that is the same on both sides."""

    def failed(self, path: bytes, why: str) -> None:
        """Note what can't be transferred or deleted."""

    def warn(self, text: str) -> None:
        """Note something that the user should know, but that is no failure."""


@attrs.frozen
class Rules:
    """The options that say what is transferred."""

    deletes: bool = False
    is_dry_run: bool = False
    is_forced: bool = False
    allows_all_links: bool = False
    exclusions: Exclusions = attrs.Factory(Exclusions)


@attrs.frozen
class Transfer:
    """Both sides of a transfer, and its options."""

    client: SyncClient
    directory: Directory
    roots: Mapping[bytes, bytes]
    """The remote paths of what is transferred, by relative path: either the top alone, or entries of the top."""
    report: Report
    rules: Rules

    @property
    def prefix(self) -> bytes:
        """The remote file, or the innermost folder with all roots."""
        first, *others = self.roots.values()
        if not others:
            return first
        return next(folder for folder in ancestors_of(first) if all(each.startswith(folder) for each in others))

    def remote_path(self, path: bytes) -> bytes:
        """Return the whole remote path for a relative one."""
        root = self.root_of(path)
        return self.roots.get(root, root) + path[len(root) :]

    def root_of(self, path: bytes) -> bytes:
        """Return the root that a path belongs to."""
        return b"" if b"" in self.roots else path[: path.find(b"/") + 1] or path

    def is_excluded(self, path: bytes) -> bool:
        """Return whether a path is left alone. Patterns see a root under its name in the cluster."""
        if (root := self.root_of(path)) and root in self.roots:
            path = last_of(self.roots[root]) + path[len(root.removesuffix(b"/")) :]
        return path in self.rules.exclusions

    def local_files(self) -> Tree:
        """List the local side."""
        return self.directory.scan(self.roots, self.is_excluded)

    async def remote_files(self) -> dict[bytes, RemoteFile]:
        """List the remote side, with excluded files. Each root is listed at one instant."""

        async def listed(root: bytes) -> dict[bytes, RemoteFile]:
            if is_directory(root):
                return {root + path: file for path, file in (await self.client.tree(self.roots[root])).items()}
            file = await self.client.find(self.roots[root])
            return {} if file is None else {root: file}

        return {path: file for files in await gathered(listed, self.roots) for path, file in files.items()}

    async def for_each(self, sizes: Mapping[bytes, int], handle: Callable[[bytes, Meter], Awaitable[None]]) -> bool:
        """Handle files in parallel, and return whether all succeeded. Raises ClientError if the cluster fails."""
        self.report.expect(len(sizes), sum(sizes.values()))
        errors: list[ClientError] = []
        is_complete = True

        async def work(paths: Iterator[bytes]) -> None:
            nonlocal is_complete
            for path in paths:
                meter = Meter(self.report, sizes[path])
                try:
                    await handle(path, meter)
                except (OSError, ClientError) as error:
                    if isinstance(error, ClientError) and not _concerns_one_file(error):
                        errors.append(error)
                        tasks.cancel_scope.cancel()
                        return
                    self.report.failed(path, reason_for(error))
                    is_complete = False
                meter.finish()

        small = [path for path, size_bytes in sizes.items() if size_bytes <= SMALL_BYTES]
        large = [path for path, size_bytes in sizes.items() if size_bytes > SMALL_BYTES]
        async with anyio.create_task_group() as tasks:
            for paths, count in ((small, _SMALL_TASKS), (large, _LARGE_TASKS)):
                shared = iter(paths)
                for _ in range(min(count, len(paths))):
                    tasks.start_soon(work, shared)
        if errors:
            raise errors[0]
        return is_complete


def _concerns_one_file(error: ClientError) -> bool:
    return isinstance(error, OSError | BadRequestError) or Reason.CONTENT_DAMAGED.value in str(error)


class Meter:
    """Reports the progress of one file. What is sent again after a failure counts once."""

    def __init__(self, report: Report, size_bytes: int) -> None:
        self._report: Final = report
        self._size_bytes: Final = size_bytes
        self._position = 0

    def reach(self, position: int) -> None:
        """Note that the file has been transferred up to here."""
        if self._position < position <= self._size_bytes:
            self._report.advance(0, position - self._position)
            self._position = position

    def finish(self) -> None:
        """Note that nothing is left to do."""
        self._report.advance(1, self._size_bytes - self._position)


async def gathered(ask: Callable[[Item], Awaitable[Result]], items: Iterable[Item]) -> list[Result]:
    """Return the result for each item. The requests are pipelined, and the first ClientError is raised."""
    results: dict[int, Result] = {}
    errors: list[ClientError] = []
    numbered = [*enumerate(items)]
    shared = iter(numbered)

    async def work() -> None:
        try:
            for number, item in shared:
                results[number] = await ask(item)
        except ClientError as error:
            errors.append(error)
            tasks.cancel_scope.cancel()

    async with anyio.create_task_group() as tasks:
        for _ in range(min(_SMALL_TASKS, len(numbered))):
            tasks.start_soon(work)
    if errors:
        raise errors[0]
    return [results[number] for number, _ in numbered]


def reason_for(error: Exception) -> str:
    """Return the text of an error without a file name."""
    return str(getattr(error, "strerror", None) or error)

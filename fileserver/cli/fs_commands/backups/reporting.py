"""What ``backup``, ``restore`` and ``copy`` share: the progress bar, and the wording of results."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import TYPE_CHECKING, Final

from fileserver.cli.common import fail, interruptible, warn
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.terminal import is_terminal
from fileserver.client import BadRequestError, NotAppliedError, OutcomeUnknownError, UnreachableError
from fileserver.config import Address
from fileserver.host.process.exit_status import Exit
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.names import path_of, text_of
from fileserver.model.settings import ClusterSettings
from fileserver.store.formats.dumped_rows import row_named
from fileserver.store.tables.kept.dump_view import SEPARATOR

if TYPE_CHECKING:
    import rich.progress

_SHOWN_FILES: Final = 1000
_SHOWN_BYTES: Final = 1 << 20
"""The bar moves after this many files or bytes."""


def _rich_bar(what: str) -> rich.progress.Progress:
    from rich.console import Console  # noqa: PLC0415 - it takes time, and few commands need it
    from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn  # noqa: PLC0415

    columns = TextColumn("{task.description}"), BarColumn(), TextColumn("{task.fields[done]}"), TimeRemainingColumn()
    bars = Progress(*columns, console=Console(stderr=True), transient=True)
    bars.add_task(what, total=None, done="")
    return bars


class Bar:
    """A progress bar on standard error, if that is a terminal."""

    def __init__(self, what: str) -> None:
        self._bars: Final = _rich_bar(what) if is_terminal(sys.stderr) else None
        self.start(0)

    def start(self, files: int) -> None:
        """Expect this many files."""
        self.files = self.size_bytes = self._next_files = self._next_bytes = 0
        self.expected = files

    def add(self, size_bytes: int) -> None:
        """Count a file."""
        self.files += 1
        self.size_bytes += size_bytes
        if self._bars and (self.files >= self._next_files or self.size_bytes >= self._next_bytes):
            self._next_files = self.files + _SHOWN_FILES
            self._next_bytes = self.size_bytes + _SHOWN_BYTES
            done = f"{self.files:,} of {self.expected:,} files, {self.size_bytes / 1e6:,.0f} MB"
            self._bars.update(self._bars.task_ids[0], total=self.expected, completed=self.files, done=done)

    @contextmanager
    def shown(self) -> Iterator[None]:
        """Show the bar during the ``with`` block."""
        with interruptible(), self._bars or nullcontext():
            yield

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Hide the bar during the ``with`` block, since it would overwrite a prompt."""
        if self._bars:
            self._bars.stop()
        yield
        if self._bars:
            self._bars.start()


@contextmanager
def told_how_far(bar: Bar, targets: tuple[Address, ...] = ()) -> Iterator[None]:
    """Say so if only a part of the files has arrived, or if ``--to`` leads nowhere."""
    try:
        yield
    except BadRequestError as error:
        if not bar.expected or error.reason not in (Reason.CONTENT_TOO_LARGE, Reason.TOO_LARGE):
            raise
        raise BadRequestError(f"{error} (see max_file_bytes in the configuration of the other cluster)") from error
    except (NotAppliedError, OutcomeUnknownError) as error:
        if not bar.files:
            if isinstance(error, UnreachableError) and error.servers == targets:
                raise NotAppliedError(f"--to: {error}") from error
            raise
        raise OutcomeUnknownError(f"{error}: only about {bar.files:,} files are done; run the command again") from error


def fail_if_lost(lost: Sequence[Name], done: str) -> None:
    """Name the files that no server could read, and end with the status for a command that is partly done."""
    for name in lost:
        warn(
            f"{path_in_backup(name)}: not {done}, because its content is damaged and no running server has another copy"
        )
    if lost:
        advice = "start the servers that are down"
        if any(SEPARATOR not in name for name in lost):
            advice += ", or write the lost files again from an earlier backup"
        if purges := [_purge_command(name) for name in lost if SEPARATOR in name]:
            warn("a kept version can't be written again; if no server can still have a copy, remove it for good:")
            for command in purges:
                warn(f"  {command}")
        fail(f"{counted(len(lost), 'file')} couldn't be {done}: {advice}", Exit.PARTLY_DONE)


def _purge_command(dumped_name: Name) -> str:
    """Return the command that removes one kept version, and spares the file's other versions."""
    row = row_named(dumped_name)
    return command_line("purge", "--version", str(row.id), "--", text_of(row.name))


def warn_of_unverified(names: Collection[Name]) -> None:
    """Say which files follow the damage in a backup file that has no index."""
    if names:
        first = min(names, key=lambda name: (SEPARATOR in name, name))
        why = "this backup file has no index, so further damage would go unnoticed"
        warn(f"warning: {len(names):,} files and kept versions, from {path_in_backup(first)} on, are unverified: {why}")


def path_in_backup(name: Name) -> str:
    """Return the path of a file or a kept version, for messages."""
    name, is_kept, _ = name.partition(SEPARATOR)
    return text_of(path_of(name)) + (" (a kept version)" if is_kept else "")


def counted_settings(settings: ClusterSettings) -> str:
    """Count the users, quotas and rules, if any, in words that can follow other counts."""
    rule_set = settings.rule_set
    rules = len(rule_set.rules) + sum(map(len, rule_set.lifecycles.values()))
    counts = {
        "user": len(settings.users),
        "secret key": sum(1 for user in settings.users if user.key),
        "quota": len(settings.quotas),
        "rule": rules,
        "bucket configuration": len(rule_set.buckets),
        "certificate": sum(1 for domain in settings.domains if domain.key),
    }
    return "".join(f", {counted(count, what)}" for what, count in counts.items() if count)


def counted(count: int, what: str) -> str:
    """Return "1 file" or "1,200 files"."""
    return f"{count:,} {what}{'' if count == 1 else 's'}"

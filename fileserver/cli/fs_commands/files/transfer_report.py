"""What ``put`` and ``get`` print: changes, failures, a summary, and a progress bar on terminals."""

from __future__ import annotations

import json
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, TextIO

from fileserver.cli.common import discard_output, explain
from fileserver.cli.fs_commands.confirmation import confirm_loss
from fileserver.cli.terminal import is_terminal, one_line
from fileserver.client.transfer.report import Action

if TYPE_CHECKING:
    from rich.progress import Progress

_COUNTS: Final = ("transferred", "bytes", "unchanged", "deleted", "failed")


class PrintedReport:
    """A `Report` for people or, as JSON, for programs."""

    def __init__(self, *, lists: bool, as_json: bool, yes: bool = False, is_dry_run: bool = False) -> None:
        self._yes: Final = yes
        self._is_dry_run: Final = is_dry_run
        self.counts: Final = Counter[str]()
        self.paths_of: Callable[[bytes], tuple[bytes, bytes]] = lambda path: (path, path)
        """Returns the whole paths of source and target for a relative one."""
        self._lists: Final = lists
        self._as_json: Final = as_json
        self._failures: set[tuple[str, str]] = set()
        self._earlier_failures: set[tuple[str, str]] = set()
        self._bar: Progress | None = None
        self._files = self._done_files = 0
        self.shows_bar = is_terminal(sys.stderr)
        self.has_lost_output = False

    def expect(self, files: int, size_bytes: int) -> None:
        """Show a new bar."""
        self.hide_bar()
        if self.shows_bar and files:
            self._files = files
            self._done_files = 0
            self._bar = _new_bar()
            self._bar.add_task(f"0 of {files:,} files", total=size_bytes or None)
            self._bar.start()

    def advance(self, files: int, size_bytes: int) -> None:
        """Move the bar."""
        if (bar := self._bar) is not None:
            self._done_files += files
            bar.update(
                bar.task_ids[0], advance=size_bytes, description=f"{self._done_files:,} of {self._files:,} files"
            )

    def hide_bar(self) -> None:
        """Remove the bar, and restore the cursor."""
        bar = self._bar
        self._bar = None
        if bar is not None:
            bar.stop()

    def changed(self, action: Action, path: bytes, size_bytes: int) -> None:
        """Count a change, and list it if that was asked for."""
        if action == "delete":
            self.counts["deleted"] += 1
        else:
            self.counts["transferred"] += 1
            self.counts["bytes"] += size_bytes
        _, target = self.paths_of(path)
        if self._as_json:
            self._print_json(action=action, path=_text(target), size=size_bytes)
        elif self._lists:
            self._print(f"{action} {_text(target)}", sys.stdout)

    def unchanged(self) -> None:
        """Count a file that was skipped."""
        self.counts["unchanged"] += 1

    def failed(self, path: bytes, why: str) -> None:
        """Print a failure, unless the previous run had it too."""
        source_path, _ = self.paths_of(path)
        source = _text(source_path)
        failure = source, why
        if failure not in self._failures and failure not in self._earlier_failures:
            self.warn(f"{source}: {why}" if source else why)
            if self._as_json:
                self._print_json(action="fail", path=source, reason=why)
        self._failures.add(failure)
        self.counts["failed"] = len(self._failures)

    def warn(self, text: str) -> None:
        """Print a line on standard error."""
        self._print(text, sys.stderr)

    def confirm_loss(self, loss: str, paths: Sequence[str], remedy: str) -> None:
        """Ask, and exit unless the user accepts the loss."""
        question = "Delete it?" if len(paths) == 1 else "Delete them?"
        confirm_loss(one_line(loss, sys.stderr), question, yes=self._yes, is_dry_run=self._is_dry_run, remedy=remedy)

    def summarize(self, *, is_dry_run: bool) -> None:
        """Print the counts."""
        self.hide_bar()
        if self._as_json:
            self._print_json(action="summary", dry_run=is_dry_run, **{key: self.counts[key] for key in _COUNTS})
        else:
            self._print(self._totals(is_dry_run=is_dry_run), sys.stdout)

    def interrupted(self, advice: str, *, is_dry_run: bool) -> None:
        """Say what was done before a signal. Its handler calls this, so a stream may be in the middle of a write."""
        with suppress(OSError, RuntimeError):
            self.hide_bar()
            self.warn(f"interrupted after {self._totals(is_dry_run=is_dry_run)}; {advice}")
            if self._as_json:
                self.summarize(is_dry_run=is_dry_run)

    def _totals(self, *, is_dry_run: bool) -> str:
        counts = self.counts
        parts = [f"{counts['transferred']:,} transferred ({counts['bytes']:,} bytes)"]
        parts += [f"{counts[key]:,} {key}" for key in ("unchanged", "deleted", "failed") if counts[key]]
        return ", ".join(parts) + (" (dry run: nothing was changed)" if is_dry_run else "")

    def begin_run(self) -> None:
        """Count from zero again."""
        self.counts.clear()
        self._earlier_failures = self._failures
        self._failures = set()

    def _print_json(self, **values: object) -> None:
        self._print(json.dumps(values), sys.stdout)

    def _print(self, line: str, stream: TextIO) -> None:
        line = one_line(line, stream)
        if self._bar is not None and is_terminal(stream):
            self._bar.console.out(line, highlight=False)
            return
        try:
            print(line, file=stream, flush=True)
        except OSError as error:  # The transfer has to go on, and mustn't take this for the failure of a file.
            if stream is sys.stdout:
                discard_output()
                if not isinstance(error, BrokenPipeError):  # A reader such as `head` may exit.
                    self.has_lost_output = True
                    self.warn(f"the output is incomplete: {explain(error)}")


def _text(path: bytes) -> str:
    return path.decode("utf-8", "backslashreplace")


def _new_bar() -> Progress:
    from rich import console, progress  # noqa: PLC0415 - it takes time, and only terminals need it

    return progress.Progress(
        progress.TextColumn("{task.description}"),
        progress.BarColumn(),
        progress.DownloadColumn(),
        progress.TransferSpeedColumn(),
        progress.TimeRemainingColumn(),
        console=console.Console(stderr=True),
        transient=True,
        redirect_stdout=False,
        redirect_stderr=False,
    )

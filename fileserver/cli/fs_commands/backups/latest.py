"""Keeps ``restore DIR/latest`` from loading an outdated backup, or that of a rebuilt or a staging cluster."""

from __future__ import annotations

import shlex
from contextlib import suppress
from pathlib import Path

from fileserver.backup.manifest import summary_of
from fileserver.backup.series import LATEST, Series
from fileserver.backup.sources import opened
from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.confirmation import confirm_loss


def check_latest(path: Path, *, is_check: bool, is_full: bool, yes: bool, is_dry_run: bool) -> None:
    """Ask or exit if a path is ``latest``, and the user may mean another backup. Raises BadBackup."""
    doubt = _doubt_about(path, is_full=is_full and not is_check)
    if doubt is None:
        return
    if is_check:
        warn(f"warning: {doubt}")
        return
    remedy = "name the directory of the backup that you want"
    with opened(path, salvages=True) as source:
        is_empty = source.has_only_empty_folders()
    if is_empty:
        fail(f"nothing was restored, because {path} contains nothing but empty folders; {doubt}: {remedy}")
    confirm_loss(doubt, f"Restore {LATEST} anyway?", yes=yes, is_dry_run=is_dry_run, remedy=remedy)


def _doubt_about(path: Path, *, is_full: bool) -> str | None:
    summary = summary_of(path) if path.name == LATEST else None
    if summary is None:
        return None
    chosen = path.parent / path.resolve().name
    series = Series(path.parent, warn)
    meaning = f"{LATEST} is {shlex.quote(str(chosen))}"
    with suppress(OSError):  # The user may be allowed to read only this backup.
        if newer := series.newer_than(chosen, summary):
            return f"{meaning}, but {shlex.quote(str(newer))} has newer data, or that of another cluster"
        if is_full and (other := series.of_other_cluster(summary)):
            return f"{meaning}, but {shlex.quote(str(other))} is a backup of another cluster"
    return None

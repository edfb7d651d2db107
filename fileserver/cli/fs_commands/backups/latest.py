"""Keeps ``restore DIR/latest`` from loading the backup of a rebuilt cluster instead of the lost one's."""

from __future__ import annotations

import sys
from contextlib import suppress
from pathlib import Path

import click

from fileserver.backup.manifest import summary_of
from fileserver.backup.series import LATEST, Series
from fileserver.backup.sources import opened
from fileserver.cli.common import fail, warn
from fileserver.cli.terminal import is_terminal
from fileserver.store.tables.kept.dump_view import SEPARATOR


def check_latest(path: Path, *, is_only_read: bool) -> None:
    """If a path is ``latest`` and another backup has a higher version, warn, ask or exit. Raises BadBackup."""
    summary = summary_of(path) if path.name == LATEST else None
    if summary is None:
        return
    version = 0
    highest = None
    with suppress(OSError):  # The user may be allowed to read only this backup.
        version, highest = Series(path.parent, warn).highest()
    if version <= summary.version:
        return
    chosen = path.parent / path.resolve().name
    doubt = "so it may be of an abandoned, a new or another cluster"
    warn(f"warning: {highest} has version {version}, but {LATEST} is {chosen} with only {summary.version}, {doubt}")
    if is_only_read:
        return
    advice = f"name the backup's own directory, such as {highest}"
    if _has_only_empty_folders(path):
        fail(f"nothing was restored, because {path} contains nothing but empty folders: {advice}")
    if is_terminal(sys.stdin) and not click.confirm(f"Restore {chosen} anyway?", err=True):
        fail(f"nothing was restored: {advice}")


def _has_only_empty_folders(path: Path) -> bool:
    with opened(path, salvages=True) as source:
        names = (name for page in source.outline().pages() for name, _ in page.files)
        return all(name.partition(SEPARATOR)[0].endswith(b"/") for name in names)

"""The questions that ``bin/fs copy`` asks before it overwrites or deletes files in the target."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final, NamedTuple

from fileserver.backup.standby.losses import Concern
from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.backups.reporting import counted, path_in_backup
from fileserver.cli.fs_commands.confirmation import can_ask, confirm, confirm_loss
from fileserver.cli.terminal import one_line
from fileserver.host.process.exit_status import Exit
from fileserver.model.files import Name

_NAMED_FILES_MAX: Final = 10
# A reverse copy of everything would overwrite the source's own newer files.
_SAVE_FIRST: Final = "first save those that you need from the target with get"


class _Prompt(NamedTuple):
    finding: str
    question: str
    remedy: str


_PROMPTS: Final = {
    Concern.EMPTY_SOURCE: _Prompt(
        "the source has no files and may be empty or new, so --delete removes {files} from the target",
        "Empty the target?",
        "check PREFIX, and whether --servers and --to are swapped; if it may be empty, keep a placeholder file in it",
    ),
    Concern.NEWER_BACKUP: _Prompt(
        "the target was restored from a backup, and this discards its newer version of {files}",
        "Discard these versions?",
        _SAVE_FIRST,
    ),
    Concern.CHANGED: _Prompt(
        "this discards the target's changes to {files} that the source lacks", "Discard these changes?", _SAVE_FIRST
    ),
    Concern.FOREIGN: _Prompt(
        "--delete removes {files} that never came from this source", "Delete these files?", _SAVE_FIRST
    ),
    Concern.PREEXISTING: _Prompt(
        "this first copy overwrites {files} in the target", "Overwrite these files?", _SAVE_FIRST
    ),
    Concern.UNEXPLAINED: _Prompt(
        "the clusters differ in {files}, and the target has no record of who changed what, so either side may be newer",
        "Overwrite or delete these files in the target? Agree if nobody wrote there.",
        "if somebody wrote there, first copy back only those that are newer in the target",
    ),
    Concern.MISSING: _Prompt(
        "the target is missing {files}, and its history can't rule out a deletion there",
        "Copy these files? Agree if the target is new.",
        "if they were deleted on purpose, delete them in the source first",
    ),
}


def ask(
    names: Sequence[Name], concern: Concern, *, yes: bool, is_dry_run: bool = False, has_begun: bool = False
) -> None:
    """Exit unless the user agrees to change these files in the target. A mere doubt doesn't stop a script."""
    prompt = _PROMPTS[concern]
    listed = ", ".join(one_line(path_in_backup(name), sys.stderr) for name in names[:_NAMED_FILES_MAX])
    if len(names) > _NAMED_FILES_MAX:
        listed += f" and {len(names) - _NAMED_FILES_MAX:,} more, which --check lists"
    finding = f"{prompt.finding.format(files=counted(len(names), 'file'))} ({listed})"
    if not concern.is_loss:
        if can_ask() and not (yes or is_dry_run):
            warn(f"{finding}; {prompt.remedy}")
            confirm(prompt.question)
    elif has_begun and not yes:  # A refusal would claim that nothing was changed.
        fail(f"the copy stopped partway, because a cluster has changed: if it goes on, {finding}", Exit.PARTLY_DONE)
    else:
        confirm_loss(
            finding,
            prompt.question,
            yes=yes,
            is_dry_run=is_dry_run,
            remedy=prompt.remedy,
            remedy_needs_yes=prompt.remedy == _SAVE_FIRST,
        )

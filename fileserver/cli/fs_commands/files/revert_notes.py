"""The notes that ``revert`` and ``undo`` print about expiry, locks and losses, and about how to take them back."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.confirmation import confirm_loss
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.fs_commands.spelling import shown
from fileserver.client import Client, ClientError
from fileserver.client.file_revert import describe_files, describe_loss
from fileserver.client.history.changes import Mistake
from fileserver.client.session import run
from fileserver.client.undo.inverse import inverses_of
from fileserver.client.undo.planning import MAY_BE_ONLY_COPY
from fileserver.model.names import text_of


def report_permanent(names: Sequence[bytes], verb: str) -> None:
    """Name the files that may have lost their expiry."""
    if names:
        warn(f"{verb} without an expiry: {shown(describe_files(names), sys.stderr)}; use touch to set one")


def report_deadlines(names: Sequence[bytes]) -> None:
    """Name the files that may have gained an expiry."""
    if names:
        files = shown(describe_files(names), sys.stderr)
        warn(f"will expire, but may have been permanent then: {files}; use touch to change that")


def report_expired(names: Sequence[bytes]) -> None:
    """Name the files that don't come back because they have expired."""
    if names:
        files = shown(describe_files(names), sys.stderr)
        warn(f"expired, so not brought back: {files}; to recover such a file, revert it by name or use get --at")


def report_conflicts(conflicts: Mapping[bytes, str]) -> None:
    """Name the files that are in the way, and say why."""
    for name, why in sorted(conflicts.items()):
        warn(f"left alone: {shown_name(name)}: {shown(why, sys.stderr)}")


def report_only_copies(names: Sequence[bytes]) -> None:
    """Name the possible only copies, which stay."""
    for name in names:
        warn(f"not changed: {shown_name(name)}: {MAY_BE_ONLY_COPY}")


def report_blocked(names: Sequence[bytes], command: str = "revert") -> None:
    """Name the files that don't come back because of a lock."""
    if names:
        files = shown(describe_files(names), sys.stderr)
        advice = f"wait for its release, or delete the lock with rm if its holder has stopped, and {command} again"
        warn(f"not brought back, because a lock is in the way: {files}; {advice}")


def confirm_removal(lost: Sequence[bytes], question: str, *, yes: bool, is_dry_run: bool) -> None:
    """Ask before the current content of some files is removed for good."""
    if lost:
        loss = shown(describe_loss(lost), sys.stderr)
        remedy = "first set a retention rule for its folder with keep"
        confirm_loss(loss, question, yes=yes, is_dry_run=is_dry_run, remedy=remedy)


def advice_to_undo(client: Client, name: bytes, transactions: Sequence[int], count: int) -> str:
    """Return the advice to run the commands that take back some transactions, which have changed ``count`` files."""
    if transactions:
        with suppress(ClientError):  # The changes are made, and the exit status must say so.
            inverses = run(inverses_of(client.session, name, transactions, count))
            if not inverses:
                return "that can't be undone, because no rule has kept all that it replaced, nor has the history"
            return f"to undo that, run {' && '.join(map(_command_for, inverses))}"
    return f"to undo that, look up its version with {command_line('log')}, and pass that to undo"


def _command_for(mistake: Mistake) -> str:
    options = ["--since", str(mistake.since), "--until", str(mistake.until)]
    if mistake.by is not None:
        options.append(f"--by={shown_name(mistake.by)}")
    path = shown_name(mistake.name)
    words = (*options, "--", path) if path.startswith("-") else (path, *options)
    return command_line("undo", *words)


def shown_name(name: bytes) -> str:
    """Return a name for a note on standard error."""
    return shown(text_of(name), sys.stderr)

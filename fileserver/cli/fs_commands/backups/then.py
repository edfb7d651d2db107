"""``backup --then``: run the user's command in a new backup.

The command may contain a secret, so no message quotes it.
"""

from __future__ import annotations

import os
import re
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from fileserver.backup.archive import BadBackup
from fileserver.backup.series import LATEST, Saved
from fileserver.backup.sources import DirectorySource
from fileserver.cli.common import explain, interruptible, warn
from fileserver.cli.fs_commands import lock_guard
from fileserver.cli.fs_commands.backups.reporting import counted
from fileserver.host.process.caller_environment import caller_environment
from fileserver.local_cluster.registry import BACKUP_JOB_DIRECTORY
from fileserver.platforms import support

_is_credential: Final = re.compile(r"QUINTET_(\w*(TOKEN|SECRET)\w*|USER|CERT|KEY)").fullmatch
_STANDARD_ERROR: Final = 2
_CLEANUP_SECONDS: Final = 10
"""How long an interrupted command gets before SIGKILL, for example to unlock a repository."""


def run_in(saved: Saved, command: str, *, may_use_stdout: bool) -> tuple[str, bool]:
    """Run a shell command in a backup. Return why it has failed, if it has, and whether the backup is still intact."""
    if _is_empty(saved.path):  # Off site, it would replace the backups that a rebuilt cluster is waiting for.
        warn("the command of --then wasn't run, because the backup is empty: it has nothing but empty folders")
        return "", True
    if saved.awaits_restore:  # Off site, this backup would pass for the latest one.
        return "the command of --then wasn't run, because the cluster is new and has no files: restore it first", True
    if saved.is_latest_stale:  # A command that goes through latest would succeed in sending an old backup.
        return f"the command of --then wasn't run, because {LATEST} doesn't lead to the new backup", True
    unreliable = _changed_files(saved.path)  # Some file systems don't keep modification times.
    try:
        status = _run(command, saved.path, None if may_use_stdout else _STANDARD_ERROR)
    except OSError as error:
        return f"the command of --then can't be started: {explain(error)}", True
    if changed := _changed_files(saved.path) - unreliable:
        what = f"{counted(len(changed), 'file')} of {saved.path}, such as {os.fsdecode(min(changed))}"
        advice = "let it only read them, and run restore --check on the earlier backups, which share their content"
        return f"the command of --then has changed or removed {what}: {advice}", False
    if status:
        how = f"exited with {status}" if status > 0 else f"was killed by signal {-status}"
        return f"the command of --then {how}: {saved.path} is complete, but doesn't count as the last backup", True
    return "", True


def _is_empty(backup: Path) -> bool:
    try:
        with closing(DirectorySource(backup)) as source:
            return source.has_only_empty_folders()
    except (BadBackup, OSError):
        return False


def _run(command: str, directory: Path, stdout: int | None) -> int:
    """Return the command's status. It stays in this process group, so that it can ask for a password on a terminal."""
    has_proc = not support.needs_linux("/proc")
    unrelated = lock_guard.descendants() if has_proc else {}  # A shell may have started these before this program.
    environment = _environment() | {"PWD": os.path.abspath(directory)}
    arguments = ["/bin/sh", "-c", "--", command]
    shell = None
    with interruptible(), ExitStack() as stack:
        try:  # On a busy machine, the command may be running before `Popen` returns.
            shell = stack.enter_context(subprocess.Popen(arguments, cwd=directory, env=environment, stdout=stdout))
            return shell.wait()
        except KeyboardInterrupt:
            if has_proc:  # A shell doesn't forward signals.
                lock_guard.end_descendants(lock_guard.now() + _CLEANUP_SECONDS, os.getpgrp(), unrelated)
            elif shell is not None:
                shell.terminate()
            raise


def _environment() -> dict[str, str]:
    environment = {name: value for name, value in caller_environment().items() if not _is_credential(name)}
    if environment.get("XDG_CONFIG_HOME") == BACKUP_JOB_DIRECTORY:  # Other programs can't keep their settings there.
        del environment["XDG_CONFIG_HOME"]
    return environment


def _changed_files(backup: Path) -> set[bytes]:
    """Return the files whose type, size or time differs from the manifest, or the manifest if it is unreadable."""
    try:
        with closing(DirectorySource(backup)) as source:
            return {record.path for _, record in source.manifest.records() if not source.is_intact(record)}
    except (BadBackup, OSError):
        return {b"manifest"}

"""Executes ``mv``, ``cp`` and ``rm``.

Each first lists all that it will do, so that it can refuse an impossible request before anything is changed.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Sequence
from contextlib import suppress
from itertools import groupby
from operator import attrgetter
from typing import Final, Literal, TypeAlias

from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.files.listing import print_line, report_missing
from fileserver.cli.fs_commands.files.selection import Finder, SelectedFiles, plain_names
from fileserver.cli.fs_commands.json_output import print_json
from fileserver.cli.fs_commands.spelling import shown
from fileserver.client import BadRequestError, Client, ClientError, DeniedError, NoSuchFileError, VersionError
from fileserver.client.errors import LockHeldError
from fileserver.client.selection.choosing import select
from fileserver.client.selection.nearby import Nearby, list_nearby
from fileserver.client.selection.prefix_parts import deleting_parts
from fileserver.client.session import run
from fileserver.host.process.exit_status import Exit
from fileserver.model.commands import BY_PREFIX_FILES_MAX, Command, Copy, Delete, Proposal, Rename
from fileserver.model.errors import Reason
from fileserver.model.locks.lock_marks import is_announcement

TRANSACTION_FILES: Final = 500
"""The files in one transaction."""
_REFUSALS: Final = (BadRequestError, LockHeldError, NoSuchFileError)
"""After these errors a transaction has changed nothing, and a part of it may succeed."""

Action: TypeAlias = Literal["move", "copy", "delete"]


class BulkJob:
    """One run of a command."""

    def __init__(self, client: Client, action: Action, is_dry_run: bool, as_json: bool) -> None:
        self.near_sources = Nearby()
        """What `select` has listed."""
        self._client: Final = client
        self._action: Final = action
        self._is_dry_run: Final = is_dry_run
        self._as_json: Final = as_json
        self._may_be_missing = False
        self._are_files_vanishing = False
        self._done: Final[list[tuple[bytes, bytes]]] = []
        self._exit_status = Exit.OK

    def select(self, names: Sequence[bytes], *finders: Finder, may_be_missing: bool = False) -> list[SelectedFiles]:
        """Return what the first successful finder finds for each name. Report missing ones, and go on."""
        self._may_be_missing = may_be_missing
        self.near_sources = run(list_nearby(self._client.session, names))
        exists = plain_names(self._client, names, self.near_sources) if len(names) > 1 else {}
        selections = []
        for name in names:
            if name in exists:
                found = SelectedFiles(name, [name]) if exists[name] else None
            else:
                found = next(filter(None, (find(self._client, name) for find in finders)), None)
            if found:
                selections.append(found)
            else:
                self._report_missing(name)
        return selections

    def run(self, selections: Sequence[SelectedFiles]) -> None:
        """Make the changes, and end the program."""
        try:
            self._execute(selections)
        except ClientError as error:
            if not self._done:
                raise
            with suppress(OSError):
                self._list_done()
            total = sum(len(each.names) for each in selections)
            fail(f"only {len(self._done):,} of {total:,} files are done: {error}", Exit.PARTLY_DONE)
        self._list_done()
        sys.exit(self._exit_status)

    def _execute(self, selections: Sequence[SelectedFiles]) -> None:
        if self._is_dry_run:
            for each in selections:
                locks = self._locks_to_skip(each)
                self._done.extend((name, new) for name, new in each.pairs() if name not in locks)
            return
        for are_folders, group in groupby(selections, attrgetter("is_folder")):
            if are_folders:
                for selection in group:
                    self._execute_folder(selection)
            else:
                pairs = [pair for each in group for pair in each.pairs()]
                for start in range(0, len(pairs), TRANSACTION_FILES):
                    self._change_files(pairs[start : start + TRANSACTION_FILES])

    def _change_files(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        """Change files with the outcome of doing so in turn: report the missing ones, and stop at any other error."""
        try:
            self._commit(pairs)
        except ClientError as error:
            if len(pairs) == 1 and isinstance(error, NoSuchFileError):
                ((name, _),) = pairs
                self._report_missing(name)
            elif len(pairs) > 1 and error.reason is Reason.ALLOWANCE_USED_UP:
                for pair in pairs:
                    self._change_files([pair])
            elif len(pairs) > 1 and isinstance(error, _REFUSALS):
                middle = len(pairs) // 2
                self._change_files(pairs[:middle])
                self._change_files(pairs[middle:])
            else:
                raise

    def _execute_folder(self, selection: SelectedFiles) -> None:
        pairs = [*selection.pairs()]
        try:
            self._change_folder(selection, pairs)
        except LockHeldError:
            locks = self._locks_to_skip(selection)
            if not locks:
                raise
            done = {*self._done}
            self._change_by_names([pair for pair in pairs if pair[0] not in locks and pair not in done])
        except ClientError as error:
            if error.reason is not Reason.ALLOWANCE_USED_UP:
                raise
            warn(f"disk space is short, so the files in {selection.prefix.decode()} are done one at a time")
            self._change_singly(pairs)

    def _locks_to_skip(self, selection: SelectedFiles) -> set[bytes]:
        """Return the locks that ``rm -r`` leaves in a folder, with their queues. One may be the calling job's own."""
        if self._action != "delete" or not selection.is_folder:
            return set()
        skipped = run(select(self._client.session, selection.prefix)).skipped
        return {name for name, file in skipped.items() if not is_announcement(file)}

    def _change_folder(self, selection: SelectedFiles, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        if self._action == "copy" or len(pairs) > BY_PREFIX_FILES_MAX:
            if len(pairs) > BY_PREFIX_FILES_MAX:
                warn(f"{selection.prefix.decode()} has {len(pairs):,} files: they are done in parts, not all at once")
            if self._action == "delete":
                self._delete_by_prefixes(selection, pairs)
            else:
                self._change_by_names(pairs)
        else:
            if self._action == "move":
                self._client.rename_all(selection.prefix, selection.target, allow_loss=True)  # `mv` has asked.
            else:
                self._client.delete_all(selection.prefix)
            self._done.extend(pairs)

    def _delete_by_prefixes(self, selection: SelectedFiles, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        """Delete the listed files of a large folder. Where the cluster refuses their prefixes, name them."""
        start = 0
        for part in deleting_parts(selection.names, selection.newest):
            own = pairs[start : start + part.count]
            start += part.count
            try:
                run(self._client.session.call(Proposal(tuple(part.commands), is_transaction=True)))
            except ClientError as error:
                is_refused = isinstance(error, (*_REFUSALS, DeniedError, VersionError))
                if not is_refused and error.reason is not Reason.ALLOWANCE_USED_UP:
                    raise
                self._change_by_names(own)
            else:
                self._done.extend(own)

    def _change_by_names(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        for start in range(0, len(pairs), TRANSACTION_FILES):
            self._change(pairs[start : start + TRANSACTION_FILES])

    def _change_singly(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        """Change the remaining files in turn, so that the server knows how much space is left for each kept version."""
        done = {*self._done}
        for pair in pairs:
            if pair not in done:
                self._change([pair])

    def _change(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        """Change files of a folder, except for those that have gone since they were listed."""
        if not self._are_files_vanishing:
            with suppress(NoSuchFileError):
                self._commit(pairs)
                return
            if len(pairs) == 1:
                return
            # One missing file aborts a whole transaction, and more may expire before each further attempt.
            self._are_files_vanishing = True
        errors = run(self._client.session.change_each([self._command_for(name, new) for name, new in pairs]))
        self._done.extend(pair for pair, error in zip(pairs, errors, strict=True) if error is None)
        for error in errors:
            if error is not None and not isinstance(error, NoSuchFileError):
                raise error

    def _commit(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        commands = tuple(self._command_for(name, new) for name, new in pairs)
        run(self._client.session.call(Proposal(commands, is_transaction=True)))
        self._done.extend(pairs)

    def _command_for(self, name: bytes, new: bytes) -> Command:
        match self._action:
            case "delete":
                return Delete(name)
            case "move":
                return Rename(name, new)
            case "copy":
                return Copy(name, new)

    def _list_done(self) -> None:
        """List the changes if that was asked for. This comes last, so that a closed pipe can't interrupt them."""
        if not (self._as_json or self._is_dry_run):
            return
        for name, new in self._done:
            names = {"name": name} if self._action == "delete" else {"name": name, "target": new}
            if self._as_json:
                print_json(action=self._action, **names)
            else:
                print_line(f"{self._action} {_shown_names([*names.values()])}")

    def _report_missing(self, name: bytes) -> None:
        if not self._may_be_missing:
            report_missing(name)
            self._exit_status = Exit.NO_SUCH_FILE


def _shown_names(names: Sequence[bytes]) -> str:
    """Return names in one line. On a terminal they can contain spaces, so they are quoted there."""
    texts = [name.decode() for name in names]
    return " ".join(text if shown(text) == text else shlex.quote(shown(text)) for text in texts)

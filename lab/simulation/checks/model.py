"""A second, simpler store, which computes what the files must be after each entry of the log.

It follows the documentation and ignores speed. This module executes entries and proposals: expiry, retries,
permissions, quotas and stagings. The state is in ``model_state``, and the commands are in ``writing``, ``renaming``,
``reverting``, ``purging``, ``multipart``, ``locking`` and ``protecting``. ``marks`` says which versions are locks,
and ``net`` which ones the safety net may have. They all describe today's behaviour.

It shares only the model's types and the decoding of batches with the product. Simulated servers check that each batch
decodes to what they have put into it, and the consistency checker compares that with what clients have sent.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping, Sequence
from io import BytesIO
from itertools import repeat
from typing import TypeAlias

import attrs

from fileserver.model import commands as c
from fileserver.model.access.users import ANONYMOUS
from fileserver.model.commands import ANY_VERSION, Aborted, Command, Proposal, name_in
from fileserver.model.errors import (
    DENIED,
    NOT_FOUND,
    OVER_QUOTA,
    OVER_QUOTA_KEPT,
    STAGING_LOST,
    Error,
    Invalid,
    OutcomeUnknown,
    Reason,
    WrongVersion,
)
from fileserver.model.events import EventKind
from fileserver.model.keeping.kept import RuleState
from fileserver.model.keeping.lifecycle import lifecycle_checksum, parse_lifecycle
from fileserver.model.values import replace
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.formats.batches import decode_batch
from lab.simulation.checks import locking, multipart, purging, renaming, reverting, writing
from lab.simulation.checks.file_state import NEVER_WAS
from lab.simulation.checks.kept import Effect
from lab.simulation.checks.locking import LockingCommand
from lab.simulation.checks.model_state import Draft, ModelState, Outcome, Step, whole_seconds
from lab.simulation.checks.requests import KeptCommand, ProtectingCommand, UploadCommand, Violation, bytes_in
from lab.simulation.checks.writing import FileChange, refusal

_Housekeeping: TypeAlias = (
    c.Checkpoint
    | c.ReportDigest
    | c.Compact
    | c.Seal
    | c.Unseal
    | c.NoteErased
    | c.ConfirmMemory
    | c.KeepReceipt
    | c.TrimNet
    | c.NoteUse
)
_UserCommand: TypeAlias = c.SetUser | c.Grant | c.ExpireUser | c.ReplaceSecret | c.RevokeSecrets | c.RemoveUser
IDLE_SECONDS = 20
"""When simulated servers drop a staging that gets no further piece."""
RENAMES_FOLLOWED = 16
CLIENT_REMEMBERED_US = 3_600_000_000


@attrs.frozen(slots=True)
class Applied:
    """A proposal and its outcome."""

    index: int
    proposal: Proposal
    """With the content of its upload, if that was complete."""
    outcome: Outcome
    client: bytes
    """The name under which it is recorded."""
    is_repetition: bool
    """Whether a change was sent again, and changed nothing."""
    receipt: bytes | None = None
    """What the store returns instead of the outcome, if the idempotency key was used before."""

    @property
    def result(self) -> int | Error:
        """The outcome, without the position in a transaction."""
        return self.outcome.error if isinstance(self.outcome, Aborted) else self.outcome


class FilesModel(ModelState):
    """See the module's docstring."""

    def __init__(self, promised: Mapping[tuple[int, int], bytes] = {}) -> None:
        """Begin with no files at version 0. ``promised`` has the bytes that uploads have sent, by size and checksum."""
        super().__init__()
        self._promised = promised
        self._staged: dict[tuple[int, int], tuple[c.StagePiece | c.StageBlob, ...]] = {}
        self._staged_at_us: dict[tuple[int, int], int] = {}
        """When each staging got its last piece."""
        self.expired_stagings: set[tuple[int, int]] = set()
        self._clients: dict[tuple[bytes, bytes], tuple[int, Outcome, int]] = {}
        """The number, outcome and time of each client's last change, by its user and its own name."""
        self._receipts: dict[tuple[bytes, bytes], tuple[bytes, int]] = {}
        """The note and outcome of the first success, by user and idempotency key. No run outlasts a key."""
        self._least_date_offset_us = 0

    @property
    def passed_date_us(self) -> int:
        """The date if all its leaps were mistakes. Servers doubt a leap for an hour, and no run is that long."""
        return self.clock_us + self._least_date_offset_us

    def advance(self, index: int, clock_us: int) -> None:
        """Advance the time, and let files expire. Time never goes back."""
        self.index = index
        self.draft = Draft()
        self.clock_us = max(self.clock_us, clock_us)
        self.leases.advance(self.clock_us)
        self.users.advance(self.clock_us)
        for key in [*self._staged]:
            if self._staged_at_us[key] + IDLE_SECONDS * 1_000_000 <= self.clock_us:
                del self._staged[key]
                self.expired_stagings.add(key)
        if any(upload.deadline_us <= self.clock_us for upload in self.uploads.values()):
            self.uploads = {key: each for key, each in self.uploads.items() if each.deadline_us > self.clock_us}
            self._past_uploads.append((index, self.uploads))
        if not self.expiring:
            return
        due = [name for name in self.expiring if self.past[name][-1].deadline_us <= self.clock_us]
        for name in sorted(due, key=lambda name: (self.past[name][-1].deadline_us, self.past[name][-1].version)):
            self.record(EventKind.EXPIRE, name, NEVER_WAS, b"")
            self.transactions.append(range(self.version, self.version + 1))
            effect = self.draft.effects.pop()
            self._move_date(effect.old.deadline_us)
            effect = effect._replace(ttl=whole_seconds(self.date_us - effect.old.modified_us))
            for former, entry in self.kept.sharing_deadline(effect.old)[:RENAMES_FOLLOWED]:
                if tombstone := self.kept.tombstone_of(former, entry):
                    self.expired_elsewhere.add(tombstone.id)
            self._keep(effect, self.version, effect.old.deadline_us)
        self._note_moment()

    def _keep(self, effect: Effect, since: int, clock_us: int) -> None:
        self.last_ttls[effect.old.version] = effect.ttl
        if effect.only_times:
            self.retimed[effect.old.version] = effect.version
        if self.kept.is_unkept_lock(effect.name, effect.old):
            self.kept.note_lock_gone(effect.name, effect.old.version)
        if seen := self.kept.without_locks(effect):
            self.kept.record(seen, since, clock_us)

    def apply(
        self, index: int, clock_us: int, session: int, payload: bytes, reported: Sequence[object] | None = None
    ) -> list[Applied]:
        """Execute a batch, and return the outcome of each proposal. Those without a report are postponed."""
        self.advance(index, clock_us)
        proposals, date_us = batch_in(payload)
        if payload:  # A withdrawn batch only advances the clock.
            self._move_date(self.clock_us, date_us)
        if self.date_us and not self.first_date_us:
            self.first_date_us = self.date_us
            self.first_date_index = index
        pairs = zip(proposals, repeat(None) if reported is None else reported, strict=False)
        applied = [self._execute(session, self._with_upload(session, each), result) for each, result in pairs]
        if self.uploads is not self._past_uploads[-1][1]:
            self._past_uploads.append((index, self.uploads))
        self._note_moment()
        return applied

    def _move_date(self, clock_us: int, proposed_us: int = 0) -> None:
        """Date a change. A server that is behind, or has just started, may propose no date."""
        if self.date_offset_us is None:
            self.date_us = proposed_us or self.date_us
        else:
            self.date_us = max(self.date_us, proposed_us or clock_us + self.date_offset_us)
        if proposed_us:
            self.date_offset_us = proposed_us - clock_us
            self._least_date_offset_us = min(self._least_date_offset_us or self.date_offset_us, self.date_offset_us)
            self.kept.times.note_offset(self.date_offset_us)
        self.kept.times.clock_us = clock_us
        self.kept.times.date_us = self.date_us

    def _with_upload(self, session: int, proposal: Proposal) -> Proposal:
        """Use up a proposal's staging, and replace it by its content if that is complete."""
        staged = proposal.staged
        if staged is None:
            return proposal
        steps = self._staged.pop((session, staged.number), None)
        if steps is None:
            return proposal
        sizes = staged.sizes or (_staged_bytes(steps),)
        if sum(sizes) != _staged_bytes(steps):
            return proposal
        pieces = [self._promised[it.size, it.checksum] if isinstance(it, c.StageBlob) else bytes_in(it) for it in steps]
        shares = zip(proposal.commands, sizes, strict=True)
        read = BytesIO(b"".join(pieces)).read
        commands = tuple(replace(command, content=read(size)) if size else command for command, size in shares)
        return attrs.evolve(proposal, commands=commands, staged=None)

    def _execute(self, session: int, proposal: Proposal, reported: object) -> Applied:
        author = proposal.author or ANONYMOUS
        once = proposal.once
        client = author.name if author.credential or not self.users.credentials else b""
        self.draft = Draft(self.version + 1, client, author.credential)
        self.draft.reported = reported
        user = author.name if author.credential else b""
        key = (user, once.client if once else b"")
        version = self.version
        outcome: Outcome | None = None
        if isinstance(once, c.KeyedId):
            if key in self._receipts:
                note, first = self._receipts[key]
                receipt = b"%b %d" % (note, first)
                return Applied(self.index, proposal, first, client, is_repetition=True, receipt=receipt)
        elif once is not None:
            outcome = self._known_outcome(key, once.number)
        is_repetition = outcome is not None
        if outcome is None:
            outcome = self._denial(author.credential, proposal)
            if outcome is None:
                outcome = self._run_within_quotas(session, proposal)
            if isinstance(once, c.KeyedId):
                if isinstance(outcome, int):
                    self._receipts[key] = once.note, outcome
            elif once is not None and outcome != STAGING_LOST and self.users.is_known(client, author.credential):
                self._clients[key] = once.number, outcome, self.clock_us
        for name in {*map(name_in, proposal.commands), *self.draft.undo}:
            after = self.past.get(name, [NEVER_WAS])[-1]
            _, before = self.draft.undo.get(name, (0, after))
            self.steps[name].append(Step(self.index, self.clock_us, before, after, proposal, outcome))
        for new_version in range(version + 1, self.version + 1):
            self.causes[new_version] = self.steps[self.changes[new_version].name][-1]
        return Applied(self.index, proposal, outcome, client, is_repetition=is_repetition)

    def _denial(self, credential: int, proposal: Proposal) -> Outcome | None:
        """Return the outcome if the client lacks a permission. Valid clients may read; the operator administers."""
        for position, command in enumerate(proposal.commands):
            needs_admin = isinstance(command, c.SetRule | c.SetLifecycle | c.Purge | c.DeleteVersion | c.SetBucket)
            needs_admin |= isinstance(command, c.LockRule | c.SetObjectLock)
            if isinstance(command, c.SetTags):
                current = self.past[command.name][-1]
                tagged = self.kept.version_of(command.name, command.version, current)
                needs_admin = tagged is not None and tagged is not current
            may_write = all(self.users.may_write(self.draft.client, credential, name) for name in _written_by(command))
            if isinstance(command, c.SetLocks) and locking.locks_for_writing(self, command):
                locked = locking.locked_file(self, command) or command.name
                may_write = self.users.may_write(self.draft.client, credential, locked)
            needs_user = isinstance(command, c.CheckPrefix | c.CheckIdentity | LockingCommand)
            lacks_user = needs_user and not self.users.is_known(self.draft.client, credential)
            lacks_admin = needs_admin and not self.users.may_administer(credential)
            if not may_write or lacks_user or lacks_admin:
                return Aborted(DENIED, position) if proposal.is_transaction else DENIED
        return None

    def _run_within_quotas(self, session: int, proposal: Proposal) -> Outcome:
        """Run all commands. Undo them if one is refused, or if they add to what exceeds a quota afterwards."""
        if proposal.staged is not None:
            return STAGING_LOST
        version = self.version
        expiring = {*self.expiring}
        uploads = self.uploads
        used = {prefix: self._used(prefix) for prefix in self.quotas}
        outcome: int | Error = 0
        position = 0
        self.draft.commands = proposal.commands
        for position, command in enumerate(proposal.commands):
            self.draft.position = position
            self.draft.command = command
            outcome = self._run(session, command)
            outcome = self.draft.broken_lock or outcome
            if not isinstance(outcome, int):
                break
        is_admin = self.users.may_administer(proposal.author.credential if proposal.author else 0)
        exceeded = [it for it in used if self._exceeds_quota(it, used[it], is_admin=is_admin)]
        if isinstance(outcome, int) and exceeded:
            outcome = OVER_QUOTA_KEPT if any(map(self.kept.overlaps, exceeded)) else OVER_QUOTA
            self.over_quota.add((proposal.author or ANONYMOUS).name)
        if isinstance(outcome, int):
            self.kept.unmarked |= self.draft.unmarked
            for name, lock in self.draft.former_locks.items():
                self.kept.adopt(name, lock, self.clock_us)
            for effect in self.draft.effects:
                self._keep(effect, version + 1, self.clock_us)
            for command in proposal.commands:
                if isinstance(command, c.ProtectNew):
                    self.protecting.protect_new(command)
            if versions := range(version + 1, self.version + 1):
                self.transactions.append(versions)
            if not proposal.is_transaction:
                return outcome
            locking.note_lease(self, proposal.commands)
            return self.version
        for undone in range(version + 1, self.version + 1):
            self.moved.pop(undone, None)
        self.version = version
        self.expiring = expiring
        self.uploads = uploads
        for name, (states, last) in self.draft.undo.items():
            self.past[name][states - 1 :] = [last]
            self.replaced.pop(last.version, None)
            self.moved.pop(last.version, None)
        return Aborted(outcome, position) if proposal.is_transaction else outcome

    def _exceeds_quota(self, prefix: bytes, earlier: tuple[int, int], *, is_admin: bool) -> bool:
        """Return whether the current proposal grows a prefix beyond its quota. ``earlier`` is its usage before."""
        seen = [self.kept.without_locks(it) for it in self.draft.effects if it.name.startswith(prefix)]
        growth = self.kept.growth([it for it in seen if it is not None])
        columns = zip(earlier, self._used(prefix), growth, self.kept.charges(prefix), self.quotas[prefix], strict=True)
        was_exceeded = False
        grows_beyond = False
        for old, new, added, kept, limit in columns:  # First the bytes, then the files.
            if not limit:
                continue
            before = old + kept
            after = new + added + kept
            if before > limit:
                was_exceeded = True
            if after > max(before, limit):
                grows_beyond = True
        exempt = self.draft.exempt
        only_reverts = bool(exempt) and all(it in exempt for it in self.draft.effects if it.new.version)
        if only_reverts and (is_admin or not was_exceeded):
            return False
        return grows_beyond

    def _used(self, prefix: bytes) -> tuple[int, int]:
        """Return the bytes and the number of the files and multipart uploads with a prefix."""
        sizes = [len(state.content) for name, state in self.present().items() if name.startswith(prefix)]
        sizes += [upload.size for (name, _), upload in self.uploads.items() if name.startswith(prefix)]
        return sum(sizes), len(sizes)

    def _known_outcome(self, client: tuple[bytes, bytes], number: int) -> Outcome | None:
        """Return the outcome of a change that isn't made because of its number; None if it is made."""
        last, outcome, made_at_us = self._clients.get(client, (0, 0, 0))
        if not last or self.clock_us - made_at_us >= CLIENT_REMEMBERED_US:
            return None if number == 1 else OutcomeUnknown(Reason.CLIENT_UNKNOWN)
        if number < last:
            return Invalid(Reason.NUMBER_PASSED, (last,))
        return outcome if number == last else None

    @property
    def clients(self) -> int:
        """How many clients have numbered a change in the last hour. Each idempotency key counts as one."""
        ages_us = [self.clock_us - made_at_us for _, _, made_at_us in self._clients.values()]
        return sum(age_us < CLIENT_REMEMBERED_US for age_us in ages_us) + len(self._receipts)

    def skip_versions(self, index: int, last: int) -> None:
        """Begin a new history after this version."""
        self.changes = {version: it for version, it in self.changes.items() if version <= self.version}  # Not undone.
        if self.kept.rules:
            self.kept.skipped += (range(self.version + 1, last),)
        self.version = last
        self.first_version = last + 1
        self.index = index
        self._note_moment()

    def end_session(self, session: int) -> list[int]:
        """Drop the uploads of a session, and return their sizes."""
        return [_staged_bytes(self._staged.pop(key)) for key in [*self._staged] if key[0] == session]

    def _run(self, session: int, command: Command) -> int | Error:  # noqa: C901 - one case for each command
        if isinstance(command, FileChange):
            if error := refusal(command, self.past[command.name][-1]):
                return error
            return writing.change_file(self, command)
        if isinstance(command, UploadCommand):
            return multipart.change_upload(self, command)
        if isinstance(command, KeptCommand | c.RemoveDue):
            return self._run_kept(command)
        if isinstance(command, ProtectingCommand):
            return self.protecting.run(command) or 0
        if isinstance(command, c.RemoveDueVersions):
            for name, version in map(bytes.split, command.versions.splitlines()):
                purging.remove_if_due(self, name, int(version))
            return 0
        if isinstance(command, LockingCommand):
            return locking.run_locking(self, command)
        if isinstance(command, _UserCommand):
            return self._change_user(command)
        match command:
            case c.CheckIdentity() | c.SetAttributes():
                return writing.use_identity(self, command)
            case c.Patch() | c.Truncate():
                return writing.edit(self, command)
            case c.AddToCounter():
                return writing.add_to_counter(self, command)
            case c.CheckPrefix():
                return renaming.check_prefix(self, command)
            case c.Check():
                return refusal(command, self.past[command.name][-1]) or 0
            case c.Copy() | c.Rename():
                return renaming.copy_or_rename(self, command)
            case c.RenameAll() | c.DeleteAll():
                return renaming.change_folder(self, command)
            case c.SetWebhook() | c.NoteWebhook() | c.RetireWebhook():
                return self.webhooks.run(command, self.version)
            case c.PauseNet():
                self.is_net_paused = bool(command.is_paused)
            case c.NoteBackup():
                self.last_backup_us = self.date_us
            case c.SetBucket():
                return self._set_bucket(command)
            case c.SetTags():
                return writing.set_tags(self, command)
            case c.SetQuota():
                self.quotas[command.name] = command.bytes_max, command.files_max
            case c.ForgetContent():
                self.last_forgotten = max(self.last_forgotten, min(command.last_version, self.version))
            case c.ForgetDeleted():
                self.forgotten_deletes.update(range(command.first_version, command.last_version + 1))
            case c.StagePiece() | c.StageBlob() | c.DropStaging() | c.CopyStaging():
                self._change_staging(session, command)
            case _ if not isinstance(command, _Housekeeping):
                raise Violation(f"the log has a command that no simulated client sends: {command}")
        return 0

    def _change_user(self, command: _UserCommand) -> int | Error:
        users = self.users
        name = command.name
        match command:
            case c.SetUser():
                text = bytes_in(command)
                outcome = users.set(name, is_new=not command.exists, text=text, cluster_version=self.cluster_version)
                if outcome == 0 and isinstance(command, c.SetUserWithExpiry):
                    start_us = self.date_us if command.is_relative else 0
                    users.set_expiry(name, start_us + command.expiry_us, self.index)
                return outcome
            case c.Grant():
                return users.grant(name, bytes_in(command), is_removal=command.is_removal)
            case c.ExpireUser():
                users.expire(name, command.expires_us, self.index)
                return 0
            case c.ReplaceSecret():
                return users.replace_token(name, self.clock_us + command.keep_seconds * 1_000_000)
            case c.RevokeSecrets():
                return users.revoke(name)
            case c.RemoveUser():
                return users.remove(name, self.index)

    def _change_staging(
        self, session: int, command: c.StagePiece | c.StageBlob | c.DropStaging | c.CopyStaging
    ) -> None:
        key = session, command.staging
        match command:
            case c.StagePiece() | c.StageBlob():
                self._staged[key] = (*self._staged.get(key, ()), command)
                self._staged_at_us[key] = self.clock_us
            case c.DropStaging():
                self._staged.pop(key, None)
            case c.CopyStaging():
                target = session, command.target
                if key in self._staged:
                    self._staged[target] = self._staged[key]
                    self._staged_at_us[target] = self.clock_us
                if key in self.expired_stagings:
                    self.expired_stagings.add(target)

    def _set_bucket(self, command: c.SetBucket) -> int | Error:
        checksum = zlib.crc32(self.buckets.get(command.name, b""))
        if command.if_checksum not in (ANY_VERSION, checksum):
            return WrongVersion(checksum)
        self.buckets = {name: text for name, text in {**self.buckets, command.name: bytes_in(command)}.items() if text}
        return 0

    def _set_lifecycle(self, command: c.SetLifecycle) -> int | Error:
        checksum = lifecycle_checksum(self.lifecycles.get(command.name, ()))
        if isinstance(command, c.ReplaceLifecycle) and command.if_checksum not in (ANY_VERSION, checksum):
            return WrongVersion(checksum)
        self.lifecycles[command.name] = parse_lifecycle(bytes_in(command))
        return 0

    def _run_kept(self, command: KeptCommand | c.RemoveDue) -> int | Error:
        kept = self.kept
        name = command.name
        match command:
            case c.SetRule():
                return self.protecting.set_rule(command) or 0
            case c.SetLifecycle():
                return self._set_lifecycle(command)
            case c.Revert() | c.CopyVersion():
                return reverting.copy_version(self, command)
            case c.RevertAll():
                return reverting.revert_all(self, command)
            case c.MarkDeleted():
                if version := self.past[name][-1].version:
                    return WrongVersion(version)
                if kept.state_for(name) is RuleState.ENDED:
                    return NOT_FOUND
                return self.record(EventKind.DELETE, name, NEVER_WAS, b"")
            case c.Purge():
                return purging.purge(self, command)
            case c.DeleteVersion():
                if command.id == self.past[name][-1].version and (error := self.held_lock_error(name)):
                    return error
                entry = kept.find(name, command.id)
                outcome = self.protecting.clear_for_deletion(command) or reverting.delete_version(self, command)
                if outcome == 0 and not self.draft.effects:
                    purging.erase_one(self, name, entry, command.id)
                return outcome
        if not command.version:
            kept.drop_if_unused(name)
        elif command.version == self.past[name][-1].version:
            if purging.ends_lifecycle(self, name):
                self.record(EventKind.DELETE, name, NEVER_WAS, b"")
        else:
            purging.remove_if_due(self, name, command.version)
        return 0


def batch_in(payload: bytes) -> tuple[list[Proposal], int]:
    """Return the proposals and the date of a batch of any cluster version. One that was withdrawn is empty."""
    if not payload:
        return [], 0
    batch = decode_batch(BytesIO(payload), SUPPORTED_VERSION)
    proposals = []
    for item in batch:
        if isinstance(item, Proposal):
            proposals.append(item)
        else:
            proposals.extend(item.proposals())
    return proposals, batch.date_us


def _staged_bytes(steps: tuple[c.StagePiece | c.StageBlob, ...]) -> int:
    return sum(step.size if isinstance(step, c.StageBlob) else len(bytes_in(step)) for step in steps)


def _written_by(command: Command) -> tuple[bytes, ...]:
    """Return the names and prefixes that a command needs permission to write."""
    if isinstance(command, (c.Rename, c.RenameAll)):
        return command.name, command.target
    if isinstance(command, c.SetAttributes | c.Patch | c.Truncate | c.AddToCounter):
        return (command.name,)
    if isinstance(command, c.ProtectNew | c.SetRetention | c.SetLegalHold):
        return (command.name,)
    if isinstance(command, c.Copy | c.CopyPart | c.CopyVersion):
        return (command.target,)
    if isinstance(command, FileChange | c.DeleteAll | c.SetTags | UploadCommand | KeptCommand):
        return (command.name,)
    return ()

"""Fuzz targets for what is replicated: log entries, batches of commands, and contents in pieces."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from io import BytesIO
from itertools import pairwise
from random import Random
from typing import Final

from fileserver.model.access.users import Author
from fileserver.model.commands import (
    AbortUpload,
    AcceptChanges,
    AddToCounter,
    BeginUpload,
    CasKeepingExpiry,
    CheckIdentity,
    CheckLease,
    Checkpoint,
    CheckPrefix,
    CheckTags,
    CheckUnchanged,
    CheckUnlocked,
    Compact,
    CompleteUpload,
    ConfirmMemory,
    Copy,
    CopyPart,
    CopyStaging,
    CopyStep,
    CopyVersion,
    DeleteAll,
    DeleteGovernedVersion,
    DeleteVersion,
    ExpireUser,
    Extend,
    Fetch,
    Flush,
    Grant,
    ImportFileWithOrigin,
    ImportVersion,
    ImportVersionWithOrigin,
    Increment,
    KeepReceipt,
    KeyedId,
    LockRule,
    MarkDeleted,
    NoteBackup,
    NoteErased,
    NoteEvent,
    NoteStandby,
    NoteUse,
    NoteWebhook,
    Patch,
    PauseNet,
    Prepend,
    Proposal,
    ProtectNew,
    Purge,
    PutPart,
    RefuseOverQuota,
    RemoveDomain,
    RemoveDue,
    RemoveDueVersions,
    RemoveUser,
    Rename,
    RenameAll,
    ReplaceLifecycle,
    ReplaceSecret,
    ReserveServerId,
    RestrictMembers,
    Result,
    ResumeLease,
    RetireStandby,
    RetireWebhook,
    Revert,
    RevertAll,
    RevokeInvitations,
    RevokeSecrets,
    Seal,
    SealStaging,
    SetAttributes,
    SetBucket,
    SetDomain,
    SetLease,
    SetLegalHold,
    SetLifecycle,
    SetLocks,
    SetNet,
    SetObjectLock,
    SetRetention,
    SetRule,
    SetTags,
    SetUser,
    SetUserWithExpiry,
    SetWebhook,
    StageBlob,
    TouchVersion,
    TrackChanges,
    TrimNet,
    Truncate,
    Unlock,
    Unseal,
    Write,
    WriteKeepingExpiry,
)
from fileserver.model.content import contents
from fileserver.model.content.contents import Content, add_piece, content_of, cut, join_contents, pieces_of
from fileserver.model.files import MAX_EXPTIME_SECONDS
from fileserver.server.backend import machine
from fileserver.server.backend.machine import StoreMachine
from fileserver.store import store
from fileserver.store.commands import (
    admin_handlers,
    changes,
    commit,
    executor,
    file_handlers,
    handlers,
    kept_changes,
    kept_handlers,
    lock_handlers,
    memcached_handlers,
    protection_handlers,
    reverts,
    shortcut,
    upload_handlers,
)
from fileserver.store.formats import batches, columns, fields, writes
from fileserver.store.formats.batches import BadBatch
from fileserver.store.formats.released import legacy
from fileserver.store.invariants.check import check_invariants
from fileserver.store.queries import due, past, protected, rule_changes
from fileserver.store.store import Store
from fileserver.store.tables import lock_table
from fileserver.store.tables import staging_table as uploads
from fileserver.store.tables.files import file_table
from fileserver.store.tables.kept import file_change, protection, rule_table, version_table
from raftnode.sessions import entries, replica
from raftnode.sessions.entries import BadEntry
from raftnode.sessions.replica import Replica
from raftnode.versions import ReleaseTooOld
from tests.stage5_evidence.fuzzing.backup_targets import NAMED_DETAILS, NAMED_SETTINGS
from tests.stage5_evidence.fuzzing.containers import join_parts, split_parts
from tests.stage5_evidence.fuzzing.peer_targets import CBOR_TOKENS
from tests.stage5_evidence.fuzzing.target import Target, with_constants
from tests.support.old_batches import needed_version
from tests.support.store.commands import (
    SECOND_US,
    append,
    begin_import,
    by,
    cas,
    check,
    decoded,
    delete,
    drop,
    encode,
    end_import,
    import_file,
    new_store,
    once,
    part,
    propose,
    quota,
    restored,
    together,
    touch,
    write,
)

_ANNA: Final = Author(b"anna", 1)
_KEEP: Final = propose(SetRule(b"", 1))
BATCHES: Final[tuple[tuple[Proposal, ...], ...]] = (
    (),
    (write(b"a", b"hello"),),
    (write(b"a", b"hello", 100), cas(b"a", 1, b"other", 5), touch(b"a", 3), delete(b"a")),
    (part(7, b"x" * 40), part(7, b"y" * 40), write(b"big", 7, 9), append(b"big", b"z", max_file_bytes=500)),
    (append(b"new", b"content", 4, 10), append(b"new", b"content", 4, 10), delete(b"none", 9)),
    (part(3, b"staged and left"), part(4, b"staged and dropped"), drop(4)),
    (write(b"late", exptime=MAX_EXPTIME_SECONDS), cas(b"late", 0, 99), cas(b"fresh", 0, b"x" * 100)),
    (write(b"text", b"compressed " * 400), append(b"text", bytes(range(100)) * 40)),
    (once(b"job", 1, together(write(b"b", b"1"), check(b"a", 1))), together(write(b"b", b"p" * 50), staging=7)),
    (
        quota(b"a", 9, 1),
        propose(SetUser(b"anna", b"admin \ntoken a b", exists=False)),
        by(_ANNA, once(b"job", 1, write(b"a"))),
        by(_ANNA, propose(RemoveUser(b"anyone"))),
    ),
    (
        propose(SetUser(b"anna", b"admin \ntoken a b", exists=False)),
        by(_ANNA, propose(SetUser(b"job", b"backup\nbackup-keys\ntoken a b", exists=False))),
        by(Author(b"job", 2), propose(NoteBackup())),
        by(_ANNA, propose(ReplaceSecret(b"anna", b"salt " + b"0" * 64, False, 1))),
        *(by(_ANNA, propose(ReplaceSecret(b"job", letter * 16, True, 9))) for letter in (b"a", b"b")),
        *(by(_ANNA, propose(RevokeSecrets(name))) for name in (b"job", b"")),
    ),
    (
        propose(SetUser(b"anna", b"admin \ntoken a b", exists=False)),
        by(_ANNA, propose(SetUserWithExpiry(b"job", b"read d/\ntoken a b", False, 9, False))),
        *(by(_ANNA, propose(Grant(b"job", b"write d/", is_removal))) for is_removal in (False, True)),
        by(Author(b"job", 2), propose(ReplaceSecret(b"job", b"salt " + b"0" * 64, False, 1))),
        *map(propose, (NoteUse(b"job", 2), ExpireUser(b"job", 9))),
    ),
    (write(b"d/a"), propose(CheckUnchanged(b"d/", 1, 1)), propose(CheckUnchanged(b"d/", 0, 1))),
    (
        *(propose(NoteStandby(prefix, b"host:1", b"id", 0, 1, 1)) for prefix in (b"", b"d/")),
        propose(SetDomain(b'{"name":"a.test","hosts":["*.test"],"expires_us":1,"chain":"c","key":"k"}')),
        propose(SetDomain(b'{"name":"b.test"}')),
        propose(RemoveDomain(b"a.test")),
        propose(RetireStandby(b"d/", b"host:1")),
    ),
    (
        propose(SetWebhook(b"d/", b"a" * 32, 1, 0, False)),
        propose(NoteWebhook(b"d/", b"a" * 32, 1, 2, 0, 5)),
        propose(RetireWebhook(b"d/", b"a" * 12)),
    ),
    (
        *map(propose, (TrackChanges(b"d/"), Write(b"d/a", b"1"), AcceptChanges(b"d/", b"id", 2**60))),
        together(propose(CopyStep(b"d/", b"id", False, 0, 1, 0, b"d/a", 1, 1)), write(b"d/a")),
    ),
    (write(b"n", b"1", flags=5), *map(propose, (Increment(b"n", b"+1"), Fetch(b"n", 9, add_flags=8), Flush(1)))),
    (once(b"job", 1, propose(AddToCounter(b"n", -5, 9))), propose(AddToCounter(b"n", -(2**63)))),
    (*map(propose, (TouchVersion(b"a", 9, 1), CasKeepingExpiry(b"a", b"7", 1), WriteKeepingExpiry(b"a", b" 8"))),),
    (*map(propose, (Extend(b"a", b"z", -1, 99, 3, 4), Prepend(b"a", b"y", -1, 99), Checkpoint(b"now"))),),
    (*map(propose, (Write(b"d/a%20b", b"x", 0, (("k", "v"),)), Copy(b"a", b"d/c"), Rename(b"d/c", b"e"))),),
    (*map(propose, (Copy(b"a", b"a/b", (("k", "v"),), False), RenameAll(b"a", b"b/c"), DeleteAll(b"b/"))),),
    (
        *map(
            propose, (BeginUpload(b"m", b"u"), PutPart(b"m", b"u", 1, b"x", 9), CompleteUpload(b"m", b"u", 1, b"1", 9))
        ),
    ),
    (*map(propose, (BeginUpload(b"m", b"u"), CopyPart(b"a", -1, 1, 2, b"m", b"u", 1, 9, (("k", "v"),)))),),
    (*map(propose, (BeginUpload(b"m", b"u"), CheckPrefix(b"m", False), AbortUpload(b"m", b"u"))),),
    (part(7, b"x" * 40), propose(SealStaging(7, 30)), part(7, b"y"), write(b"big", 7), append(b"big", b"z")),
    (part(7, b"x" * 40), *map(propose, (SealStaging(7, 40), SealStaging(7, 1), CopyStaging(7, 8))), write(b"a", 8)),
    (part(7, b"x"), propose(StageBlob(7, 40, 1, b"big", 80)), propose(StageBlob(8, 1, 0, b"a", 0)), write(b"big", 7)),
    tuple(Proposal((Write(b"a", b"", 0, each),), keeps_access=True) for each in ((("mode", "0600"), ("uid", "7")), ())),
    (once(b"job", 1, propose(RefuseOverQuota(b"a"))), propose(CopyStaging(1, 2))),
    (_KEEP, write(b"a", b"new"), *map(propose, (Revert(b"a", 1), CopyVersion(b"a", 4, b"b"), RevertAll(b"", 4)))),
    (_KEEP, append(b"a", b"z"), delete(b"a"), *map(propose, (MarkDeleted(b"a"), DeleteVersion(b"a", 6), Purge(b"a")))),
    (_KEEP, delete(b"a"), *map(propose, (DeleteVersion(b"a", 5), SetRule(b"a", 2, 1, 1), Purge(b"", 1, True)))),
    (
        append(b"a", b"z"),
        delete(b"a"),
        *map(propose, (Purge(b"a", 1), Purge(b"a"), NoteErased(1, 1), ConfirmMemory(1))),
    ),
    tuple(Proposal((each,), KeyedId(b"key", 0, b"note")) for each in (Write(b"keyed", b""), KeepReceipt())),
    (
        *map(
            propose,
            (
                RevokeInvitations(),
                RestrictMembers(is_restricted=True),
                ReserveServerId(2),
                ReserveServerId(2),
                NoteEvent(b"{}"),
            ),
        ),
    ),
    (_KEEP, write(b"a"), *map(propose, (SetRule(b"", 0, 1), RemoveDue(b"a", 1), RemoveDue(b"", 0)))),
    (_KEEP, *[write(b"a")] * 2, *map(propose, (SetRule(b"", 1, 0, 1), RemoveDueVersions(b"a 1\na 5\n")))),
    (write(b"a"), *map(propose, (TrimNet(9, b"a 1\na 5\n"), PauseNet(True), SetNet(5), SetNet(0)))),
    (write(b"d/a"), *map(propose, (SetLifecycle(b"d/", b'{"id":"x","date_us":1}'), RemoveDue(b"d/a", 4)))),
    (*[propose(ReplaceLifecycle(b"d/", b'{"id":"x","days":1}', 0))] * 2,),
    (
        propose(SetBucket(b"d/", 0, b'{"documents":{"cors":"x"},"public":[["get","d/a"]]}')),
        propose(SetBucket(b"d/", -1, b"")),
    ),
    (_KEEP, write(b"a"), *map(propose, (SetTags(b"a", -1, b"k=v"), CheckTags(b"a", 1, 0), SetTags(b"a", 1, b"k=w")))),
    (_KEEP, *map(propose, (SetAttributes(b"a", (("k", "v"), ("l", ""))), Rename(b"a", b"b"), CheckIdentity(b"b", 1)))),
    (
        *(propose(SetLease(b"", lease, 10, True)) for lease in (b"one", b"two")),
        *map(propose, (SetLocks(b"a", 1, b"one", b"s0-5,x7-8"), SetLocks(b"a", 1, b"two", b"c4-5"))),
        *map(propose, (ResumeLease(b"", b"next", 10, b"one", 0), ResumeLease(b"", b"one", 10, b"next", 1))),
        propose(CheckUnlocked(b"a-wal")),
        *map(propose, (SetLocks(b"gone", 9, b"two", b"x0-1"), CheckLease(b"one"), SetLease(b"", b"one", 0, False))),
    ),
    (
        write(b"m", b"x" * 4097),
        *map(propose, (Seal(b"m", -1, b"a", 1), Truncate(b"m", 2, 99))),
        propose(Unseal(b"m", -1, b"\1" + bytes(11) + b"\2\0\0\0", b"xx")),
    ),
    (_KEEP, together(*map(propose, (Patch(b"a", 1, b"x", 99), Truncate(b"a", 50, 99)))), propose(Revert(b"a", 1))),
    (
        *(part(7, b"x" * 40), propose(SealStaging(7, 40)), write(b"big", 7)),
        *map(propose, (Patch(b"big", 9, b"y", 99), Truncate(b"big", 20, 99), Compact(b"big", 0, bytes(32), b"x" * 9))),
    ),
    (begin_import(b"backup", 9), propose(ImportVersion(b"old", bytes(4), 1, b"66,1,1,1,2,2,0,1,anna"))),
    (begin_import(b"backup", 9), propose(ImportVersion(b"old", b"x", 1, b"18,1,1,1,2,2,0,1,anna"))),
    (begin_import(b"backup", 9), propose(ImportVersion(b"old", b"x", 2, b"+146,2,2,1,3,2,0,1,", (("", "7 1"),)))),
    (
        begin_import(b"backup", 9),
        propose(ImportFileWithOrigin(b"old", b"x", 3, origin=b'{"identity":1,"deadline_since":2}')),
        propose(ImportVersionWithOrigin(b"old", b"x", 2, NAMED_DETAILS, origin=b'{"renamed_us":7}')),
        end_import(b"backup", NAMED_SETTINGS),
    ),
    (propose(LockRule(b"", 5)), write(b"a"), *map(propose, (Purge(b"a"), SetRule(b"a", 2), Unlock(b"a")))),
    (
        *map(propose, (SetRule(b"d/", 1), SetObjectLock(b"d/", 1, 1))),
        together(write(b"d/a"), propose(ProtectNew(b"d/a", 0, 0, True))),
        *map(propose, (SetRetention(b"d/a", 4, 1, 9, True), SetLegalHold(b"d/a", 4, False))),
        propose(DeleteGovernedVersion(b"d/a", 4)),
    ),
    (begin_import(b"backup", 9), import_file(b"old", 3, b"x", flags=1), end_import(b"backup", b"quota 1 2 a\n")),
)

_HANDLERS: Final = (handlers, admin_handlers, file_handlers, memcached_handlers, upload_handlers)
_STORE: Final = (store, executor, shortcut, *_HANDLERS, changes, commit, writes, uploads, file_table)
_PROTECTION: Final = (protection_handlers, protected, rule_changes, protection)
_KEPT: Final = (*_PROTECTION, kept_changes, kept_handlers, reverts, due, past, file_change, rule_table, version_table)

# ------------------------------------------------------------------------------------------- commands


def run_commands(data: bytes) -> Hashable:
    """Decode a batch and apply it to two stores, which must end up equal and return all results."""
    proposals = decoded(data)
    again = decoded(encode(*proposals))
    assert [each.commands for each in again] == [each.commands for each in proposals]
    one = _prepared_store()
    version = one.version
    results = one.apply(2 * SECOND_US, 1, BytesIO(data))
    assert (results, one.state_hash()) == _outcome_in_another_store(data)
    assert len(results) == len(proposals)
    commands = [command for proposal in proposals for command in proposal.commands]
    # Each command can change a file, later ones can flush all of these, and a file that is due takes a version, too.
    renames = sum(
        isinstance(each, Rename | RenameAll | RevertAll) for each in commands
    )  # Each may take two for every file.
    assert version <= one.version <= version + 2 * (len(commands) + 1) * (1 + renames)
    assert one.state_hash() == restored(one.snapshot()).state_hash()
    check_invariants(one)
    one.advance(2**62)
    return len(results), one.files, tuple(type(each).__name__ for each in (*commands[:4], *results[:4]))


def _prepared_store() -> Store:
    prepared = new_store(has_net=True)
    prepared.apply(SECOND_US, 1, BytesIO(_PREPARATION))
    return prepared


def _outcome_in_another_store(data: bytes) -> tuple[Sequence[Result], str]:
    """Free that store before the next one is created, since an empty store takes a quarter of an input's memory."""
    other = _prepared_store()
    return other.apply(2 * SECOND_US, 1, BytesIO(data)), other.state_hash()


def _needed_version(batch: tuple[Proposal, ...]) -> int:
    return max(map(needed_version, batch), default=1)


def _encodings() -> list[bytes]:
    return [
        encode(*batch, cluster_version=version)
        for batch in BATCHES
        for version in sorted({1, 2, 3, _needed_version(batch)})
        if version >= _needed_version(batch)
    ]


_PREPARATION: Final = encode(write(b"a", b"before"), write(b"due", b"expires", 1), part(7, b"p" * 50))

COMMANDS = Target(
    "commands",
    (batches, legacy, fields, columns, lock_handlers, lock_table, *_STORE, *_KEPT),
    run_commands,
    (BadBatch,),
    _encodings,
    tokens=(*(payload[1:] for payload in _encodings()), *CBOR_TOKENS),
    environment=with_constants(*((module, "PIECE_BYTES", 32) for module in (contents, writes, batches, legacy))),
)

# -------------------------------------------------------------------------------------------- entries


def run_entries(data: bytes) -> Hashable:
    """Apply several entries, encoded with :func:`join_parts`, to a replica that already has a session."""
    store = new_store(has_net=True)
    state = Replica(StoreMachine(store))
    state.apply(1, entries.encode_open_session(SECOND_US, 1, 5))
    outcomes = []
    for entry in split_parts(data):
        stamp_us = entries.stamp_of(entry)
        outcome = state.apply(state.applied_index + 1, entry)
        while state.is_halfway:
            outcome = state.apply(state.applied_index + 1, entry)
        assert state.clock_us >= stamp_us
        outcomes.append(type(outcome).__name__)
    check_invariants(store)
    other = Replica(StoreMachine(Store()))
    restore = other.begin_restore()
    for chunk in state.snapshot():
        restore.feed(chunk)
    restore.finish()
    assert (other.applied_index, other.clock_us) == (state.applied_index, state.clock_us)
    assert [each.sequence for each in other.sessions.values()] == [each.sequence for each in state.sessions.values()]
    return tuple(outcomes[:6])


def entries_examples() -> list[bytes]:
    batches = [
        entries.encode_batch(
            2 * SECOND_US, 1, at + 1, at, encode(*each, cluster_version=max(1 + at % 2, _needed_version(each)))
        )
        for at, each in enumerate(BATCHES)
    ]
    return [
        join_parts([b"", entries.encode_tick(2 * SECOND_US)]),
        join_parts(batches),
        join_parts([batches[0], batches[2], batches[0], batches[1]]),
        join_parts(
            [entries.encode_open_session(3 * SECOND_US, 1, 6), batches[0], entries.encode_open_session(0, 2, 1)]
        ),
    ]


def repair_sequences(data: bytes, random: Random) -> bytes:
    """Correct the lengths, and number the batches so that they continue the session. Otherwise few would be applied."""
    return join_parts(_in_sequence(split_parts(data), random))


def _in_sequence(parts: list[bytes], random: Random) -> Iterator[bytes]:
    sequence = 1
    for each in parts:
        if len(each) > entries.HEADER_BYTES and each[0] == entries.EntryKind.BATCH and random.random() < 0.9:
            stamp_us = int.from_bytes(each[1:9], "big") & (2**63 - 1)
            payload = each[entries.HEADER_BYTES :]
            yield entries.encode_batch(stamp_us, 1, sequence, max(sequence - 2, 0), payload)
            sequence += 1
        else:
            yield each


ENTRIES = Target(
    "entries",
    (entries, replica, machine, *_STORE),
    run_entries,
    (BadEntry, ReleaseTooOld),
    entries_examples,
    tokens=(entries.encode_tick(1)[:1], entries.encode_tick(2**40), *_encodings()),
    repair=repair_sequences,
    environment=COMMANDS.environment,
)

# ------------------------------------------------------------------------------------------- contents

PIECE_BYTES: Final = 16


def _whole(content: Content) -> bytes:
    return b"".join(pieces_of(content))


def _check(content: Content) -> None:
    """Check the invariants of :mod:`fileserver.model.content.contents`."""
    if isinstance(content, bytes):
        assert len(content) <= PIECE_BYTES
        return
    assert len(content) >= 2
    assert all(0 < len(piece) <= PIECE_BYTES for piece in content)
    assert all(len(left) + len(right) > PIECE_BYTES for left, right in pairwise(content))


def run_contents(data: bytes) -> Hashable:
    """Cut several byte strings, and join them as a whole and piece by piece."""
    parts = split_parts(data)
    joined: Content = b""
    pieces: list[bytes] = []
    for each in parts:
        content = content_of(cut(each))
        _check(content)
        joined = join_contents(joined, content)
        _check(joined)
        for piece in cut(each):
            add_piece(pieces, piece)
    whole = b"".join(parts)
    assert _whole(joined) == b"".join(pieces) == whole
    _check(content_of(pieces))
    return min(len(parts), 9), min(len(pieces), 9), min(len(pieces_of(joined)), 9)


CONTENTS = Target(
    "contents",
    (contents,),
    run_contents,
    (),
    lambda: [join_parts(parts) for parts in ((b"",), (b"abc", b"", b"x" * 16), (b"x" * 40, b"y" * 17), (b"z",) * 20)],
    tokens=(join_parts([b"0123456789abcdef"]), join_parts([b""]), join_parts([b"0123456789abcdefg"])),
    environment=with_constants((contents, "PIECE_BYTES", PIECE_BYTES)),
    size_bytes_max=600,
)

"""Proposals and other helpers for the tests of the store. Where content is a number, it is that of a staging."""

from __future__ import annotations

from collections.abc import Iterable
from io import BytesIO

import attrs

from fileserver.model.access.users import Author
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.commands import (
    ANY_VERSION,
    KEEP_EXPTIME,
    Append,
    BeginImport,
    Cas,
    Check,
    Command,
    Copy,
    Delete,
    DeleteAll,
    DropStaging,
    EndImport,
    ImportFile,
    Proposal,
    Rename,
    RenameAll,
    RequestId,
    Result,
    SealStaging,
    SetQuota,
    Staged,
    StagePiece,
    Touch,
    Write,
    content_in,
)
from fileserver.model.content.contents import Content, bytes_of, size_of
from fileserver.model.files import PackedOrigin, with_flags
from fileserver.model.formats.settings import settings_lines
from fileserver.model.keeping.kept import DAY_US
from fileserver.model.settings import ClusterSettings
from fileserver.model.values import replace
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.content.blob_table import BlobTable, Sealer
from fileserver.store.formats.batches import Writes, decode_batch
from fileserver.store.formats.survey import SnapshotSurvey
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from tests.support.old_batches import encode_batch

SECOND_US = 1_000_000
MAX_FILE_BYTES = 1 << 26
BLOBS = BlobTable()
"""Shared by all stores, so that a restored one has the bytes of the original's blobs."""
WITH_ORIGINS = 1
"""The dump format of releases 0.5.0 to 0.8.0."""


def new_store(history: History | None = None, cluster_version: int = SUPPORTED_VERSION, *, has_net=False) -> Store:
    store = Store(history or History(), Sealer(BLOBS), first_net_age_us=7 * DAY_US if has_net else 0)
    store.upgrade(cluster_version)
    return store


def propose(command: Command) -> Proposal:
    content = content_in(command)
    if isinstance(content, int):
        return Proposal((replace(command, content=b""),), staged=Staged(content, ()))
    return Proposal((command,))


def write(name: bytes, content: bytes | int = b"", exptime: int = 0, flags: int = 0) -> Proposal:
    return propose(Write(name, content, exptime, with_flags(flags)))


def cas(name: bytes, version: int, content: bytes | int = b"", exptime: int = 0, flags: int = 0) -> Proposal:
    return propose(Cas(name, content, version, exptime, with_flags(flags)))


def delete(name: bytes, version: int = ANY_VERSION) -> Proposal:
    return propose(Delete(name, version))


def append(
    name: bytes, content: bytes | int, exptime: int = KEEP_EXPTIME, max_file_bytes: int = MAX_FILE_BYTES
) -> Proposal:
    return propose(Append(name, content, max_file_bytes, exptime))


def touch(name: bytes, exptime: int) -> Proposal:
    return propose(Touch(name, exptime))


def check(name: bytes, version: int) -> Proposal:
    return propose(Check(name, version))


def copy(name: bytes, target: bytes) -> Proposal:
    return propose(Copy(name, target))


def rename(name: bytes, target: bytes) -> Proposal:
    return propose(Rename(name, target))


def rename_all(prefix: bytes, target: bytes) -> Proposal:
    return propose(RenameAll(prefix, target))


def delete_all(prefix: bytes) -> Proposal:
    return propose(DeleteAll(prefix))


def part(staging: int, piece: bytes) -> Proposal:
    return propose(StagePiece(staging, piece))


def seal(staging: int, size: int) -> Proposal:
    return propose(SealStaging(staging, size))


def drop(staging: int) -> Proposal:
    return propose(DropStaging(staging))


def quota(prefix: bytes, size_bytes: int = 0, files: int = 0) -> Proposal:
    return propose(SetQuota(prefix, size_bytes, files))


def begin_import(backup: bytes, version: int) -> Proposal:
    return propose(BeginImport(backup, version))


def import_file(name: bytes, version: int, content: bytes | int = b"", exptime: int = 0, flags: int = 0) -> Proposal:
    return propose(ImportFile(name, content, version, exptime, with_flags(flags)))


def end_import(backup: bytes, settings: bytes | int = b"") -> Proposal:
    return propose(EndImport(backup, settings))


def saved_settings(store: Store, clock_us: int = 0, *, with_keys: bool = False, dump_format: int = 0) -> bytes:
    """Return a store's users and quotas as a backup has them; by default, in the newest format of its version."""
    users = [user.for_backup(clock_us, with_keys=with_keys) for _, user in sorted(store.users.by_name.items())]
    dump_format = dump_format or store.cluster_version
    return b"".join(settings_lines(ClusterSettings(users, [*store.quotas]), dump_format))


def once(client: bytes, number: int, proposal: Proposal) -> Proposal:
    return attrs.evolve(proposal, once=RequestId(client, number))


def by(author: Author | None, proposal: Proposal) -> Proposal:
    return attrs.evolve(proposal, author=author)


def together(*proposals: Proposal, staging: int = 0) -> Proposal:
    """Combine proposals into a transaction. With ``staging``, their content only tells the sizes."""
    commands = tuple(proposal.commands[0] for proposal in proposals)
    if not staging:
        return Proposal(commands, is_transaction=True)
    sizes = tuple(size_of(content_in(command)) for command in commands)
    emptied = tuple(replace(command, content=b"") if content_in(command) else command for command in commands)
    return Proposal(emptied, is_transaction=True, staged=Staged(staging, sizes))


def encode(*proposals: Proposal, cluster_version: int = SUPPORTED_VERSION) -> bytes:
    return encode_batch(proposals, cluster_version)


def decoded(payload: bytes, cluster_version: int = SUPPORTED_VERSION) -> list[Proposal]:
    """Return the proposals of a batch, including those in runs of writes."""
    batch = decode_batch(BytesIO(payload), cluster_version)
    return [each for item in batch for each in (item.proposals() if isinstance(item, Writes) else [item])]


def run(store: Store, *proposals: Proposal, clock_us: int = 0, session: int = 1, date_us: int = 0) -> list[Result]:
    """Apply the proposals as one batch."""
    payload = encode_batch(proposals, store.cluster_version, date_us=date_us)
    return list(store.apply(clock_us, session, BytesIO(payload)))


def restored(chunks: Iterable[bytes], cluster_version: int = SUPPORTED_VERSION) -> Store:
    """Return a new store, restored from a snapshot."""
    store = new_store(cluster_version=cluster_version)
    restore, survey = store.begin_restore(), SnapshotSurvey(store.sealer.table)
    for chunk in chunks:
        restore.feed(chunk)
        survey.feed(chunk)
    restore.finish()
    assert {blob.id for blob in survey.blobs} == {blob.id for blob in restore.blobs}, "a follower would lack blobs"
    assert survey.promised.keys() == store.stagings.promised
    return store


def made_by(version: int) -> PackedOrigin:
    """Return the origin of a file that has been edited since this version made it."""
    return Origin(version).packed


def joined(content: Content) -> bytes:
    return bytes_of(content)


def content_of_file(store: Store, name: bytes) -> bytes | None:
    """Return a file's content in one piece; None if there is no such file."""
    file = store.lookup(name)
    return None if file is None else joined(file.content)


def replaced_in(store: Store) -> tuple[int, list[tuple[int, int, bytes]]]:
    """Return the size of the replaced content, and each change with the version and content that it has replaced."""
    return store.history.replaced.size_bytes, [
        (change, old.version, old.content)
        for change in range(store.history.first_with_content, store.history.next_version)
        if (old := store.history.replaced[change]).content is not None
    ]

"""The invariants of uploads, stagings, locks, clients, users and buckets."""

from __future__ import annotations

from collections import Counter
from itertools import chain
from zlib import crc32

from fileserver.model.access.users import ANYONE, Rights
from fileserver.model.content.contents import (
    extents_of,
    pieces_of,
)
from fileserver.model.files import Name
from fileserver.model.fingerprints import fingerprint_of
from fileserver.model.locks.file_locks import encode_spans
from fileserver.store.invariants.violation import require, require_equal, require_same_entries, require_same_order
from fileserver.store.tables import bucket_table, multipart_table
from fileserver.store.tables.bucket_table import BucketTable
from fileserver.store.tables.clients import ClientTable
from fileserver.store.tables.lock_table import LockTable
from fileserver.store.tables.multipart_table import MultipartTable
from fileserver.store.tables.staging_table import StagingTable
from fileserver.store.tables.users import UserTable, _is_admin


def check_uploads(table: MultipartTable) -> None:
    """Check the totals of each multipart upload, and those of the table."""
    uploads = table.copy_unsorted()
    for upload in uploads:
        pieces = [piece for part in upload.parts.values() for piece in pieces_of(part.content)]
        require_equal(f"the size of an upload of {upload.name!r}", upload.size, sum(map(len, pieces)))
        require_equal(f"the pieces of an upload of {upload.name!r}", upload.pieces, len(pieces))
    require_same_order("the index of uploads", table._uploads, sorted(map(multipart_table._key, uploads)))
    deadlines = sorted((upload.deadline_us, upload.name, upload.id) for upload in uploads)
    require_same_order("the uploads' deadlines", table.deadlines, deadlines)
    require_equal("the number of uploads and parts", table.entries, sum(1 + len(upload.parts) for upload in uploads))
    require_equal("the bytes of all uploads", table.content_bytes, sum(upload.size for upload in uploads))
    require_equal("the uploads' digest", table.digest, sum(map(multipart_table._fingerprint, uploads)))


def check_stagings(table: StagingTable) -> None:
    """Check that deadlines, reservations and promised blobs belong to existing stagings."""
    if table._has_deadlines:
        require_same_order("the stagings with deadlines", sorted(table.deadlines), sorted(table._pieces))
    require(table.reservations.keys() <= table._pieces.keys(), "a reservation outlasts its staging")
    reserved = {extent.blob.id for key in table.reservations for extent in extents_of(tuple(table._pieces[key]))}
    require(table.promised <= reserved, "a promised blob outlasts its staging")


def check_locks(table: LockTable) -> None:
    """Check everything that is derived from the leases and their claims."""
    digest = 0
    checksums: dict[bytes, dict[int, int]] = {}
    for lease, (user, deadline_us, version) in table.leases.items():
        digest += crc32(b"%b %b %d" % (lease, user, deadline_us)) + version
        checksums[lease] = {}
    spans = Counter[Name]()
    for identity, claims in table.claims.items():
        require(bool(claims), f"file {identity} is in the lock table without a claim")
        for lease, held in claims.items():
            require(lease in table.leases, f"a claim on {held.name!r} outlasts its lease")
            spans[table.leases[lease].user] += len(held.spans)
            text = b"%d %b %b %d %d " % (identity, lease, held.name, held.is_orphan, held.is_wanted)
            checksums[lease][identity] = crc32(text + encode_spans(held.spans))
            digest += checksums[lease][identity]
    deadlines = sorted((lease.deadline_us, word) for word, lease in table.leases.items())
    require_same_order("the leases' deadlines", table._deadlines, deadlines)
    require_same_entries("the claims by lease", table._identities, checksums)
    require_equal("the leases by user", table._leases_of, Counter(lease.user for lease in table.leases.values()))
    require_equal("the locked ranges by user", table._spans_of, spans)
    require_equal("the number of locked ranges", table._spans, spans.total())
    require_equal("the locks' digest", table.digest, digest)


def check_clients(table: ClientTable) -> None:
    """Check that each client is queued for removal exactly once."""
    queued = sorted(chain.from_iterable(table._queue.blocks()))
    require_same_order("the queue of clients", queued, sorted(table._last))
    require_equal("the number of clients", len(table), len(queued))


def check_users(table: UserTable) -> None:
    """Check everything that is derived from the users, including the cached rights."""
    users = table.by_name.values()
    require_same_order("the users' names", table.names, sorted(table.by_name))
    require_same_order("the admins", sorted(table._admins), sorted(user.name for user in users if _is_admin(user)))
    expiries = sorted((user.expires_us, user.name) for user in users if user.expires_us and not user.is_expired)
    require_same_order("the users' expiries", table.expiries, expiries)
    require_equal("the users' digest", table.digest, sum(map(table.fingerprint, users)))
    revoked = table.revoked
    require_equal("the revocations' digest", revoked.digest, sum(map(fingerprint_of, revoked.by_name.values())))
    require_equal("the bytes of all users", table.size_bytes, sum(user.size_bytes for user in users))
    for user in users:
        require(max(user.credentials) <= table.last_credential, f"a credential of {user.name!r} would be used again")
        for secret in user.old_secrets:
            is_scheduled = table.next_deadline_us is not None and table.next_deadline_us <= secret.deadline_us
            require(is_scheduled, f"an old secret of {user.name!r} would expire late")
    for name, rights in table._rights.items():
        sources = filter(None, map(table.by_name.get, (ANYONE, name)))
        permissions = tuple(permission for user in sources for permission in user.permissions)
        require_equal(f"the cached rights of {name!r}", rights, Rights.of(permissions))


def check_buckets(table: BucketTable) -> None:
    """Check the totals of the buckets' settings."""
    require_equal("the buckets' digest", table.digest, sum(settings.checksum for settings in table.by_prefix.values()))
    size_bytes = sum(bucket_table._size_of(bucket, settings) for bucket, settings in table.by_prefix.items())
    require_equal("the bytes of the buckets' settings", table._size_bytes, size_bytes)

"""Fuzz targets for what is on disk: the log of a directory, snapshots and the hard state."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from io import BytesIO
from pathlib import Path
from random import Random
from struct import Struct
from typing import Final
from zlib import crc32

from fileserver.model.access.users import Author
from fileserver.model.commands import SealStaging, SetRule, SetUser, StageBlob, Write
from fileserver.server.backend.machine import PREVIOUS, SUPPORTED, StoreMachine
from fileserver.store.formats import (
    columns,
    history_chunks,
    named_columns,
    record_chunks,
    results,
    shared_content,
    snapshot_chunks,
)
from fileserver.store.formats import snapshot as store_snapshot
from fileserver.store.store import Store
from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.sessions import replica
from raftnode.sessions.entries import encode_batch as encode_batch_entry
from raftnode.sessions.entries import encode_open_session
from raftnode.sessions.replica import Replica
from raftnode.storage import (
    clock_file,
    log_format,
    log_recovery,
    recovery,
    reserve,
    segmented_log,
    segments,
    snapshot_format,
    snapshots,
    storage,
)
from raftnode.storage.checksums import CHECKSUM, Checksum
from raftnode.storage.errors import DiskHealth, LogCorrupt, SnapshotCorrupt, WrongDirectory
from raftnode.storage.filesystem import OpenMode, write_all
from raftnode.storage.log_end import LOG_END_NAME
from raftnode.storage.log_format import (
    CHECKED_FROM,
    FRAME_HEAD,
    FRAME_HEAD_BYTES,
    FRAME_MAGIC,
    HEADER_BYTES,
    BadFrame,
    BadHeader,
    OtherVersion,
    SegmentHeader,
    StorageIdentity,
    decode_body,
    decode_header,
    encode_body,
    encode_frame,
    is_valid,
)
from raftnode.storage.recovery import Recovered
from raftnode.storage.snapshot_format import CHUNK_HEAD, FOOTER_BYTES, FOOTER_MARK, Footer
from raftnode.storage.snapshots import FoundSnapshots, SnapshotStore
from raftnode.storage.storage import Storage
from raftnode.versions import ClusterVersion, ReleaseTooOld
from statemachine.interface.events import HardState, Stretch
from tests.stage5_evidence.fuzzing.cbor_changes import with_one_change
from tests.stage5_evidence.fuzzing.containers import join_files, split_files
from tests.stage5_evidence.fuzzing.findings import place_of
from tests.stage5_evidence.fuzzing.peer_targets import CBOR_TOKENS
from tests.stage5_evidence.fuzzing.target import Target, with_constants
from tests.support.store.commands import (
    by,
    cas,
    copy,
    encode,
    new_store,
    once,
    part,
    propose,
    quota,
    rename,
    write,
)
from tests.support.store.users import AS_OPERATOR

IDENTITY: Final = StorageIdentity(cluster="demo", server_id=3)
DIRECTORY: Final = Path("/data")
_U32: Final = Struct("<I")
_CLOCK_HEAD: Final = Struct("<QQ")

# ------------------------------------------------------------------------------------------------ log


def disk_with(files: Mapping[str, bytes]) -> SimulatedDisk:
    """Return a disk with these files in the directory."""
    disk = SimulatedDisk()
    disk.make_directory(DIRECTORY)
    for name, content in files.items():
        handle = disk.open(DIRECTORY / name, OpenMode.CREATE)
        write_all(disk, handle, [content], 0, flush=True)
        disk.close(handle)
    disk.flush_directory(DIRECTORY)
    return disk


def files_of(disk: SimulatedDisk) -> dict[str, bytes]:
    """Return the files in the directory, except the lock."""
    names = disk.list_directory(DIRECTORY)
    return {name: bytes(disk.content(DIRECTORY / name)) for name in names if name != "lock"}


def run_log(data: bytes) -> Hashable:
    """Open a directory, write to it and open it again. If it is refused, it must not change."""
    files = {name: content for name, content in split_files(data).items() if name not in ("", ".", "..", "lock")}
    disk = disk_with(files)
    try:
        opened, recovered = Storage.open(DIRECTORY, IDENTITY, disk)
    except (LogCorrupt, SnapshotCorrupt, WrongDirectory):
        assert files_of(disk) == files
        raise
    entries = _entries_of(recovered)
    more = Stretch(recovered.last_index + 1, 9, (b"more",))
    opened.save(HardState(9, 2), (more,))
    entries.append((more.first_index, 9, b"more"))
    _check_read_back(opened, entries)
    opened.close()
    reopened, again = Storage.open(DIRECTORY, IDENTITY, disk)
    _check_read_back(reopened, entries)
    reopened.close()
    assert again.torn is None
    assert again.hard_state == HardState(9, 2)
    assert again.snapshot == recovered.snapshot
    assert _entries_of(again) == entries
    return len(entries) - 1, recovered.torn is None, recovered.snapshot is None, len(recovered.damaged_snapshots)


def _check_read_back(storage: Storage, entries: list[tuple[int, int, bytes]]) -> None:
    """Check that storage reads back the entries that it recovered or saved."""
    place, last_index = 0, entries[-1][0]
    while place < len(entries):
        read = storage.read_entries(entries[place][0], last_index)
        assert list(read) == [entry for _, _, entry in entries[place : place + len(read)]]
        place += len(read)


def _entries_of(recovered: Recovered) -> list[tuple[int, int, bytes]]:
    """Return the index, term and content of each entry, after checking that no index is missing."""
    found = [
        (stretch.first_index + position, stretch.term, entry)
        for stretch in recovered.stretches
        for position, entry in enumerate(stretch.entries)
    ]
    assert [index for index, _, _ in found] == list(range(recovered.first_index, recovered.first_index + len(found)))
    assert recovered.first_index == (1 if recovered.snapshot is None else recovered.snapshot.index + 1)
    return found


def log_examples() -> list[bytes]:
    """Return directories at several moments of a server's life, written by the product's own code."""
    disk = SimulatedDisk()
    found = []

    def note() -> None:
        files = {name: content for name, content in files_of(disk).items() if name not in reserve.NAMES}
        found.append(join_files({name: _without_blank(content) for name, content in files.items()}))

    opened, _ = Storage.open(DIRECTORY, IDENTITY, disk)
    note()
    opened.save(HardState(1, 3), (Stretch(1, 1, (b"", b"one")),))
    note()
    for index in range(3, 24):
        opened.save(None, (Stretch(index, 1 + index // 8, (b"entry %d" % index,)),))
        if opened.needs_next:
            opened.prepare_next()
    opened.save(HardState(5, None), (Stretch(20, 5, (b"instead", b"of others")),))
    note()
    writer = opened.snapshots.create(10, 2)
    writer.append(b"state")
    writer.commit()
    note()
    opened.compact(11)
    opened.save_clock(123_456_789, 2)
    note()
    receiver = opened.snapshots.receive(40, 5)
    receiver.write(0, _snapshot_file(40, 5, (b"state", b"of another")))
    receiver.finish()
    note()
    opened.reset_to(40, 5)
    opened.save(None, (Stretch(41, 5, (b"behind",)), Stretch(42, 6, (b"and", b"more"))))
    opened.close()
    note()
    # A torn frame was never flushed, so no record of the log's end includes it.
    torn = {name: content[:-5] for name, content in split_files(found[1]).items() if name != LOG_END_NAME}
    return [b"", *found, join_files(torn)]


def _without_blank(content: bytes) -> bytes:
    """Return a file without its preallocated zeros. Frames end at multiples of 8 bytes."""
    size_bytes = len(content.rstrip(b"\0"))
    return content[: size_bytes + -size_bytes % 8]


def repair_log(data: bytes, random: Random) -> bytes:
    """Correct the checksums in all files, and often the chain of frames, so that changed contents are accepted."""
    files = split_files(data)
    chain = sequence = previous_end = None
    joins = random.random() < 0.8
    for name in sorted(files):
        content = bytearray(files[name])
        if name.endswith(".seg") and len(content) >= HEADER_BYTES:
            chain, sequence, previous_end = _repair_segment(content, chain, sequence, previous_end, joins=joins)
        elif name.endswith(".snap"):
            content = bytearray(repair_snapshot_file(bytes(content), random))
        elif name == "clock" and len(content) >= _CLOCK_HEAD.size + _U32.size:
            content[16:20] = _U32.pack(crc32(content[:16]))
        files[name] = bytes(content)
    return join_files({name: content[:65_000] for name, content in files.items()})


_CHAIN_AT: Final = Struct("<IQ")
_CHAIN_OFFSET: Final = 52
_PREVIOUS_END_OFFSET: Final = 88


def _repair_segment(
    content: bytearray, chain: int | None, sequence: int | None, previous_end: int | None, *, joins: bool
) -> tuple[int, int, int]:
    """Correct the header and the frames in place; return what the next segment's header must contain."""
    content[HEADER_BYTES - 4 : HEADER_BYTES] = _U32.pack(crc32(content[: HEADER_BYTES - 4]))
    try:
        header = decode_header(bytes(content[:HEADER_BYTES]))
    except (BadHeader, OtherVersion):
        return 0, 1, 0
    if chain is not None and sequence is not None and previous_end is not None and joins:
        content[:HEADER_BYTES] = SegmentHeader(
            *(header.cluster_hash, header.server_id, header.number, header.salt, chain, sequence),
            *(header.first_index, header.hard_state, previous_end),
        ).encode()
    else:
        chain, sequence = header.chain, header.sequence
    offset = HEADER_BYTES
    while offset + FRAME_HEAD_BYTES <= len(content):
        end = repair_frame(content, offset, header.salt, chain if joins else None, sequence, header.checksum)
        if end is None:
            break
        chain = FRAME_HEAD.unpack_from(content, offset)[1]
        sequence = (sequence + 1) % (1 << 64)
        offset = end
    return chain, sequence, offset


def repair_frame(
    content: bytearray,
    offset: int,
    salt: int,
    previous: int | None,
    sequence: int,
    checksum: Checksum = CHECKSUM,
) -> int | None:
    """Correct the frame at this offset in place; return its end, or None if there is no frame."""
    magic, _, _, old_previous, body_bytes, flags, run_count, old_sequence = FRAME_HEAD.unpack_from(content, offset)
    end: int = offset + FRAME_HEAD_BYTES + body_bytes
    if magic != FRAME_MAGIC or end > len(content):
        return None
    if previous is None:
        previous, sequence = old_previous, old_sequence
    FRAME_HEAD.pack_into(content, offset, magic, 0, 0, previous, body_bytes, flags, run_count, sequence)
    content[offset + 8 : offset + 12] = _U32.pack(checksum(content[offset + 12 : offset + FRAME_HEAD_BYTES], salt))
    content[offset + 4 : offset + 8] = _U32.pack(checksum(content[offset + CHECKED_FROM : end], salt))
    return end


LOG = Target(
    "log",
    (recovery, log_recovery, log_format, clock_file, storage, snapshots, snapshot_format, segments, segmented_log),
    run_log,
    (LogCorrupt, SnapshotCorrupt, WrongDirectory),
    log_examples,
    tokens=(
        *(_U32.pack(FRAME_MAGIC), b"log-0000000000000001.seg", b"log-0000000000000002.seg", b"clock", b"log-next.tmp"),
        *(b"snapshot-0000000000000010-0000000000000002.snap", b"snapshot-0000000000000009-0000000000000002.snap"),
    ),
    repair=repair_log,
    environment=with_constants(
        *((segments, "SIZE_BYTES_MIN", 512), (segments, "SIZE_BYTES_MAX", 512), (segments, "_FILL_BYTES", 512)),
        (reserve, "RESERVE_BYTES", 16),
    ),
    size_bytes_max=6000,
)

# ------------------------------------------------------------------------------------------ hard state


def run_hard_state(data: bytes) -> Hashable:
    """Decode a frame with salt 0 if the first byte is odd; otherwise the header of a segment."""
    content = data[1:]
    if not data[:1] or data[0] % 2 == 0:
        header = decode_header(content)
        assert decode_header(header.encode()) == header
        return header.belongs_to(IDENTITY), header.hard_state.voted_for is None
    if not is_valid(content, 0, 0):
        return "not whole"
    hard_state, reset, stretches = decode_body(content, 0)
    if not all(stretch.entries for stretch in stretches):
        return "a stretch without entries"
    _, buffers = encode_frame(encode_body(hard_state, stretches, reset), 0, 0, 1)
    assert decode_body(b"".join(buffers), 0) == (hard_state, reset, stretches)
    return hard_state is None, reset is None, len(stretches)


def hard_state_examples() -> list[bytes]:
    header = SegmentHeader(IDENTITY.cluster_hash, 3, 7, 123, 456, 9, 100, HardState(5, 2), 4096)
    nobody = SegmentHeader(IDENTITY.cluster_hash, 3, 1, 0, 0, 1, 1, HardState(0, None), 0)
    stretches = [Stretch(1, 4, (b"one", b"two")), Stretch(3, 5, (b"three",))]
    bodies = (
        encode_body(HardState(5, 2), ()),
        encode_body(HardState(5, None), stretches),
        encode_body(None, stretches[1:]),
        encode_body(HardState(6, 1), stretches, (40, 5)),
    )
    frames = [b"".join(encode_frame(body, 0, 99, 12)[1]) for body in bodies]
    return [b"\0" + header.encode(), b"\0" + nobody.encode(), *(b"\1" + frame for frame in frames)]


def repair_hard_state(data: bytes, _: Random) -> bytes:
    """Correct the checksums."""
    content = bytearray(data[1:])
    if not data[:1] or data[0] % 2 == 0:
        if len(content) >= HEADER_BYTES:
            content[HEADER_BYTES - 4 : HEADER_BYTES] = _U32.pack(crc32(content[: HEADER_BYTES - 4]))
    elif len(content) >= FRAME_HEAD_BYTES:
        repair_frame(content, 0, 0, None, 0)
    return data[:1] + bytes(content)


HARD_STATE = Target(
    "hard-state",
    (log_format,),
    run_hard_state,
    (BadHeader, OtherVersion, BadFrame),
    hard_state_examples,
    tokens=(_U32.pack(FRAME_MAGIC), log_format.HEADER_MAGIC),
    repair=repair_hard_state,
    size_bytes_max=1000,
)

# -------------------------------------------------------------------------------------------- snapshot

_COUNTED_MAX: Final = 1 << 62
"""Numbers have 63 bits, and no server gets this far. Snapshots with higher numbers needn't work afterwards."""
_INDEX: Final = 10
_TERM: Final = 2


def _snapshot_file(index: int, term: int, chunks: tuple[bytes, ...]) -> bytes:
    """Return a file as `SnapshotWriter` writes it."""
    disk = SimulatedDisk()
    disk.make_directory(DIRECTORY)
    writer = SnapshotStore(disk, DIRECTORY, IDENTITY.cluster_hash, DiskHealth(), FoundSnapshots((), ())).create(
        index, term
    )
    for chunk in chunks:
        writer.append(chunk)
    return bytes(disk.content(writer.commit().path))


def run_snapshot(data: bytes) -> Hashable:
    """Receive, read, restore and use a snapshot. If restoring it fails, the replica must not change."""
    disk = SimulatedDisk()
    disk.make_directory(DIRECTORY)
    kept = SnapshotStore(disk, DIRECTORY, IDENTITY.cluster_hash, DiskHealth(), FoundSnapshots((), ()))
    receiver = kept.receive(_INDEX, _TERM)
    receiver.write(0, data)
    try:
        meta = receiver.finish()
    except SnapshotCorrupt:
        assert files_of(disk) == {}
        raise
    chunks = list(kept.read(meta))
    store = Store()
    target = Replica(StoreMachine(store), SUPPORTED.number)
    target.apply(1, encode_open_session(5, 1, 1))
    before = store.state_hash()
    try:
        restore = target.begin_restore()
        for chunk in chunks:
            restore.feed(chunk)
        restore.finish()
    except (ValueError, ReleaseTooOld) as error:
        assert (store.state_hash(), target.applied_index, len(target.sessions)) == (before, 1, 1)
        return "refused", place_of(error)
    _use(target, store)
    return len(chunks), min(store.files, 5), len(target.sessions)


def _use(target: Replica, store: Store) -> None:
    """Check that a restored replica applies batches, makes an equal snapshot, shows its files and lets them expire."""
    if max(target.applied_index, store.version) >= _COUNTED_MAX:
        return
    batch = encode(write(b"new", b"x"), part(7, b"more"), cluster_version=1)
    target.apply(target.applied_index + 1, encode_open_session(target.clock_us, 99, 1))
    session = target.session_of(99)
    assert session is not None
    target.apply(target.applied_index + 1, encode_batch_entry(target.clock_us, session.session, 1, 0, batch))
    assert store.lookup(b"new") is not None
    for each in list(target.sessions):
        store.apply(0, each, BytesIO(encode(part(7, b"more"), cluster_version=1)))
    other_store = Store()
    other = Replica(StoreMachine(other_store), SUPPORTED.number)
    restore = other.begin_restore()
    for chunk in target.snapshot():
        restore.feed(chunk)
    restore.finish()
    assert other_store.state_hash() == store.state_hash()
    view = store.view()
    while view.next_slice(100):
        pass
    store.advance(2**63)


def _state_chunks(payloads: tuple[bytes, ...], version: ClusterVersion) -> tuple[bytes, ...]:
    state = Replica(StoreMachine(new_store(cluster_version=version.number)), version.number)
    state.upgrade(version)
    state.apply(1, encode_open_session(1_000_000, 1, 5))
    for sequence, payload in enumerate(payloads, start=1):
        state.apply(sequence + 1, encode_batch_entry(2_000_000, 1, sequence, 0, payload))
    return tuple(state.snapshot())


def snapshot_examples() -> list[bytes]:
    files = encode(write(b"a", b"one"), write(b"b", b"two", 100), write(b"c"))
    staged = encode(part(7, b"x" * 40), part(8, b"y" * 70))
    big = encode(part(1, b"z" * 100), write(b"big", 1, 5))
    described = propose(Write(b"d", b"", attributes=(("key", "value"),)))
    others = encode(described, write(b"e", flags=5), by(Author(b"anna"), write(b"f")), once(b"job", 1, cas(b"f", 0)))
    sealed = encode(*[part(1, b"abc"), propose(SealStaging(1, 2))] * 3, write(b"sealed", 1), copy(b"sealed", b"twin"))
    promised = encode(part(1, b"abc"), propose(StageBlob(1, 40, 1, b"big", 80)))
    rules = propose(SetRule(b"", 1)), quota(b"a", 99), write(b"a", b"one", 9), rename(b"a", b"b")
    users = SetUser(b"anna", b"admin ", exists=False), SetUser(b"anyone", b"write ", exists=True)
    records = encode(*rules, *(by(AS_OPERATOR, propose(each)) for each in users))
    states = ((records,), (), (files,), (files, staged), (big, files, staged), (others,), (sealed,), (promised,))
    return [
        _snapshot_file(_INDEX, _TERM, _state_chunks(state, version))
        for state in states
        for version in (PREVIOUS, SUPPORTED)
    ]


def _chunks_of(data: bytes) -> list[bytes]:
    """Return the chunks in a file that may be damaged."""
    chunks = []
    offset = snapshot_format.HEADER_BYTES
    while offset + CHUNK_HEAD.size <= len(data):
        size_bytes, _ = CHUNK_HEAD.unpack_from(data, offset)
        begin = offset + CHUNK_HEAD.size
        if size_bytes == FOOTER_MARK:
            break
        chunks.append(data[begin : min(begin + size_bytes, max(len(data) - FOOTER_BYTES, begin))])
        offset = begin + size_bytes
    return chunks


def repair_snapshot_file(data: bytes, random: Random) -> bytes:
    """Return a complete file with the same chunks and correct checksums. Often, one of the chunks is changed."""
    if len(data) < snapshot_format.HEADER_BYTES:
        return data
    _, _, index, term = Struct("<8sI4x16sQQ4x").unpack_from(data)[1:5]
    chunks = _chunks_of(data)
    if chunks and random.random() < 0.5:
        position = int(random.random() * len(chunks))
        chunks[position] = with_one_change(chunks[position], random)
    parts = [snapshot_format.encode_header(IDENTITY.cluster_hash, index, term)]
    check = 0
    for chunk in chunks:
        check = CHECKSUM(chunk, check)
        parts += CHUNK_HEAD.pack(len(chunk), check), chunk
    sizes = sum(map(len, chunks))
    whole_bytes = sum(map(len, parts)) + FOOTER_BYTES
    parts.append(Footer(index, term, len(chunks), sizes, whole_bytes, check).encode())
    return b"".join(parts)


def repair_snapshot(data: bytes, random: Random) -> bytes:
    """Correct the lengths and checksums, the index and the term."""
    if len(data) < snapshot_format.HEADER_BYTES:
        return data
    header = snapshot_format.encode_header(IDENTITY.cluster_hash, _INDEX, _TERM)
    return repair_snapshot_file(header + data[len(header) :], random)


SNAPSHOT = Target(
    "snapshot",
    (
        snapshots,
        snapshot_format,
        store_snapshot,
        snapshot_chunks,
        record_chunks,
        named_columns,
        history_chunks,
        shared_content,
        results,
        columns,
        replica,
    ),
    run_snapshot,
    (SnapshotCorrupt,),
    snapshot_examples,
    tokens=CBOR_TOKENS,
    repair=repair_snapshot,
    environment=with_constants((store_snapshot, "PIECE_BYTES", 64)),
)

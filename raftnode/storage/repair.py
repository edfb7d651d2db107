"""Lets the log of a damaged directory continue after what is left of it (:mod:`raftnode.storage.findings`).

No damaged file is changed, because it may hold the last copy of some entries. A new segment says where the previous one
ends, and has the hard state. Files that would be in its way are renamed, and stay until the server has caught up.

The first step records an end that the log doesn't reach. So after a crash at any later step, the directory is still
found to be incomplete, and the repair is repeated.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

from raftnode.storage.checksums import FORMAT_VERSION
from raftnode.storage.filesystem import FileSystem, OpenMode, opened, write_all
from raftnode.storage.findings import Findings, Repair
from raftnode.storage.log_end import LogEnd, LogEndFile
from raftnode.storage.log_format import SegmentHeader, StorageIdentity, encode_body, encode_frame
from raftnode.storage.reserve import Reserve
from raftnode.storage.segments import TEMPORARY_NAME, segment_path

SET_ASIDE_SUFFIX: Final = ".damaged"


def carry_out(
    filesystem: FileSystem, directory: Path, identity: StorageIdentity, end_file: LogEndFile, findings: Findings
) -> None:
    """Repair a directory, which has no temporary files. Raises OSError."""
    repair = findings.repair
    assert repair is not None, "the directory is complete"
    header = _next_header(identity, int.from_bytes(filesystem.random_bytes(4), "little"), findings, repair)
    body = encode_body(header.hard_state, ())
    _, frame = encode_frame(body, header.salt, header.chain, header.sequence, header.checksum)
    temporary = directory / TEMPORARY_NAME
    with opened(filesystem, temporary, OpenMode.CREATE) as handle:
        write_all(filesystem, handle, [header.encode(), *frame], 0, flush=True)
    end_file.replace(repair.end)
    names = filesystem.list_directory(directory)
    for path in repair.unusable:
        candidates = (f"{path.name}.{number}{SET_ASIDE_SUFFIX}" for number in count(1))
        filesystem.rename(path, directory / next(name for name in candidates if name not in names))
    filesystem.flush_directory(directory)
    filesystem.rename(temporary, segment_path(directory, header.number))
    filesystem.flush_directory(directory)
    end_file.replace(
        LogEnd(header.number, header.sequence + 1, repair.end.last_entry, header.hard_state, repair.end.lost_entry)
    )


def _next_header(identity: StorageIdentity, salt: int, findings: Findings, repair: Repair) -> SegmentHeader:
    log = findings.log
    return SegmentHeader(
        identity.cluster_hash,
        identity.server_id,
        number=repair.end.segment + 1 if log is None else log.segments[-1].number + 1,
        salt=salt,
        chain=0 if log is None else log.chain,
        sequence=1 if log is None else log.sequence,
        first_index=repair.kept_index + 1 if log is None else log.next_index,
        hard_state=repair.end.hard_state,
        previous_end=0 if log is None else log.segments[-1].size_bytes,
        format_version=max(repair.format_version, FORMAT_VERSION),
    )


def find_set_aside(filesystem: FileSystem, directory: Path) -> list[Path]:
    """Return the files that repairs have renamed. Raises OSError."""
    names = sorted(filesystem.list_directory(directory))
    ours = [name for name in names if name.startswith(("log-", "snapshot-"))]
    return [directory / name for name in ours if name.endswith(SET_ASIDE_SUFFIX)]


def remove_set_aside(reserve: Reserve, paths: list[Path]) -> None:
    """Give the space of such files to the reserve, and take them off the list. Raises OSError."""
    while paths:
        with suppress(FileNotFoundError):  # An operator may have taken it.
            reserve.absorb(paths[-1])
        paths.pop()

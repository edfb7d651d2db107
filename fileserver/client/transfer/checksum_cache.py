"""Remembers the checksums of local files, so that ``put`` and ``get`` needn't read unchanged files again.

A *fact* is a line of text: the file with this device, inode, size, mtime and ctime has this checksum. A comparison only
asks whether the fact that it expects is known. Nothing is parsed, so a damaged line simply never matches.

A fact stays true if every later write changes the ctime, which no program can set. Four kinds of write don't:

- A write in the same clock tick as the previous change. So the ctime must be older than a tick, as in Git's index.
- A write that is in progress, because the kernel sets the times before it copies the data. So the mtime must be old.
- A write through ``mmap`` to a page that is already dirty, because only page faults set the times. Writeback makes the
  page fault again, so it is started before the file is read. That rules out tmpfs, which has no writeback.
- A write that reached the disk before a crash, while its ctime was still in memory. So facts last only until a reboot.

Each pair of a local directory and a remote folder has one list: the boot id, and then its facts. A run replaces that
list with the facts that it has confirmed, so the last of several concurrent runs wins, and outdated facts disappear.
"""

from __future__ import annotations

import hashlib
import os
import time
from contextlib import suppress
from io import FileIO
from itertools import islice
from pathlib import Path
from typing import Final

from fileserver.client.transfer.checksums import Checksum
from fileserver.client.transfer.file_systems import start_writeback
from fileserver.client.transfer.local import LocalFile
from fileserver.client.transfer.parallel import SMALL_BYTES
from fileserver.client.transfer.threads import in_thread
from fileserver.client.transfer.transfer import Transfer
from fileserver.platforms.entries import entries

_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
_SECOND_NS: Final = 10**9
_CTIME_AGE_NS_MIN: Final = _SECOND_NS // 10
"""Ten times the longest tick of Linux's clock for files."""
_MTIME_AGE_NS_MIN: Final = 60 * _SECOND_NS
_FACTS_MAX: Final = 1_000_000
"""Per list. A fact takes about 90 bytes."""
_TOTAL_BYTES_MAX: Final = 256 << 20
_LISTS_MAX: Final = 1000


class ChecksumCache:
    """The facts of one run. A missing, damaged or unwritable list only makes the run read more."""

    def __init__(self, transfer: Transfer) -> None:
        self._transfer: Final = transfer
        self._path: Final = _list_path(transfer)
        self._boot_id: Final = _boot_id()
        self._loaded: Final = self._load()
        self._confirmed: Final[set[str]] = set()

    def _load(self) -> set[str]:
        if self._path is not None:
            with suppress(OSError):
                boot_id, *facts = self._path.read_text("ascii", errors="replace").split("\n")
                if boot_id == self._boot_id:
                    return {*facts}
        return set()

    def confirms(self, local: LocalFile, checksum: Checksum) -> bool:
        """Return whether a file is known to have a checksum."""
        fact = _fact(local, checksum)
        if fact not in self._loaded:
            return False
        self._confirmed.add(fact)
        return True

    async def watch(self, file: FileIO) -> LocalFile | None:
        """Return the status of a file that is about to be read, if any later write is sure to change that status."""
        if self._path is None or self._transfer.rules.is_dry_run:
            return None
        now_ns = time.time_ns()
        local = LocalFile.of(os.fstat(file.fileno()))
        if not self._transfer.directory.file_systems.has_reliable_ctime(local.device):
            return None
        if local.ctime_ns % _SECOND_NS == 0:  # With small inodes, ext4 stores only whole seconds.
            return None
        if now_ns - local.ctime_ns < _CTIME_AGE_NS_MIN or now_ns - local.mtime_ns < _MTIME_AGE_NS_MIN:
            return None
        try:
            if local.size_bytes <= SMALL_BYTES:
                start_writeback(file.fileno())
            else:
                await in_thread(start_writeback, file.fileno())
        except (OSError, ImportError):  # Python can be built without ctypes.
            return None
        return local

    def add(self, watched: LocalFile, checksum: Checksum) -> None:
        """Record the checksum of a file that was read after `watch`."""
        self._confirmed.add(_fact(watched, checksum))

    def save(self) -> None:
        """Replace the list with the facts of this run."""
        if self._path is None or self._transfer.rules.is_dry_run:
            return
        with suppress(OSError):
            if self._confirmed == self._loaded:
                os.utime(self._path)  # The least recently used lists are evicted first.
            else:
                _write(self._path, "\n".join((self._boot_id, *islice(self._confirmed, _FACTS_MAX))))
                _evict(self._path.parent)


def _fact(local: LocalFile, checksum: Checksum) -> str:
    status = f"{local.device} {local.inode} {local.size_bytes} {local.mtime_ns} {local.ctime_ns}"
    return f"{status} {checksum.algorithm} {checksum.text}"


def _boot_id() -> str:
    """Return the kernel's id for this boot. Without /proc, return one that no list has."""
    try:
        return _BOOT_ID.read_text("ascii").strip()
    except OSError:
        return os.urandom(16).hex()


def _list_path(transfer: Transfer) -> Path | None:
    """Return where the facts of a transfer belong; None if there is no suitable place."""
    try:
        folder = _cache_home().resolve() / "quintet" / "checksums"
        directory = Path(os.fsdecode(transfer.directory.path)).resolve()
        owner = next(each for each in (folder, *folder.parents) if each.exists()).stat().st_uid
    except (OSError, RuntimeError):  # A service may have no home directory.
        return None
    # Under sudo, the home can be another user's. Root must neither trust that user's lists nor create folders there.
    if owner not in (0, entries.user_id()):
        return None
    if folder.is_relative_to(directory):  # The list mustn't become one of the files that are transferred.
        path = os.fsencode(folder.relative_to(directory)) + b"/"
        if transfer.root_of(path) in transfer.roots and not transfer.is_excluded(path):
            return None
    return folder / hashlib.sha256(os.fsencode(directory) + b"\0" + transfer.prefix).hexdigest()[:32]


def _cache_home() -> Path:
    configured = Path(os.environ.get("XDG_CACHE_HOME", ""))
    return configured if configured.is_absolute() else Path.home() / ".cache"


def _write(path: Path, text: str) -> None:
    """Replace a list atomically. Only its owner may read it, as a checksum can reveal a short secret."""
    for folder in reversed(path.parents[:3]):  # The home directory itself is never created.
        folder.mkdir(mode=0o700, exist_ok=True)
    temporary = path.with_suffix(f".{os.urandom(6).hex()}")
    try:
        temporary.touch(mode=0o600, exist_ok=False)
        temporary.write_text(text, "ascii")
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def _evict(folder: Path) -> None:
    """Delete the least recently used lists beyond the limits, including any that a killed run left unfinished."""
    statuses = {path: path.lstat() for path in folder.iterdir()}
    newest_first = sorted(statuses, key=lambda path: statuses[path].st_mtime_ns, reverse=True)
    total_bytes = 0
    for count, path in enumerate(newest_first, start=1):
        total_bytes += statuses[path].st_size
        if count > _LISTS_MAX or total_bytes > _TOTAL_BYTES_MAX:
            path.unlink(missing_ok=True)

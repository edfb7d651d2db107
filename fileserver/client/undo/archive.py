"""The tar archive that outlives an interrupted undo, with a script that brings its files back.

All entries are regular files with plain relative paths, so none can be extracted outside the target directory.
"""

from __future__ import annotations

import os
import shlex
import shutil
import stat
import tarfile
import tempfile
import time
import unicodedata
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Final, TypeAlias

from fileserver.model.attributes.metadata import PERMISSIONS, mode_in, parse_mtime
from fileserver.model.files import MODE_ATTRIBUTE, MTIME_ATTRIBUTE, File, Name
from fileserver.model.keeping.undo import Reversal
from fileserver.model.names import path_of
from raftnode import portable

_SavedFile: TypeAlias = Callable[[Name], File | None]

OVERHEAD_BYTES: Final = 4 * tarfile.BLOCKSIZE
"""What an entry usually needs besides its content, at most."""
_COMPONENT_BYTES_MAX: Final = 255
_DEFAULT_MODE: Final = 0o644
_OWNER_ONLY: Final = 0o600
_SCRIPT_NAME: Final = "bring-back.sh"
_SCRIPT_START: Final = """\
# Writes the files of an interrupted undo, except those that have changed since it began. It can safely be repeated.
# The arguments are the command that reaches the cluster, such as: quintet-fs --servers HOST
[ $# -gt 0 ] || set -- quintet-fs
here=$(dirname "$0")
touch "$here/done" "$here/current" || exit 5
back_before=$(grep -c '' "$here/done")
failures=0
missing_again=0

# A file has advice if cas can't write it: without its mode, it would be readable by all, or a link would be text.
bring_back() {
    name=$1 file=$here/$2 version=$3 expiry=$4 modes=$5 advice=$6
    shift 6
    case $name in
        */) [ -z "$advice" ] || { require_private_folder "$@"; return; } ;;
    esac
    was_back && return
    error=$advice
    if [ -z "$advice" ]; then
        error=$("$@" cas --empty "$expiry" --file "$file" -- "$name" "$version" 2>&1 </dev/null)
        case $? in
            0) note_back; return ;;
            1 | 2 | 3) ;;
            *) stop "$error" ;;
        esac
    fi
    compare "$@"
    case $state,$version in
        same,*) note_back; return ;;
        different,0) error="somebody has created it again" ;;
    esac
    report "$error"
}

require_private_folder() {
    compare "$@"
    [ $state = same ] && return
    report "$advice"
    stop "its files would be readable by all, so bring it back and run this again"
}

# A later change may be somebody's work, but it may also be an undo that has taken this one back by mistake.
check() {
    name=$1 file=$here/$2 version=$3 expiry=$4 modes=$5
    shift 6
    was_back || return
    compare "$@"
    case $state,$version,$expiry in
        same,*) ;;
        missing,*,--expires=*) report "it was back, but has expired or been deleted" ;;
        missing,0,*) report "it was back, but has been deleted"; missing_again=$((missing_again + 1)) ;;
        *) report "it was back, but is $state now" ;;
    esac
}

was_back() {
    head -n "$back_before" "$here/done" 2>/dev/null | grep -Fxq -e "$name"
}

note_back() {
    printf '%s\\n' "$name" >>"$here/done"
}

compare() {
    failure=$("$@" read -- "$name" 2>&1 >"$here/current" </dev/null)
    case $? in
        0) cmp -s "$here/current" "$file" && state=same || state=different ;;
        1) state=missing ;;
        2 | 3) state=unreadable ;;
        *) stop "can't compare $name with $file: $failure" ;;
    esac
    if [ $state = same ] && [ -n "$modes" ]; then
        "$@" info --json -- "$name" </dev/null | grep -Eq '"mode": *"('"$modes"')"' || state=different
    fi
}

report() {
    printf 'left %s alone; its earlier content is in %s\\n    %s\\n' "$name" "$file" "$1" >&2
    failures=$((failures + 1))
}

stop() {
    printf '%s\\n' "$1" >&2
    exit 5
}

each_file() {
"""
_SCRIPT_END: Final = """\
}

echo "writing the remaining files, one by one" >&2
step=bring_back
each_file "$@"
echo "checking the $back_before files that were already back" >&2
step=check
each_file "$@"

if [ $missing_again -gt 0 ]; then
    printf 'if the files were deleted by mistake, remove %s, and run this command again\\n' "$here/done" >&2
fi
[ $failures -eq 0 ] || stop "files that aren't back: $failures"
printf 'the files have their earlier content, so you can delete %s\\n' "$here" >&2
echo "their attributes weren't restored, and files that the mistake has created may remain" >&2
"""


def entries_for(names: Collection[Name]) -> dict[Name, str]:
    """Return each file's entry: its path below ``files/``, or a number if a local file can't have that path."""
    paths = {name: path_of(name).decode("utf-8", "surrogateescape") for name in names}
    uses = Counter(map(_folded, paths.values()))
    for path in [*uses]:
        uses.update(path[:index] for index, character in enumerate(path) if character == "/")
    return {
        name: f"files/{path}" if _is_plain(name) and uses[_folded(path)] == 1 else f"other/{number}"
        for number, (name, path) in enumerate(paths.items())
    }


def _folded(path: str) -> str:
    """Return a path as the file systems compare it that ignore case and normalization."""
    return unicodedata.normalize("NFD", path).casefold()


def _is_plain(name: Name) -> bool:
    path = path_of(name)
    is_printable = path.decode("utf-8", "surrogateescape").isprintable()  # The script shows it on a terminal.
    if not is_printable or b"\\" in path:
        return False
    return all(each not in (b"", b".", b"..") and len(each) <= _COMPONENT_BYTES_MAX for each in path.split(b"/"))


def header_for(entry: str, file: File) -> bytes:
    """Return what precedes a file's content in the archive."""
    attributes = dict(file.attributes)
    mode = mode_in(attributes) or _DEFAULT_MODE
    mtime_ns = parse_mtime(attributes.get(MTIME_ATTRIBUTE, "")) or file.modified_us * 1000
    return _header(entry, file.size, mode & PERMISSIONS | _OWNER_ONLY, mtime_ns // 10**9)


def _header(entry: str, size_bytes: int, mode: int, mtime_seconds: int) -> bytes:
    info = tarfile.TarInfo(entry)
    info.size = size_bytes
    info.mode = mode
    info.mtime = mtime_seconds
    return info.tobuf(tarfile.PAX_FORMAT, "utf-8")


def padding_for(size_bytes: int) -> bytes:
    """Return what follows content of this size in the archive."""
    return bytes(-size_bytes % tarfile.BLOCKSIZE)


class Archive:
    """A named spool, in a temporary directory that only its owner can enter. Creating it raises OSError."""

    def __init__(self) -> None:
        self._directory: Final = Path(tempfile.mkdtemp(prefix="quintet-undo-"))
        self._path: Final = self._directory / "earlier.tar"
        try:
            self._path.touch(_OWNER_ONLY)
            self.spool: Final[IO[bytes]] = self._path.open("r+b")
        except OSError:
            shutil.rmtree(self._directory, ignore_errors=True)
            raise

    def advice(self, program: str) -> str:
        """Say how to bring the files back. ``program`` is the command line that reaches the cluster."""
        extract = shlex.join(["tar", "-xf", str(self._path), "-C", str(self._directory)])
        script = shlex.join(["sh", str(self._directory / _SCRIPT_NAME)])
        condition = "if running the undo again fails because the history no longer has the files"
        return f"{condition}, bring them back with: {extract} && {script} {program}"

    def finish(
        self,
        uploads: Sequence[Reversal],
        entries: dict[Name, str],
        saved_file: _SavedFile,
        present: Mapping[Name, File],
    ) -> None:
        """Add the script and the end of the archive, and flush it to disk. Raises OSError.

        ``present`` has the files that the uploads replace.
        """
        calls = [_call_for(each, entries[each.name], saved_file(each.name), present.get(each.name)) for each in uploads]
        script = "".join([_SCRIPT_START, *calls, _SCRIPT_END]).encode("utf-8", "surrogateescape")
        self.spool.seek(0, os.SEEK_END)
        self.spool.write(_header(_SCRIPT_NAME, len(script), _OWNER_ONLY, int(time.time())))
        self.spool.write(script + padding_for(len(script)))
        self.spool.write(bytes(2 * tarfile.BLOCKSIZE))
        self.spool.flush()
        portable.flush(self.spool.fileno())
        _try_to_flush(self._directory)
        _try_to_flush(self._directory.parent)

    def note_done(self, names: Sequence[Name]) -> None:
        """Tell the script which files the undo has changed, so that it doesn't take back their later deletion."""
        with suppress(OSError), (self._directory / "done").open("ab") as done:
            done.writelines(_argument_for(name) + b"\n" for name in names)

    def close(self, *, keep: bool) -> None:
        """Close the archive, and delete it unless it is to be kept."""
        with suppress(OSError):  # On a full disk, closing tries again to write the buffer.
            self.spool.close()
        if not keep:
            shutil.rmtree(self._directory, ignore_errors=True)


def _argument_for(name: Name) -> bytes:
    """Return how the script spells a name. ``a%20b`` would be ambiguous if another file had that text as its path."""
    return name.replace(b"%20", b" ")


def _try_to_flush(directory: Path) -> None:
    with suppress(OSError):  # Windows can't open a directory, and TMPDIR needn't be readable.
        descriptor = os.open(directory, os.O_RDONLY)
        try:
            portable.flush(descriptor)
        finally:
            os.close(descriptor)


def _call_for(reversal: Reversal, entry: str, saved: File | None, present: File | None) -> str:
    """Return the script's line for a file. Like the undo, it only replaces the version that the plan has judged."""
    name = _argument_for(reversal.name).decode("utf-8", "surrogateescape")
    expiry = f"--expires={reversal.ttl_seconds}" if reversal.ttl_seconds else "--keep-expiry"
    advice = _advice_instead_of_cas(reversal.name, saved, present)
    modes = _accepted_modes(reversal.name, saved, present)
    if advice and reversal.ttl_seconds:
        advice += f"; then set its TTL of {reversal.ttl_seconds} seconds with touch"
    return f'    $step {shlex.join([name, entry, str(reversal.current), expiry, modes, advice])} "$@"\n'


def _advice_instead_of_cas(name: Name, saved: File | None, present: File | None) -> str:
    """Say how to bring back a file whose mode is essential; empty for others. ``cas`` keeps the present mode."""
    mode = _mode_of(name, saved)
    if stat.S_ISLNK(mode):  # put follows a link that it is given, and uploads the mode of a directory.
        return (
            "it was a symbolic link to the path in that file, so create the link in an empty directory, give that "
            "directory the mode that info shows for the link's folder, or else 755, and put it into that folder"
        )
    if mode & stat.S_IROTH or not _mode_of(name, present) & stat.S_IROTH:
        return ""
    if stat.S_ISDIR(mode):
        return f"it was a private folder, so put an empty directory with mode {stat.S_IMODE(mode):o} there"
    advice = "it was private, so upload it with put, which keeps its mode"
    return advice if present is None else f"{advice}, unless log shows that somebody has written it since"


def _accepted_modes(name: Name, saved: File | None, present: File | None) -> str:
    """Return a regular expression for the modes with which a link or a private file is back; empty for other files."""
    if stat.S_ISLNK(_mode_of(name, saved)):
        by_put = "0120[0-7]{3}"
        suitable = [saved]
    elif not _mode_of(name, saved) & stat.S_IROTH:
        by_put = "0[0-7]*[0-3]"
        suitable = [each for each in (saved, present) if not _mode_of(name, each) & stat.S_IROTH]
    else:
        return ""
    return "|".join([by_put, *(dict(each.attributes)[MODE_ATTRIBUTE] for each in suitable if each)])


def _mode_of(name: Name, file: File | None) -> int:
    mode = None if file is None else mode_in(dict(file.attributes), is_folder=name.endswith(b"/"))
    return _DEFAULT_MODE if mode is None else mode

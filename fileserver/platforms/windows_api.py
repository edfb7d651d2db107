"""The calls of the Windows API that `windows_entries` needs and `os` lacks. They raise OSError."""

from __future__ import annotations

import ctypes
import errno
import os
import sys
from ctypes import wintypes
from typing import Final

assert sys.platform == "win32"

import msvcrt

GENERIC_READ: Final = 0x8000_0000
GENERIC_WRITE: Final = 0x4000_0000
READ_CONTROL: Final = 0x2_0000
WRITE_DAC: Final = 0x4_0000
FILE_READ_DATA: Final = 0x1
FILE_WRITE_ATTRIBUTES: Final = 0x100
_FILE_READ_ATTRIBUTES: Final = 0x80
_FILE_SHARE_READ_WRITE: Final = 0x3
_FILE_SHARE_DELETE: Final = 0x4
_CREATE_NEW: Final = 1
_OPEN_EXISTING: Final = 3
_FILE_FLAG_BACKUP_SEMANTICS: Final = 0x200_0000
_FILE_FLAG_OPEN_REPARSE_POINT: Final = 0x20_0000
_DACL_SECURITY_INFORMATION: Final = 0x4
_PROCESS_QUERY_LIMITED_INFORMATION: Final = 0x1000
_STILL_ACTIVE: Final = 259
_INVALID_HANDLE: Final = wintypes.HANDLE(-1).value
_INVALID_ATTRIBUTES: Final = -1
_SECURITY_BYTES_MAX: Final = 1 << 16
_TICK_NS: Final = 100
_TICKS_BEFORE_1970: Final = 11_644_473_600 * 10**7

_kernel: Final = ctypes.WinDLL("kernel32", use_last_error=True)
_security: Final = ctypes.WinDLL("advapi32", use_last_error=True)
_kernel.CreateFileW.restype = wintypes.HANDLE
_kernel.FindFirstFileW.restype = wintypes.HANDLE
_kernel.OpenProcess.restype = wintypes.HANDLE


def open_path(path: str, access: int, *, creates: bool = False, pins: bool = False) -> int:
    """Return a binary descriptor for a file or directory.

    With ``pins``, a link is opened itself, and nobody can rename or delete the entry while it is open.
    """
    sharing = _FILE_SHARE_READ_WRITE
    flags = _FILE_FLAG_BACKUP_SEMANTICS
    if pins:
        flags |= _FILE_FLAG_OPEN_REPARSE_POINT
    else:
        sharing |= _FILE_SHARE_DELETE
    disposition = _CREATE_NEW if creates else _OPEN_EXISTING
    rights = wintypes.DWORD(access | _FILE_READ_ATTRIBUTES)
    handle = _kernel.CreateFileW(path, rights, sharing, None, disposition, flags, None)
    if handle == _INVALID_HANDLE:
        raise _last_error()
    return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)


def attributes_of(path: str) -> int:
    """Return the ``FILE_ATTRIBUTE`` bits of an entry, without following a link."""
    attributes: int = _kernel.GetFileAttributesW(path)
    if attributes == _INVALID_ATTRIBUTES:
        raise _last_error()
    return attributes


def reparse_tag_of(path: str) -> int:
    """Return the type of a reparse point; 0 if it is unknown."""
    found = wintypes.WIN32_FIND_DATAW()
    search = _kernel.FindFirstFileW(path, ctypes.byref(found))
    if search == _INVALID_HANDLE:
        raise _last_error()
    _kernel.FindClose(wintypes.HANDLE(search))
    return int(found.dwReserved0)


def set_attributes(path: str, attributes: int) -> None:
    """Set the ``FILE_ATTRIBUTE`` bits of an entry, without following a link."""
    if not _kernel.SetFileAttributesW(path, attributes):
        raise _last_error()


def set_time(descriptor: int, mtime_ns: int) -> None:
    """Set the modification time of a file or directory."""
    ticks = mtime_ns // _TICK_NS + _TICKS_BEFORE_1970
    if not 0 < ticks < 1 << 63:
        raise OSError(errno.EINVAL, "the time is out of range")
    if not _kernel.SetFileTime(_handle(descriptor), None, None, ctypes.byref(ctypes.c_int64(ticks))):
        raise _last_error()


def acl_of(descriptor: int) -> bytes:
    """Return a security descriptor with a file's access control list."""
    buffer = ctypes.create_string_buffer(_SECURITY_BYTES_MAX)
    needed = ctypes.byref(wintypes.DWORD())
    handle = _handle(descriptor)
    if not _security.GetKernelObjectSecurity(handle, _DACL_SECURITY_INFORMATION, buffer, len(buffer), needed):
        raise _last_error()
    return buffer.raw


def set_acl(descriptor: int, acl: bytes) -> None:
    """Apply a result of `acl_of` to a file that is open with `WRITE_DAC`."""
    if not _security.SetKernelObjectSecurity(_handle(descriptor), _DACL_SECURITY_INFORMATION, acl):
        raise _last_error()


def is_running(process_id: int) -> bool:
    """Return whether a process exists. Here, ``os.kill(process_id, 0)`` would send it Ctrl+C."""
    process = wintypes.HANDLE(_kernel.OpenProcess(_PROCESS_QUERY_LIMITED_INFORMATION, False, process_id))
    if process.value is None:
        return isinstance(_last_error(), PermissionError)
    exit_code = wintypes.DWORD(_STILL_ACTIVE)
    _kernel.GetExitCodeProcess(process, ctypes.byref(exit_code))
    _kernel.CloseHandle(process)
    return exit_code.value == _STILL_ACTIVE


def _handle(descriptor: int) -> wintypes.HANDLE:
    return wintypes.HANDLE(msvcrt.get_osfhandle(descriptor))


def _last_error() -> OSError:
    return ctypes.WinError(ctypes.get_last_error())

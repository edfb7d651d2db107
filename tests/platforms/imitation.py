"""Make Python on Linux refuse what macOS is known to refuse.

This finds only the differences that it lists: there is no kqueue, no APFS and no real ``F_FULLFSYNC``. Quintet and its
tests see ``sys.platform == "darwin"``, while libraries still see Linux, since they have to run on it.

`install` runs while Python starts, so this file must import only the standard library.
"""

import ctypes
import errno
import fcntl
import os
import resource
import select
import signal
import socket
import stat
import sys
import termios
import time
from importlib.machinery import PathFinder

_OUR_PACKAGES = ("fileserver", "lab", "raftnode", "statemachine", "tests")
_MISSING_NAMES = {
    os: """
        fdatasync posix_fallocate posix_fadvise O_DIRECT O_PATH O_TMPFILE O_NOATIME RWF_DSYNC RWF_NOWAIT memfd_create
        pidfd_open eventfd pipe2 splice getxattr setxattr listxattr removexattr sched_getaffinity sched_setaffinity
        sched_setscheduler SCHED_IDLE waitid unshare setns copy_file_range getrandom
    """,
    fcntl: "F_GETPIPE_SZ F_SETPIPE_SZ",
    resource: "prlimit RUSAGE_THREAD",
    select: "epoll",
    signal: "sigtimedwait sigwaitinfo SIGRTMIN SIGRTMAX SIGPWR pidfd_send_signal",
    socket: "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_INFO TCP_CORK TCP_QUICKACK SO_PEERCRED MSG_MORE MSG_CMSG_CLOEXEC",
    time: "CLOCK_BOOTTIME pthread_getcpuclockid",
}
_MISSING_SYMBOLS = {"prctl", "syncfs", "mallopt", "malloc_trim", "mallinfo2", "unshare", "setns"}
_MISSING_PATHS = ("/proc", "/sys/", "/dev/full", "/dev/fuse", "/dev/shm")
_F_FULLFSYNC = 51
_MAPPED_BYTES = 390 << 30
"""The address space that a new process uses on Apple silicon. No memory limit can be lower."""

_real_access = os.access
_real_fcntl = fcntl.fcntl
_real_fsync = os.fsync
_real_listen = socket.socket.listen
_real_socketpair = socket.socketpair


def install():
    """Start the imitation in this process."""
    if fcntl.fcntl is _fcntl:  # Python may read a virtual environment's .pth files twice.
        return
    for module, names in _MISSING_NAMES.items():
        _hide(module, names.split())
    del sys.platform
    sys.__getattr__ = _find_platform
    sys.meta_path.insert(0, _WithoutTriosEpoll())
    os.access = _access
    ctypes.CDLL.sysctlbyname = staticmethod(_sysctlbyname)
    socket.socket.listen = _listen
    socket.socketpair = _socketpair
    fcntl.F_FULLFSYNC = _F_FULLFSYNC
    fcntl.fcntl = _fcntl
    sys.addaudithook(_audit)


# Names


def _is_asked_by_our_code():
    spec = sys._getframe(2).f_globals.get("__spec__")  # noqa: SLF001
    return spec is not None and spec.name.startswith(_OUR_PACKAGES)


def _hide(module, names):
    hidden = {name: vars(module).pop(name) for name in names if name in vars(module)}

    def find(name):
        if name not in hidden or _is_asked_by_our_code():
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return hidden[name]

    module.__getattr__ = find
    if hasattr(module, "__all__"):
        module.__all__ = [name for name in module.__all__ if name not in hidden]


def _find_platform(name):
    if name != "platform":
        raise AttributeError(f"module 'sys' has no attribute {name!r}")
    return "darwin" if _is_asked_by_our_code() else "linux"


class _WithoutTriosEpoll:
    """An import hook that keeps the server's event loop from finding Trio's epoll."""

    def find_spec(self, name, path, _target=None):
        if name != "raftnode.eventloop.other_tasks":
            return None
        spec = PathFinder.find_spec(name, path)
        source = spec.loader.get_source(name).replace("._epoll.", "._no_epoll.")
        spec.loader.get_code = lambda _: compile(source, spec.origin, "exec")
        return spec


# System calls


def _refuse(number, *path):
    raise OSError(number, os.strerror(number), *path)


def _is_missing(path):
    return isinstance(path, str | bytes | os.PathLike) and os.fsdecode(path).startswith(_MISSING_PATHS)


def _access(path, mode, **options):
    return not _is_missing(path) and _real_access(path, mode, **options)


def _sysctlbyname(name, result, *_):
    """Describe a Mac with 16 GiB of memory, half of which is free."""
    value = {
        b"hw.memsize": ctypes.c_uint64(16 << 30),
        b"kern.memorystatus_level": ctypes.c_uint32(50),
        b"kern.maxfilesperproc": ctypes.c_uint32(10240),
    }[name]
    ctypes.memmove(result, bytes(value), ctypes.sizeof(value))
    return 0


def _listen(sock, *backlog):
    # Unlike BSD, Linux lets a restarted server bind its port only if the old listener also had this option, which
    # `_check_bind` may have cleared.
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    _real_listen(sock, *backlog)


def _fcntl(file, command, *arguments):
    if command == _F_FULLFSYNC:
        return _real_fsync(file)
    return _real_fcntl(file, command, *arguments)


def _socketpair(*arguments, **options):
    pair = _real_socketpair(*arguments, **options)
    if pair[0].type == socket.SOCK_SEQPACKET:
        for each in pair:
            each.close()
        _refuse(errno.EPROTONOSUPPORT)
    for each in pair:
        each.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)  # Linux doubles this, to the 8 KiB of macOS.
    return pair


def _check_path(path, *_):
    if _is_missing(path):
        _refuse(errno.ENOENT, path)


def _check_symbol(_library, name):
    if name in _MISSING_SYMBOLS:
        raise AttributeError(f"dlsym(RTLD_DEFAULT, {name}): symbol not found")


def _check_bind(sock, address):
    if sock.family == socket.AF_UNIX and os.fsencode(address)[:1] in (b"", b"\0"):  # An abstract address.
        _refuse(errno.ENOENT)
    if sock.family == socket.AF_INET and address[0].startswith("127.") and address[0] != "127.0.0.1":
        _refuse(errno.EADDRNOTAVAIL)
    if address == ("127.0.0.1", 0):  # On BSD, SO_REUSEADDR doesn't let two sockets bind the very same address.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)


def _check_ioctl(descriptor, request, _argument):
    if request == termios.TIOCOUTQ and stat.S_ISSOCK(os.fstat(descriptor).st_mode):
        _refuse(errno.EOPNOTSUPP)


def _check_limit(kind, limits):
    if kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA) and 0 <= limits[0] < _MAPPED_BYTES:
        raise ValueError("current limit exceeds maximum limit")


_CHECKS = {
    "open": _check_path,
    "os.listdir": _check_path,
    "os.scandir": _check_path,
    "ctypes.dlsym": _check_symbol,
    "socket.bind": _check_bind,
    "fcntl.ioctl": _check_ioctl,
    "resource.setrlimit": _check_limit,
}


def _audit(event, arguments):
    if event in _CHECKS:
        _CHECKS[event](*arguments)

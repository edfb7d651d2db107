"""Runs a program in namespaces of its own: with its own network, mounts and processes.

:func:`run_isolated` starts the program as the first process of new namespaces. Other processes don't see what is in
them, and there is nothing to clean up: when the first process ends, for whatever reason, the kernel kills the others,
unmounts the file systems and removes the network interfaces. The first process itself ends with the one that started
it.

Inside, :func:`new_network` makes more networks, each of which is only a file descriptor. Sockets and processes that are
made within ``with inside(network)`` stay in that network.

This needs Linux and the kernel's permission; see :func:`can_isolate`.
"""

from __future__ import annotations

import ctypes
import functools
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import FrameType

from fileserver.platforms import support
from lab.system_tools import run_tool

INSIDE_VARIABLE = "QUINTET_TORTURE_INSIDE"
"""An environment variable of the program inside, with the id of the process outside."""
_NEW_MOUNTS = 0x00020000
_NEW_USERS = 0x10000000
_NEW_PROCESSES = 0x20000000
_NEW_NETWORK = 0x40000000
_SIGNAL_AT_PARENTS_DEATH = 1

_library = ctypes.CDLL(None, use_errno=True)


def _call(name: str, *arguments: int) -> None:
    """Call a function of the C library that returns 0 on success. Raises OSError."""
    if getattr(_library, name)(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{name}: {os.strerror(number)}")


def _enter(flags: int) -> None:
    """Enter new namespaces; in a new user namespace, become root. Raises OSError."""
    user = os.geteuid()
    group = os.getegid()
    _call("unshare", flags)
    if flags & _NEW_USERS:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"0 {user} 1")
        Path("/proc/self/gid_map").write_text(f"0 {group} 1")


def try_out(flags: int) -> bool:
    """Return whether such namespaces can be used. Only for a process that ends afterwards."""
    try:
        _enter(flags)
        return (
            subprocess.run(["mount", "-t", "proc", "proc", "/proc"], capture_output=True, check=False).returncode == 0
        )
    except OSError:
        return False


@functools.cache
def _possible_flags() -> int | None:
    """Return the namespaces that this user may make, as short-lived processes find out; None if they aren't enough."""
    if support.needs_linux("a namespace") or shutil.which("ip") is None:
        return None
    python = [sys.executable, *(["-P"] if sys.flags.safe_path else [])]  # See `programs.module_command`.
    enough = _NEW_MOUNTS | _NEW_NETWORK | _NEW_PROCESSES
    for flags in (enough, enough | _NEW_USERS):
        trial = f"import sys; from {__name__} import try_out; sys.exit(not try_out({flags}))"
        if subprocess.run([*python, "-c", trial], check=False).returncode == 0:
            return flags
    return None


def can_isolate() -> bool:
    """Return whether this user may make the namespaces, and has the tools for them."""
    return _possible_flags() is not None


def is_isolated() -> bool:
    """Return whether `run_isolated` has started this process."""
    return INSIDE_VARIABLE in os.environ


def end_with_parent() -> None:
    """Make the kernel kill this process when the thread that started it ends."""
    _call("prctl", _SIGNAL_AT_PARENTS_DEATH, signal.SIGKILL, 0, 0, 0)


def run_isolated(command: Sequence[str]) -> int:
    """Run a program in new namespaces and return its exit status. Pass on signals that ask it to end.

    This process enters the new network, too, so it shouldn't do anything else afterwards.

    Raises:
        OSError: the kernel doesn't allow it; see `can_isolate`.
    """
    flags = _possible_flags()
    assert flags is not None
    _enter(flags)
    process = subprocess.Popen(command, env={**os.environ, INSIDE_VARIABLE: str(os.getpid())})

    def hand_on(number: int, _frame: FrameType | None) -> None:
        process.send_signal(number)

    signal.signal(signal.SIGINT, signal.SIG_IGN)  # A terminal sends it to both processes.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, hand_on)
    status = process.wait()
    return status if status >= 0 else 128 - status


def set_up_inside() -> None:
    """Prepare the new namespaces. The first process inside calls this before anything else.

    Raises:
        OSError: a mount or the loopback interface can't be set up.
    """
    end_with_parent()
    for command in (
        ("mount", "--make-rprivate", "/"),
        ("mount", "-t", "proc", "proc", "/proc"),  # Shows the processes inside.
        ("ip", "link", "set", "lo", "up"),
    ):
        run_tool(*command)


def this_network() -> int:
    """Return a file descriptor of this thread's network."""
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


def new_network() -> int:
    """Return a file descriptor of a new network, which has only a loopback interface that is down. Raises OSError."""
    home = this_network()
    try:
        _call("unshare", _NEW_NETWORK)
        try:
            return this_network()
        finally:
            _call("setns", home, _NEW_NETWORK)
    finally:
        os.close(home)


@contextmanager
def inside(network: int) -> Iterator[None]:
    """Enter a network in a ``with`` block, which must not wait. Raises OSError."""
    home = this_network()
    try:
        _call("setns", network, _NEW_NETWORK)
        try:
            yield
        finally:
            _call("setns", home, _NEW_NETWORK)
    finally:
        os.close(home)

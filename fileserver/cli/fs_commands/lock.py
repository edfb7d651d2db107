"""``bin/fs lock``: run a command while holding a lock."""

from __future__ import annotations

import errno
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from types import FrameType
from typing import Final

import click

from fileserver.cli.common import fail, handled_signals, interruptible
from fileserver.cli.fs_commands import lock_guard as guard
from fileserver.cli.fs_commands.arguments import AnyName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.terminal import is_terminal
from fileserver.cli.units import Duration, WholeDuration
from fileserver.client import DeniedError, LockLostError
from fileserver.client.locks.lock import HeldLock
from fileserver.host.process.caller_environment import caller_environment
from fileserver.host.process.exit_status import Exit

VERSION_VARIABLE: Final = "QUINTET_LOCK_VERSION"
_LEASE_SECONDS_MAX: Final = 86_400


class _Wrapper(click.Command):
    """Takes options before and after NAME, but leaves everything from COMMAND on to that command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Read only this command's own options; see click."""
        return super().parse_args(ctx, self.separated(args))

    def separated(self, args: list[str]) -> list[str]:
        """Put ``--`` before COMMAND unless it is there."""
        options = [each for each in self.params if isinstance(each, click.Option) and not each.is_flag]
        with_value = {name for option in options for name in option.opts}
        has_name = False
        words = enumerate(args)
        for index, word in words:
            if word == "--":
                break
            if word in with_value:
                next(words, None)
            elif word == "-" or not word.startswith("-"):
                if has_name:
                    return [*args[:index], "--", *args[index:]]
                has_name = True
        return args


@click.command(cls=_Wrapper)
@AnyName().argument("name")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--wait",
    type=Duration(min=0),
    metavar="TIME",
    help="How long to wait for the lock, in seconds or with a unit, such as 5m. Default: forever.",
)
@click.option(
    "--lease",
    type=WholeDuration(1, _LEASE_SECONDS_MAX),
    default=10,
    metavar="TIME",
    help="The lock expires this long after its last renewal. Default: 10s.",
)
@click.pass_obj
def lock(cluster: ClusterAccess, name: bytes, command: Sequence[str], wait: float | None, lease: int) -> None:
    """Run a command on one machine at a time.

    COMMAND runs while this client holds the exclusive lock NAME. Options end at COMMAND, which gets all later words.
    The exit status is COMMAND's, or 3 if another client holds the lock for longer than --wait. If the lock can't be
    renewed, COMMAND is killed before another client can acquire it, and the exit status is 5. Processes that COMMAND
    leaves behind are always killed. The environment variable QUINTET_LOCK_VERSION contains the lock's version, for use
    as a fencing token.
    """
    cluster.follow_rotations()
    with cluster.connected() as client, ExitStack() as stack:
        with interruptible():  # Otherwise the place in the queue would delay others until it expires.
            held = stack.enter_context(client.lock(name, lease_seconds=lease, wait_seconds=wait))
        outcome, number = _run(command, held, lease)
        if outcome == guard.LOST:
            held.check()
            with suppress(DeniedError):  # A revoked token can't release the lock either, which mustn't hide the loss.
                stack.close()
            raise LockLostError(f"the lock {name.decode()} was lost: it couldn't be renewed in time")
        if outcome == guard.NOT_STARTED:
            status = Exit.COMMAND_NOT_FOUND if number == errno.ENOENT else Exit.NOT_EXECUTABLE
            fail(f"{command[0]}: {os.strerror(number)}", status)
    sys.exit(number if number >= 0 else Exit.SIGNALLED - number)


def _run(command: Sequence[str], held: HeldLock, lease_seconds: int) -> tuple[str, int]:
    """Run a command under a guard, and return the guard's message once none of the command's processes is left."""
    # Only the foreground process group can read from a terminal.
    group = os.getpgrp() if is_terminal(sys.stdin) else 0
    environment = {**caller_environment(), VERSION_VARIABLE: str(held.version)}
    # The guard ignores PYTHONUTF8, so it might encode text differently.
    encoded = {os.fsencode(name): os.fsencode(value) for name, value in environment.items()}
    signals: list[int] = []

    def forward(number: int, _frame: FrameType | None) -> None:
        if not group or number not in (signal.SIGINT, signal.SIGQUIT):  # The terminal sends these to both.
            signals.append(number)

    guard.adopt_orphans()
    unrelated = guard.descendants()  # A shell may have started these before it executed this program.
    ours, theirs = socket.socketpair()
    connection = guard.MessagePipe(ours.fileno())
    with handled_signals(forward, *guard.FORWARDED), ours:
        with theirs:
            # In a group of its own, the guard survives what is sent to this one: ^Z, or the SIGKILL of timeout(1).
            arguments = [sys.executable, "-I", "-S", guard.__file__, str(theirs.fileno())]
            # The command gets the descriptors that the shell has opened for it. Python's own aren't inherited.
            os.set_inheritable(theirs.fileno(), True)
            process = subprocess.Popen(arguments, close_fds=False, process_group=0)
        with suppress(EOFError, ConnectionError):
            ends_at = guard.now() + held.seconds_left
            connection.send(([*map(os.fsencode, command)], encoded, group, lease_seconds, ends_at))
            outcome = _supervise(connection, held, lease_seconds, ends_at, signals)
            if outcome is not None:
                process.wait()
                return outcome
        # The guard was killed or stopped, so its work is left to this process.
        is_late = process.poll() is None and held.seconds_left < guard.TERMINATE_AT * lease_seconds
        guard.end_descendants(0, os.getpgrp(), unrelated)
        return (guard.LOST, 0) if is_late else (guard.EXITED, -signal.SIGKILL)


def _supervise(
    connection: guard.MessagePipe, held: HeldLock, lease_seconds: int, ends_at: float, signals: list[int]
) -> tuple[str, int] | None:
    """Tell the guard of renewals and signals. Return its message, or None if that hasn't come when the lease ends."""
    is_lost = False
    while not connection.poll(guard.POLL_SECONDS):
        now = guard.now()
        seconds_left = held.seconds_left
        with suppress(ConnectionError):  # The guard has just exited, and its message can still be read.
            if now + seconds_left > ends_at + guard.POLL_SECONDS and seconds_left:
                ends_at = now + seconds_left
                connection.send((guard.RENEWED, ends_at))
            elif not seconds_left and not is_lost:
                is_lost = True
                connection.send((guard.LOST, 0))
            while signals:
                connection.send((guard.SIGNAL, signals.pop(0)))
        if now >= ends_at - guard.KILL_AT / 2 * lease_seconds:
            return None
    outcome: tuple[str, int] = connection.receive()
    return outcome

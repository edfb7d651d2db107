"""Terminals, shells, standard streams, and the signals that stop a program."""

from __future__ import annotations

import errno
import io
import os
import select
import signal
import stat
import sys
from typing import Any, Final, TextIO

if sys.platform == "win32":
    END_OF_INPUT: Final = "Ctrl+Z and Enter on a new line"
    _CONTROL_C_EXIT: Final = 0xC000013A - 2**32
    """The exit status of a process that doesn't handle Ctrl+C, as a signed number."""
    _ENABLE_ESCAPE_SEQUENCES: Final = 0x4

    def stop_signals() -> tuple[int, ...]:
        """Return the signals that ask a program to stop."""
        return signal.SIGINT, signal.SIGTERM, signal.SIGBREAK

    def reload_signals() -> tuple[int, ...]:
        """Return the stop signals that can only mean "reload" to this process."""
        return ()

    def die_of(number: int) -> None:
        """Exit as after Ctrl+C. Raising the signal would exit with status 3, which means a version conflict."""
        os._exit(_CONTROL_C_EXIT)

    def is_reader_gone(stream: TextIO) -> bool:
        """Return False, because Windows reveals a closed pipe only to a write."""
        return False

    def is_interactive(stream: TextIO) -> bool:
        """Return whether an open stream is a console. ``isatty`` is also true for NUL."""
        return stream.isatty() and _add_console_mode(stream, 0)

    def expand_home(path: str) -> str:
        """Expand ``~`` in a local path, which the shells leave to the program. ``~$a.docx`` is an ordinary name."""
        return os.path.expanduser(path) if path[:2] in ("~", "~/", "~\\") else path

    def expand_wildcards(path: str) -> list[str]:
        """Expand ``*`` and ``?`` in a local path, if anything matches. Unlike brackets, they can't be in a name."""
        import glob  # noqa: PLC0415 - few commands need it

        return sorted(glob.glob(path.replace("[", "[[]"))) or [path]

    def prepare_output() -> None:
        """Make output behave as on Unix. By default, a pipe would get CRLF and a legacy code page."""
        sys.stdout = _prepared(sys.stdout)
        sys.stderr = _prepared(sys.stderr)

    def _prepared(stream: TextIO) -> TextIO:
        if stream not in (sys.__stdout__, sys.__stderr__) or not isinstance(stream, io.TextIOWrapper):
            return stream
        if is_interactive(stream):
            _add_console_mode(stream, _ENABLE_ESCAPE_SEQUENCES)
            return stream
        encoding = stream.encoding if os.environ.get("PYTHONIOENCODING") else "utf-8"
        buffer = io.BufferedWriter(_Output(stream.fileno(), "w", closefd=False))
        is_prompt = stream.line_buffering or stream.write_through
        return io.TextIOWrapper(buffer, encoding, "backslashreplace", newline="\n", line_buffering=is_prompt)

    def _add_console_mode(stream: TextIO, flags: int) -> bool:
        """Enable these modes where possible, and return whether the stream is a console."""
        import ctypes  # noqa: PLC0415 - it takes time, and scripts don't need it
        import msvcrt  # noqa: PLC0415

        handle = ctypes.c_void_p(msvcrt.get_osfhandle(stream.fileno()))
        mode = ctypes.c_ulong()
        if not ctypes.windll.kernel32.GetConsoleMode(handle, ctypes.byref(mode)):
            return False
        if flags:
            ctypes.windll.kernel32.SetConsoleMode(handle, mode.value | flags)
        return True

    class _Output(io.FileIO):
        """A file that raises BrokenPipeError once its reader has exited. The C runtime reports that as EINVAL."""

        def write(self, data: Any, /) -> int:
            try:
                return super().write(data)
            except OSError as error:
                if error.errno == errno.EINVAL and stat.S_ISFIFO(os.fstat(self.fileno()).st_mode):
                    raise BrokenPipeError(errno.EPIPE, os.strerror(errno.EPIPE)) from None
                raise

else:
    END_OF_INPUT: Final = "^D"

    def stop_signals() -> tuple[int, ...]:
        """Return the signals that ask a program to stop."""
        return signal.SIGINT, signal.SIGTERM, signal.SIGHUP

    def reload_signals() -> tuple[int, ...]:
        """Return the stop signals that can only mean "reload": SIGHUP, if this process has no terminal to lose."""
        try:
            os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
        except OSError:
            return (signal.SIGHUP,)
        return ()

    def die_of(number: int) -> None:
        """Raise a signal with its default effect."""
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)

    def is_interactive(stream: TextIO) -> bool:
        """Return whether an open stream is a terminal."""
        return stream.isatty()

    def expand_home(path: str) -> str:
        """Return a local path unchanged, since the shell has expanded it."""
        return path

    def expand_wildcards(path: str) -> list[str]:
        """Return only this local path, since the shell has expanded it."""
        return [path]

    def prepare_output() -> None:
        """Leave the standard streams as they are."""

    def is_reader_gone(stream: TextIO) -> bool:
        """Return whether the other end of an output pipe is closed."""
        poller = select.poll()
        poller.register(stream, select.POLLOUT)
        return any(events & (select.POLLERR | select.POLLHUP) for _, events in poller.poll(0))

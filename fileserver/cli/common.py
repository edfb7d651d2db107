"""What the programs share: options and arguments, error messages, and the handling of standard streams."""

from __future__ import annotations

import errno
import io
import math
import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any, Final, NoReturn

import click

from fileserver.cli.terminal import one_line
from fileserver.config import Address
from fileserver.config.addresses import parse_hosts
from fileserver.host.process.exit_status import Exit
from fileserver.host.process.programs import advice_as_typed, as_typed
from fileserver.platforms import console

_STANDARD_ERROR: Final = 2
CONTEXT_SETTINGS: Final = {"help_option_names": ["-h", "--help"], "max_content_width": 100}


def _version(context: click.Context, _option: click.Parameter, is_given: bool) -> None:
    if is_given and not context.resilient_parsing:
        from fileserver.build import full_version  # noqa: PLC0415 - only this option needs it

        click.echo(f"quintet {full_version()}")
        context.exit()


_VERSION_OPTION: Final = click.option(
    "--version", is_flag=True, is_eager=True, expose_value=False, callback=_version, help="Show the version and exit."
)


class Program(click.Command):
    """A command with ``--version`` that reports an error of the operating system, such as a full disk, in one line."""

    exit_os_error = Exit.FAILED
    reader_may_exit = False
    """Whether to end with status 0 if the reader of the output, such as `head`, has exited. Click would use 1."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        _VERSION_OPTION(self)

    def main(self, *arguments: Any, **options: Any) -> Any:
        """Run the program; see click."""
        _open_standard_streams()
        console.prepare_output()
        options["windows_expand_args"] = False  # Click would expand *, ~ and $X even in names and content.
        _name_programs(self)
        try:
            try:
                return super().main(*arguments, **options)
            finally:
                _flush_output()
        except OSError as error:
            discard_output()
            fail(explain(error), self.exit_os_error)

    def make_context(self, *arguments: Any, **options: Any) -> click.Context:
        """Read the options; see click."""
        with self._handling_errors():
            return super().make_context(*arguments, **options)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command; see click."""
        with self._handling_errors():
            return super().invoke(ctx)

    @contextmanager
    def _handling_errors(self) -> Iterator[None]:
        """Escape what click's error messages quote from the command line, and see `reader_may_exit`."""
        try:
            yield
        except click.ClickException as error:
            lines = (one_line(advice_as_typed(line), sys.stderr) for line in error.message.split("\n"))
            error.message = "\n".join(lines)  # type: ignore[misc]  # final for subclasses
            raise
        except BrokenPipeError:
            if not self.reader_may_exit:
                raise
            discard_output()
            sys.exit(Exit.OK)


class ProgramGroup(Program, click.Group):
    """A `Program` with subcommands."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return a subcommand; see click. Its help is adapted only now, because it may not have been loaded before."""
        if (command := super().get_command(ctx, cmd_name)) is not None:
            _name_programs(command)
        return command


def _name_programs(command: click.Command) -> None:
    """Rewrite the program names in the help of a command and its subcommands, as the user types them."""
    command.help = as_typed(command.help or "")
    command.epilog = as_typed(command.epilog or "")
    for option in command.params:
        if isinstance(option, click.Option):
            option.help = as_typed(option.help or "")
    if isinstance(command, click.Group) and not isinstance(command, ProgramGroup):
        for each in command.commands.values():
            _name_programs(each)


def _open_standard_streams() -> None:
    """Open closed standard streams, which daemons often have, so that no other file gets their descriptors.

    Writing to standard output then fails as it does on a full disk. What is written to standard error is lost.
    """
    while (descriptor := os.open(os.devnull, os.O_RDONLY)) <= _STANDARD_ERROR:
        pass
    if sys.stdout is None:
        sys.stdout = os.fdopen(descriptor, "w")
    else:
        os.close(descriptor)
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.errors == "strict":
        sys.stdout.reconfigure(errors="backslashreplace")  # A name that the locale can't show mustn't end a transfer.
    if sys.stderr is None:
        sys.stderr = os.fdopen(os.open(os.devnull, os.O_WRONLY), "w")


def _flush_output() -> None:
    """Write what is left in the buffer. If the exiting interpreter did this, an error would print a traceback."""
    try:
        sys.stdout.flush()
    except BrokenPipeError:  # The reader, such as `head`, has exited.
        discard_output()


def discard_output() -> None:
    """Discard what is in the buffer of standard output, and all that follows."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def explain(error: OSError) -> str:
    """Return a message for the user."""
    if error.errno == errno.EBADF:  # Only standard output can be closed.
        return "standard output is closed"
    return f"{error.filename}: {error.strerror}" if error.filename else str(error.strerror or error)


def warn(message: str) -> None:
    """Print one line on standard error, if that is possible."""
    try:
        click.echo(_journal_priority() + one_line(advice_as_typed(message), sys.stderr), err=True)
    except OSError:  # The exiting interpreter would try to write it again, and change the exit status.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())


def advise(message: str, *, err: bool = False) -> None:
    """Print a message that recommends a command, on standard output unless ``err`` is set."""
    click.echo(advice_as_typed(message), err=err)


def _journal_priority() -> str:
    """If standard error is systemd's journal, return the prefix that it converts to the priority of a warning."""
    if journal := os.environ.get("JOURNAL_STREAM"):
        with suppress(OSError, ValueError, AttributeError):  # The stream may be closed or replaced.
            stream = os.fstat(sys.stderr.fileno())
            if journal == f"{stream.st_dev}:{stream.st_ino}":
                return "<4>"
    return ""


def fail(message: str, status: Exit = Exit.UNUSABLE) -> NoReturn:
    """End the program with one line on standard error."""
    warn(message)
    sys.exit(status)


def ended_as_by_interrupt() -> AbstractContextManager[None]:
    """Raise KeyboardInterrupt in the ``with`` block on SIGINT, SIGTERM and SIGHUP, so that the block can clean up."""
    return handled_signals(_interrupt, *console.stop_signals())


@contextmanager
def interruptible() -> Iterator[None]:
    """Let a signal end the program only after the ``with`` block has cleaned up."""
    try:
        with ended_as_by_interrupt():
            yield
    except KeyboardInterrupt as interrupt:
        end_by_signal(interrupt.args[0] if interrupt.args else signal.SIGINT)


@contextmanager
def handled_signals(handler: Callable[[int, FrameType | None], None] | int, *numbers: int) -> Iterator[None]:
    """Handle these signals in the ``with`` block, except those that are ignored, as under nohup."""
    with ExitStack() as restore:
        for number in numbers:
            if (old := signal.getsignal(number)) is not signal.SIG_IGN:
                restore.callback(signal.signal, number, old)
                signal.signal(number, handler)
        yield


def hangup_needs_terminal() -> AbstractContextManager[None]:
    """Ignore SIGHUP in the ``with`` block unless there is a terminal to lose. Logrotate sends it to mean "reload"."""
    return handled_signals(signal.SIG_IGN, *console.reload_signals())


def _interrupt(number: int, _frame: FrameType | None) -> NoReturn:
    raise KeyboardInterrupt(number)


def end_by_signal(number: int) -> NoReturn:
    """End the program at once, as an unhandled signal would."""
    console.die_of(number)
    os._exit(Exit.SIGNALLED + number)  # The first process of a container ignores the signal.


def check_directory(directory: Path | None, mode: int = 0o777, *, parents: bool = True) -> None:
    """Create the directory if it is missing, and end the program if no file can be created in it."""
    import tempfile  # noqa: PLC0415 - it takes time, and few need it

    if directory is not None:
        try:
            directory.mkdir(mode=mode, parents=parents, exist_ok=True)
            with tempfile.TemporaryFile(dir=directory):
                pass
        except OSError as error:
            fail(f"{directory}: {error.strerror}")


class FiniteRange(click.FloatRange):
    """A number within a range. Unlike click's type it accepts neither `nan` nor `inf`."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the number; see click."""
        if isinstance(value, str) and ("_" in value or not value.isascii()):  # float() accepts 1_0 and Arabic digits.
            self.fail(f"{value!r} is not a number.", param, ctx)
        number = float(super().convert(value, param, ctx))
        if not math.isfinite(number):
            self.fail(f"{value!r} is not a finite number.", param, ctx)
        return number


class PlainNumber(click.IntRange):
    """A whole number as in the line protocol: digits from 0 to 9. Python would also accept `1_0` and `+1`."""

    def __init__(self) -> None:
        super().__init__(min=0)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the number; see click."""
        if isinstance(value, str) and not (value.isascii() and value.isdigit()):
            self.fail(f"{value!r} is not a whole number in digits from 0 to 9.", param, ctx)
        return int(super().convert(value, param, ctx))


class PathOption(click.Path):
    """A path that mustn't be empty: an unset variable of a script would mean the current directory."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Return the path; see click."""
        if value == "":
            self.fail("The path is empty.", param, ctx)
        if isinstance(value, str):
            value = console.expand_home(value)
        is_stream = self.allow_dash and value == "-"
        if self.readable and not is_stream and os.path.exists(value) and not os.access(value, os.R_OK):
            self.fail(f"{value}: Permission denied: run this with sudo, or as its owner", param, ctx)
        return super().convert(value, param, ctx)

    def fail(self, message: str, param: click.Parameter | None = None, ctx: click.Context | None = None) -> NoReturn:
        """End the program with one line, without click's hint to read the help."""
        if isinstance(param, click.Option):
            fail(f"{param.opts[0]}: {message}")
        if param is not None:
            fail(f"{param.human_readable_name}: {message}")
        fail(message)


config_option: Final = partial(click.option, "--config", "config_file", type=PathOption(path_type=Path))


class AddressList(click.ParamType[tuple[Address, ...]]):
    """Addresses ``host[:port]``, separated by commas, or by spaces as `bin/start_cluster` prints them."""

    name = "host:port,..."

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[Address, ...]:
        """Return the addresses; see click."""
        if isinstance(value, tuple):
            return value
        try:
            return parse_hosts(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)

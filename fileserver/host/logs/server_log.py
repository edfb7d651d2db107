"""The server's log: lines of ``key=value`` pairs, with a UTC time first.

Modules log through ``logging``, with what is special about an event in ``extra``. The programs call :func:`configure`
once to say where the lines go.

Logging must never stop a server, so threads write the lines (:mod:`fileserver.host.logs.line_writer`). Nor may the
log fill the disk, since any client can cause lines: each event is logged at most `LINES_PER_MINUTE` times a minute,
errors excepted. Lines may contain the names and sizes of files, never their content.

Uncaught exceptions are logged as well, whichever thread they end.
"""

from __future__ import annotations

import logging
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from fileserver.config.cluster import LOG_FILE_BYTES
from fileserver.host.logs.line_writer import LineWriter
from fileserver.host.logs.log_file import LogFile

LOG_NAME = "server.log"
"""The name of the log among a server's files."""
LINES_PER_MINUTE = 100
_STANDARD_ERROR = 2
_OF_EVERY_RECORD: Final = {*vars(logging.makeLogRecord({})), "message", "asctime"}
"""What `logging` itself notes of an event. The rest comes from ``extra``."""


class RateLimit:
    """Decides which lines of frequent events are left out."""

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._minutes: dict[str, tuple[float, int]] = {}
        """For each event, when its current minute began, and how often it has occurred since."""

    def check(self, event: str) -> dict[str, object] | None:
        """Count an event. Return what its line has to say of others that are left out, or None to leave it out too."""
        now = self._now()
        begun_at, count = self._minutes.get(event, (now, 0))
        notes: dict[str, object] = {}
        if now >= begun_at + 60:
            if count > LINES_PER_MINUTE:
                notes["left_out_before"] = count - LINES_PER_MINUTE
            begun_at = now
            count = 0
        self._minutes[event] = begun_at, count + 1
        if count == LINES_PER_MINUTE - 1:
            notes["note"] = "further lines of this event are left out for up to a minute"
        return notes if count < LINES_PER_MINUTE else None


class _Handler(logging.Handler):
    """Gives each line to several writers."""

    def __init__(self, writers: Sequence[LineWriter], context: Mapping[str, object], *, to_stderr: bool) -> None:
        super().__init__()
        self.to_stderr: Final = to_stderr
        self._writers = writers
        self._context = context
        self._limit = RateLimit()

    def emit(self, record: logging.LogRecord) -> None:
        """See logging.Handler."""
        event = record.getMessage().strip()
        notes = self._limit.check(event) if record.levelno < logging.ERROR else {}
        if notes is None:
            return
        fields = {
            "timestamp": datetime.fromtimestamp(record.created, UTC).isoformat().replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            **self._context,
            "event": event,
            **{key: value for key, value in vars(record).items() if key not in _OF_EVERY_RECORD},
            **notes,
        }
        if record.exc_info:
            fields["exception"] = logging.Formatter().formatException(record.exc_info)
        line = " ".join(f"{key}={_quoted(value)}" for key, value in fields.items())
        for writer in self._writers:
            writer.write(line)


def _quoted(value: object) -> str:
    """Return a value as in logfmt: on one line, and in quotation marks if it has spaces."""
    if value is None:
        return ""
    text = str(value).lower() if isinstance(value, bool) else str(value)
    needs_quotes = any(character in text for character in ' ="')
    if needs_quotes:
        text = text.replace("\\", "\\\\").replace('"', '\\"')
    if not text.isprintable():  # A terminal would obey these characters.
        text = "".join(each if each.isprintable() else each.encode("unicode_escape").decode() for each in text)
    return f'"{text}"' if needs_quotes else text


@contextmanager
def configure(
    file: Path | None, *, to_stderr: bool, context: Mapping[str, object], bytes_max: int = LOG_FILE_BYTES
) -> Iterator[None]:
    """Write the log to a file, to standard error, or to both, during a ``with`` block.

    Args:
        file: the file to append to, or None.
        to_stderr: whether to write to standard error.
        context: fields for every line, such as the server's id.
        bytes_max: the size at which the file rotates; 0 for never.

    Raises:
        OSError: the file can't be opened.
    """
    with ExitStack() as stack:
        targets: list[int | LogFile] = [_STANDARD_ERROR] if to_stderr else []
        if file is not None:
            log_file = LogFile(file, bytes_max)
            log_file.open()
            targets.append(log_file)
        handler = _Handler([stack.enter_context(LineWriter(each)) for each in targets], context, to_stderr=to_stderr)
        log = logging.getLogger()
        stack.callback(log.setLevel, log.level)
        log.setLevel(logging.INFO)
        stack.callback(log.removeHandler, handler)
        log.addHandler(handler)
        stack.enter_context(_uncaught_logged())
        yield


def stderr_in_use() -> int | None:
    """Return the descriptor of standard error if the log goes there, so that a child process can share it."""
    is_used = any(isinstance(each, _Handler) and each.to_stderr for each in logging.getLogger().handlers)
    return _STANDARD_ERROR if is_used else None


def _is_bad_server_name(error: BaseException) -> bool:
    """Return whether a TLS client has asked for a name that isn't ASCII, which anybody could do to flood the log.

    :mod:`ssl` refuses the handshake before it calls ``sni_callback``, and reports the error as unraisable.
    """
    trace = error.__traceback__
    is_in_handshake = trace is not None and trace.tb_frame.f_code.co_name == "do_handshake"
    return is_in_handshake and isinstance(error, UnicodeDecodeError)


@contextmanager
def _uncaught_logged() -> Iterator[None]:
    """Log exceptions that end the ``with`` block or a thread, or that can't be raised, as in ``__del__``."""
    log = logging.getLogger(__name__)
    hooks = threading.excepthook, sys.unraisablehook

    def log_crash(arguments: threading.ExceptHookArgs | sys.UnraisableHookArgs) -> None:
        error = arguments.exc_value
        if error is not None and not isinstance(error, SystemExit) and not _is_bad_server_name(error):
            log.error("crashed", exc_info=error)

    threading.excepthook = sys.unraisablehook = log_crash
    try:
        yield
    except (KeyboardInterrupt, SystemExit):
        raise
    except BaseException:
        log.exception("crashed")
        raise
    finally:
        threading.excepthook, sys.unraisablehook = hooks

"""Runs ``bin/fs copy --follow``, and reports how far the standby is behind."""

from __future__ import annotations

import sys
import threading
import time
from contextlib import closing, suppress
from functools import cache
from typing import Final

from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.following import Standby
from fileserver.backup.standby.heartbeat import send_heartbeat
from fileserver.backup.standby.losses import Confirm
from fileserver.cli.common import discard_output, ended_as_by_interrupt, warn
from fileserver.cli.fs_commands.json_output import print_json
from fileserver.client import BadRequestError, ClientError
from fileserver.client.session import run
from fileserver.config import Address
from fileserver.systemd import notify

_LOOK_SECONDS: Final = 0.5
_REPORT_SECONDS: Final = 10.0
_HEARTBEAT_SECONDS: Final = 5.0
_REFUSED_HEARTBEAT_SECONDS: Final = 60.0
"""Each denial adds a line to the audit log."""


def follow(pair: Pair, address: Address, confirm: Confirm, *, as_json: bool) -> None:
    """Keep the target equal to the source until a signal arrives. Raises ClientError and WrongSource."""
    standby = Standby(pair, warn, confirm)
    stopped = threading.Event()
    # Report from a thread, because the lag matters most while a step takes long.
    reporter = threading.Thread(target=_report, args=(standby, stopped, as_json))
    reporter.start()
    # Nothing waits for this thread, because an unreachable source would delay the exit.
    threading.Thread(target=_send_heartbeats, args=(pair, standby, address, stopped), daemon=True).start()
    try:
        with suppress(KeyboardInterrupt), ended_as_by_interrupt(), closing(standby):
            while True:
                run(standby.step())
    finally:
        stopped.set()
        reporter.join()


def _send_heartbeats(pair: Pair, standby: Standby, address: Address, stopped: threading.Event) -> None:
    """Report to the source regularly, and as soon as the standby has caught up."""
    warn_once = cache(warn)
    due_at = 0.0
    had_caught_up = False
    while not stopped.wait(_LOOK_SECONDS):
        has_caught_up = standby.report() is not None
        if not pair.has_followed or (has_caught_up == had_caught_up and time.monotonic() < due_at):
            continue
        had_caught_up = has_caught_up
        due_at = time.monotonic() + _HEARTBEAT_SECONDS
        try:
            run(send_heartbeat(pair, standby, address))
        except BadRequestError as error:
            warn_once(f"warning: the source's status can't show this standby's progress: {error}")
            due_at = time.monotonic() + _REFUSED_HEARTBEAT_SECONDS
        except ClientError:
            continue  # The copy itself reports an outage.


def _report(standby: Standby, stopped: threading.Event, as_json: bool) -> None:
    """Print a line regularly, when the changes pause, and when a problem begins or ends."""
    printed_at = time.monotonic()
    printed_version = last_version = last_problem = None
    while not stopped.wait(_LOOK_SECONDS):
        report = standby.report()
        version = report.version if report else None
        problem = standby.problem
        if problem and problem != last_problem:
            warn(f"{problem}; trying again")
        is_news = version != printed_version and (version == last_version or printed_version is None)
        if is_news or problem != last_problem or time.monotonic() >= printed_at + _REPORT_SECONDS:
            printed_version = version
            printed_at = time.monotonic()
            try:
                _print(standby, as_json=as_json)
            except OSError:  # A full disk for the log is no reason to stop copying.
                discard_output()
        last_version = version
        last_problem = problem


def _print(standby: Standby, *, as_json: bool) -> None:
    report = standby.report()
    copied = standby.sender.copied
    deleted = standby.sender.deleted
    state = "catching up"
    if report is not None:
        state = f"{notify.CAUGHT_UP} {report.version}, {report.behind_seconds:.1f} s behind"
    text = f"{state}: {copied:,} copied, {deleted:,} deleted"
    notify.status(f"{notify.RETRYING}{standby.problem}" if standby.problem else text)
    if as_json:
        version = report.version if report else None
        behind = round(report.behind_seconds, 3) if report else None
        print_json(version=version, behind_seconds=behind, copied=copied, deleted=deleted, problem=standby.problem)
    else:
        print(text)
    sys.stdout.flush()

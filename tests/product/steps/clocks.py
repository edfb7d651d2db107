"""Wrong wall clocks, and days that pass, on the other cluster's only server.

Random examples omit these steps, since others trust dates and expect no file to expire by itself.
"""

import os
import time
from typing import NamedTuple
from unittest.mock import patch

from tests.product.clusters import await_servers, eventually
from tests.product.limits import shift_clocks
from tests.product.model import DAY_SECONDS, require
from tests.product.protection import can_delete, fate_of, stored_versions
from tests.product.steps import step
from tests.product.steps.protection import configure_object_lock
from tests.product.steps.retries import check_repetition, keyed_write, send_keyed
from tests.product.steps.s3 import answer
from tests.product.steps.servers import send
from tests.product.world import assume

_HOUR_SECONDS = 3600
_ERROR_SECONDS = 10 * DAY_SECONDS
_MARGIN_SECONDS = 600
"""More than the real time that a step takes."""
_NOTICE_SECONDS = 1.3
"""A server looks at its wall clock once a second."""


class _Mistake(NamedTuple):
    """The jumps of a wall clock, in seconds, around the writes of protected versions."""

    before: int = 0
    is_believed: bool = False
    """Whether hours pass between that jump and the writes."""
    after: int = 0


_MISTAKES = {
    "right": _Mistake(),
    "just corrected": _Mistake(before=_ERROR_SECONDS),
    "behind, then corrected": _Mistake(before=-_ERROR_SECONDS, is_believed=True, after=_ERROR_SECONDS),
    "ahead, then corrected": _Mistake(before=_ERROR_SECONDS, is_believed=True, after=-_ERROR_SECONDS),
    "set ahead for good": _Mistake(after=_ERROR_SECONDS),
}


def _restart_with_own_clocks(world, wall_seconds=0):
    (machine,) = world.other.machines
    world.other.is_spoilt = True
    send(world, machine, "TERM")
    _shift(world, wall_seconds, 0)
    world.note("start", machine.directory, before="CLOCKS=other/clocks")
    with patch.dict(os.environ, CLOCKS=str(_clocks_file(world))):
        machine.launch()
    await_servers([machine])


def _clocks_file(world):
    return world.other.directory / "clocks"


def _shift(world, wall_seconds, monotonic_seconds):
    world.note("shift_clocks", _clocks_file(world), wall_seconds, monotonic_seconds)
    shift_clocks(_clocks_file(world), wall_seconds, monotonic_seconds)


def _set_wall_clock(world, by_seconds):
    if by_seconds:
        _shift(world, by_seconds, 0)
        world.note("sleep", 2)
        time.sleep(_NOTICE_SECONDS)


def _let_pass(world, seconds):
    """Advance all of the server's clocks, and let a change carry the new time into the log."""
    world.disconnect()  # The server is about to forget its clients.
    _shift(world, seconds, seconds)
    world.note("fs", "other", "admin", "write", "tick", "now")
    world.admin(world.other).write("tick", "now")


@step(weight=0, is_costly=True)
def restart_with_clock_ahead(world):
    """By this clock, locked rules, defaults and retentions have ended."""
    _restart_with_own_clocks(world, 3 * DAY_SECONDS)


@step(weight=0, is_costly=True, how=tuple(_MISTAKES))
def outlast_protection(world, how):
    """A locked rule and a default retention last their day of cluster time, and then end."""
    assume(world.here is world.other and not world.model.protection.is_used)
    mistake = _MISTAKES[how]
    _restart_with_own_clocks(world)
    _set_wall_clock(world, mistake.before)
    if mistake.is_believed:
        _let_pass(world, 2 * _HOUR_SECONDS)
        time.sleep(_NOTICE_SECONDS)
    pruned, ruled, retained = _write_protected_versions(world)
    _set_wall_clock(world, mistake.after)

    # The date of a clock that has jumped is believed after an hour, so stop there on the way.
    for seconds in (2 * _HOUR_SECONDS, 2 * _HOUR_SECONDS, 20 * _HOUR_SECONDS - _MARGIN_SECONDS):
        _let_pass(world, seconds)
        for version in (pruned, ruled, retained):
            require(not can_delete(world, version), f"{version.name} is protected for less than a day")
            require(_is_stored(world, version), f"{version.name} is kept for less than a day")
    now_seconds = time.time() + mistake.before + mistake.after + DAY_SECONDS - _MARGIN_SECONDS
    now_seconds += 2 * _HOUR_SECONDS * mistake.is_believed
    for version in (ruled, retained):
        until = fate_of(world.admin(world.here), version).protected_until
        is_right = until and 0 < until.timestamp() - now_seconds < 2 * _MARGIN_SECONDS
        require(is_right, f"the protection of {version.name} ends within minutes, but is shown to last until {until}")
    _let_pass(world, 2 * _MARGIN_SECONDS)
    until = fate_of(world.admin(world.here), retained).protected_until
    require(until is None, f"a default retention that should have ended is shown to last until {until}")
    require(can_delete(world, ruled) or not _is_stored(world, ruled), "a locked rule outlasts its day")
    require(can_delete(world, retained), "a default retention outlasts its day")
    _let_pass(world, _HOUR_SECONDS)
    eventually(lambda: not _is_stored(world, pruned), "a version isn't pruned once its protection has ended")


@step(weight=0, is_costly=True)
def await_lifecycle(world):
    """A lifecycle rule deletes a file at the date that is shown for it.

    S3 isn't used once the clocks have moved. The gateway's process keeps the real time, so it would go on using request
    ids that the cluster has forgotten after an hour.
    """
    assume(world.here is world.other)
    _restart_with_own_clocks(world)
    path = f"{world.top}z/b"
    require(not world.via("client", "write", path, data=world.data(9)).status, "a write has failed")
    soon = {"ID": "soon", "Status": "Enabled", "Filter": {"Prefix": "z/b"}, "Expiration": {"Days": 1}}
    late = soon | {"ID": "late", "Expiration": {"Days": 5}}
    answer(world, "put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": [late, soon]})
    date = world.admin(world.here).info(path).lifecycle_deletes_at
    require(date, "no date is shown for a file under a lifecycle rule")
    _let_pass(world, round(date.timestamp() - time.time()) - _MARGIN_SECONDS)
    time.sleep(_NOTICE_SECONDS)
    require(world.admin(world.here).exists(path), f"a lifecycle rule has deleted a file before {date}")
    _let_pass(world, 2 * _MARGIN_SECONDS)
    eventually(lambda: not world.admin(world.here).exists(path), f"a file outlives the date {date} of its lifecycle")
    world.adopt(world.here)


def _write_protected_versions(world):
    """Return two replaced versions under a locked rule, and one with a default retention."""

    def replaced_versions(name, count):
        for _ in range(count + 1):
            require(not world.via("client", "write", world.top + name, data=world.data(9)).status, "a write has failed")
        stored = stored_versions(world.admin(world.here), world.top)
        return [stored[key] for key in sorted(stored) if key[0] == name][-count - 1 : -1]

    world.manage("keep", f"{world.top}z/", "--days", 1, "--lock")
    ruled = replaced_versions("z/b", 2)
    answer(world, "put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
    configure_object_lock(world, "COMPLIANCE")
    retained = replaced_versions("a/b", 1)
    world.adopt(world.here)
    return *ruled, *retained


def _is_stored(world, version):
    stored = stored_versions(world.admin(world.here), world.top)
    return any(each.id == version.id for each in stored.values())


@step(weight=0, is_costly=True)
def repeat_within_the_hour(world):
    """A key is remembered for an hour of cluster time, whatever the wall clock says and however many others follow."""
    assume(world.here is world.other)
    _restart_with_own_clocks(world)
    request = keyed_write(world, f"{world.top}a/b")
    first = send_keyed(world, request)
    _set_wall_clock(world, _ERROR_SECONDS)
    _let_pass(world, _HOUR_SECONDS - _MARGIN_SECONDS)
    for _ in range(10):  # Each new key makes the store look for old ones to forget.
        send_keyed(world, keyed_write(world, f"{world.top}a/b"))
    check_repetition(world, request, first)
    world.adopt(world.here)

"""What the commands for the safety net do."""

from __future__ import annotations

from fileserver.model import commands
from fileserver.model.errors import Invalid, Reason
from fileserver.model.keeping.kept import AGE_US_MAX
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.commands.kept_handlers import parse_versions
from fileserver.store.meter import Work
from fileserver.store.refused import Refused


def set_net(command: commands.SetNet, changes: Changes) -> None:
    """Change how long the net keeps versions."""
    state = changes.state_as(Role.ADMIN)
    if not 0 <= command.age_us <= AGE_US_MAX:
        raise Refused(Invalid(Reason.BAD_RULE))
    state.net.set_age(command.age_us, state.now)


def pause_net(command: commands.PauseNet, changes: Changes) -> None:
    """Pause or resume the net."""
    state = changes.state_as(Role.ADMIN)
    state.net.set_paused(state.now, is_paused=bool(command.is_paused))


def trim_net(command: commands.TrimNet, changes: Changes) -> Work[int]:
    """Remove the rows that the leader has chosen."""
    net = changes.state_as(Role.ADMIN).net
    yield from changes.meter.for_each(parse_versions(command.rows), lambda row: net.trim(*row, command.last_version))
    return 0

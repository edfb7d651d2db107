"""The requests of memcached's clients, as steps that the service can execute.

Most take one step: a :class:`Lookup` or a :class:`ChangeCall`. Its ``reply`` gets what the service has answered and
returns the reply, or the next step. Each step happens at one instant.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeAlias

from fileserver.model.commands import Command, Proposal
from fileserver.model.errors import Error
from fileserver.model.files import File, Name
from fileserver.model.values import value
from fileserver.server.frontends.memcached.replies import Reply

Outcome: TypeAlias = int | File | Error
"""The result of a proposal that isn't a transaction."""


@value
class Lookup:
    """A request that reads files."""

    names: tuple[Name, ...]
    reply: Callable[[Sequence[File | None], int], Reply | Step]
    """Gets the files, or None for those that don't exist, and the cluster clock."""
    rest: Callable[[], Lookup] | None = None
    """Returns the next part of a request that has too many keys for one step. An error ends the request."""
    keys_bytes: int = 0
    """Roughly how much memory the keys of the whole request take, if it has several."""


@value
class ChangeCall:
    """A request that changes files."""

    proposals: tuple[Proposal, ...]
    reply: Callable[[Sequence[Outcome], int], Reply | Step]
    """Gets the outcome of each proposal, and the cluster clock."""
    is_silent: bool = False
    """Whether the client expects no reply, not even an error."""
    has_steps: bool = False
    """Whether ``reply`` may return another step."""
    value: bytes | None = None
    """The value of a storage command, until it is known not to be a sign-in. None if it is too large for a batch."""
    is_set: bool = False
    """Whether the command is `set`, the only one that can sign in."""


@value
class Statistics:
    """A request for the server's statistics."""


@value
class Immediate:
    """A request whose reply is known without the service."""

    reply: bytes
    is_last: bool = False
    """Whether the conversation ends with it."""


Step: TypeAlias = Lookup | ChangeCall
Call: TypeAlias = Step | Statistics | Immediate


def change(
    command: Command,
    reply: Callable[[Outcome, int], Reply | Step],
    *,
    is_silent: bool = False,
    has_steps: bool = False,
) -> ChangeCall:
    """Return the step that executes one command. ``reply`` gets its outcome and the cluster clock."""
    return ChangeCall(
        (Proposal((command,)),), lambda results, clock_us: reply(results[0], clock_us), is_silent, has_steps
    )

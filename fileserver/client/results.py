"""Files and their changes, as the clients return them."""

from __future__ import annotations

import attrs

from fileserver.model.contents import bytes_of
from fileserver.model.events import Event, EventKind
from fileserver.model.files import MICROSECONDS

_WHAT = {kind: kind.name.lower() for kind in EventKind}


@attrs.frozen(slots=True)
class File:
    """A file, or what is known about it."""

    version: int
    size_bytes: int
    expires_in_seconds: int
    """Rounded up; 0 if the file never expires."""
    content: bytes = b""
    """Empty in the results of `stat` and `read_into`."""


@attrs.frozen(slots=True)
class ListedFile:
    """An entry in the result of `list`."""

    name: bytes
    version: int
    size_bytes: int
    expires_in_seconds: int

    @property
    def text_name(self) -> str:
        """The name as text. Names are always valid UTF-8."""
        return self.name.decode()


@attrs.frozen(slots=True)
class Change:
    """A change that was watched."""

    version: int
    what: str
    """``write``, ``append``, ``delete`` or ``expire``; or ``reset``, see `Client.watch`."""
    name: bytes
    content: bytes = b""
    """What was written, or what was appended."""
    expires_in_seconds: int = 0
    """Rounded up; 0 if the file never expires."""
    client: str = ""
    """Who made the change; empty if that isn't known."""
    ends_transaction: bool = attrs.field(default=True, eq=False)
    """False if the watch has more changes that were made at the same instant, or more files after a ``reset``."""

    @property
    def text_name(self) -> str:
        """The name as text. Names are always valid UTF-8."""
        return self.name.decode()


@attrs.frozen(slots=True)
class LoggedChange:
    """An entry in the result of `Client.log`."""

    version: int
    what: str
    """``write``, ``append``, ``delete`` or ``expire``."""
    name: bytes
    size_bytes: int
    """How much was written or appended."""
    age_seconds: int
    client: str
    """Who made the change; empty if that isn't known."""

    @property
    def text_name(self) -> str:
        """The name as text. Names are always valid UTF-8."""
        return self.name.decode()


@attrs.frozen(slots=True)
class Leader:
    """The candidate that leads in an election."""

    value: bytes
    version: int
    """A fencing token: higher than that of every earlier leader."""


def watched(event: Event, *, ends_transaction: bool) -> Change:
    """Return the change for an event in the reply to a watch."""
    version, kind, name, _, deadline_us, _, client, content = event
    seconds = deadline_us // MICROSECONDS
    return Change(version, _WHAT[kind], name, bytes_of(content or b""), seconds, client.decode(), ends_transaction)


def logged(event: Event) -> LoggedChange:
    """Return the change for an event in the reply to a `log`."""
    version, kind, name, size_bytes, _, clock_us, client, _ = event
    return LoggedChange(version, _WHAT[kind], name, size_bytes, -clock_us // MICROSECONDS, client.decode())

"""How admins' commands show the prefixes of permissions, quotas and rules."""

from __future__ import annotations

from fileserver.cli.fs_commands.spelling import shown
from fileserver.cli.terminal import visible
from fileserver.client.explicit_prefixes import starred
from fileserver.model.names import text_of


def shown_prefix(prefix: bytes) -> str:
    """Return a prefix as it can be typed."""
    return visible_name(starred(prefix)) or "''"


def visible_name(name: bytes) -> str:
    """Return a name without characters that could mislead a terminal's user."""
    return visible(shown(text_of(name)))

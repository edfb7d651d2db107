"""How admins' commands show the prefixes of permissions, quotas and rules, and warn of odd ones."""

from __future__ import annotations

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.spelling import shown
from fileserver.cli.terminal import visible
from fileserver.client.access.prefix_mistakes import prefix_warning
from fileserver.client.explicit_prefixes import starred
from fileserver.model.names import text_of


def warn_of_odd_prefix(subject: str, prefix: str) -> None:
    """Warn of a prefix that probably covers no files."""
    if warning := prefix_warning(subject, prefix):
        warn(f"warning: {warning}")


def shown_prefix(prefix: bytes) -> str:
    """Return a prefix as it can be typed."""
    return visible_name(starred(prefix)) or "''"


def visible_name(name: bytes) -> str:
    """Return a name without characters that could mislead a terminal's user."""
    return visible(shown(text_of(name)))

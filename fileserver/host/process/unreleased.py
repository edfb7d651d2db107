"""The opt-in for the open cluster version.

Commands of the open version may still change, so a later commit could replay their log to a different result. Users run
main, and so a server only announces that version if its environment asks for it. The cluster version rises only to what
all members announce, so a single server without the opt-in keeps its cluster on released formats.
"""

from __future__ import annotations

import os

from fileserver.model.versions import RELEASED_VERSION, SUPPORTED_VERSION, UNRELEASED_VARIABLE


def enabled_version() -> int:
    """Return the highest cluster version that this process may enter."""
    if os.environ.get(UNRELEASED_VARIABLE) == "1":
        return SUPPORTED_VERSION
    return RELEASED_VERSION

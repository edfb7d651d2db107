"""Estimates the memory and work that long names and attributes add to a request or a reply."""

from __future__ import annotations

from itertools import chain
from typing import Final

from fileserver.model.commands import Command
from fileserver.model.files import SHORT_NAME_BYTES_MAX, Attributes, Name

_ATTRIBUTE_BYTES: Final = 100
"""The overhead of each attribute. A file can have thousands of tiny ones."""


def metadata_bytes(name: Name, attributes: Attributes) -> int:
    """Return the size of a name and attributes. A short name is part of the fixed cost of a request or a file."""
    size = max(0, len(name) - SHORT_NAME_BYTES_MAX)
    if attributes:
        size += sum(map(len, chain(*attributes))) + _ATTRIBUTE_BYTES * len(attributes)
    return size


def metadata_bytes_in(command: Command) -> int:
    """Return the size of the names and attributes in a command."""
    names = getattr(command, "name", b"") + getattr(command, "target", b"")
    attributes = getattr(command, "attributes", ())
    return metadata_bytes(names, attributes) if attributes or len(names) > SHORT_NAME_BYTES_MAX else 0

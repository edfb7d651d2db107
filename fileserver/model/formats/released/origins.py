"""A file's origin up to cluster version 7: only the identity and the date of the rename.

Snapshots, imports and the digest of a checkpoint had no field for it, so they fold it into the attributes.
"""

from __future__ import annotations

import re
from typing import Final

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.files import Attributes, PackedOrigin

ORIGIN_KEY: Final = ""
"""The key of a folded origin. Clients can't use it."""
is_folded_origin: Final = re.compile("[0-9]{1,18} [0-9]{1,19}").fullmatch


def released_origin(origin: PackedOrigin) -> PackedOrigin:
    """Return the identity and the date of the rename; nothing if both are 0."""
    released = origin[:2]
    return released if any(released) else ()


def fold_origin(attributes: Attributes, origin: PackedOrigin) -> Attributes:
    """Return the attributes with one more, which holds the origin."""
    released = released_origin(origin)
    if not released:
        return attributes
    identity, renamed_us = released
    return (ORIGIN_KEY, f"{renamed_us} {identity}"), *attributes


def unfold_origin(folded: Attributes) -> tuple[Attributes, PackedOrigin]:
    """Return what `fold_origin` was given."""
    if not folded or folded[0][0] != ORIGIN_KEY:
        return folded, ()
    renamed_us, identity = map(int, folded[0][1].split())
    return folded[1:], Origin(identity=identity, renamed_us=renamed_us).packed

"""The metadata of a file: who sets each item, who sees it, and which changes it survives.

There are two kinds. *Attributes* are pairs of strings, and mostly belong to clients. The fields of a file's `Origin`
are typed, and only the store sets them. `TABLE` has the rules for both.

The store applies these rules, so changing an existing row needs a cluster version.
"""

from __future__ import annotations

from enum import Flag, auto
from functools import cache
from typing import Annotated, Final, NamedTuple

from fileserver.model.files import (
    CHECKSUM_PREFIX,
    FLAGS_ATTRIBUTE,
    GID_ATTRIBUTE,
    MODE_ATTRIBUTE,
    MTIME_ATTRIBUTE,
    SOURCE_ATTRIBUTE,
    UID_ATTRIBUTE,
    Attributes,
    PackedOrigin,
)
from fileserver.model.schema import Since
from fileserver.model.versions import KEPT_DEADLINES_SINCE, LOCK_FIELD_SINCE


class Origin(NamedTuple):
    """The fields of a file that only the store sets. A plain write leaves all of them 0, which costs no memory."""

    identity: int = 0
    """The version that made the file, if it has been renamed or edited since."""
    renamed_us: int = 0
    """When the file got its name or became current again, if that was after its content was last changed."""
    deadline_since: Annotated[int, Since(KEPT_DEADLINES_SINCE)] = 0
    """The first instant at which the file had a deadline, if a touch under a retention rule has given it one."""
    deadline_set_us: Annotated[int, Since(KEPT_DEADLINES_SINCE)] = 0
    """The date of that touch, which has no version of its own."""
    permanent_since: Annotated[int, Since(KEPT_DEADLINES_SINCE)] = 0
    """The first instant after the last touch under a retention rule that has removed the version's deadline."""
    permanent_set_us: Annotated[int, Since(KEPT_DEADLINES_SINCE)] = 0
    """The date of that touch."""
    deadline_undated: Annotated[bool, Since(KEPT_DEADLINES_SINCE)] = False
    """Whether a kept version may have got its deadline from a touch that came before the rule or the records."""
    former_identity: Annotated[int, Since(KEPT_DEADLINES_SINCE)] = 0
    """The identity under which the file was renamed, before a write gave it a new one but kept its deadline."""
    is_lock: Annotated[bool, Since(LOCK_FIELD_SINCE)] = False
    """Whether this version is a lock. Replies show that as an attribute (:mod:`fileserver.model.locks.lock_marks`)."""

    @property
    def packed(self) -> PackedOrigin:
        """Nothing for a plain file. Otherwise the first two fields, and the others up to the last one that is set.

        So the tuple, and with it the file's digest, is the same in a release that declares more fields.
        """
        if not any(self):
            return ()
        end = len(self)
        while end > 2 and not self[end - 1]:
            end -= 1
        return self[:end]


class Survives(Flag):
    """The changes that keep an item of metadata. A change of attributes or of the expiry keeps all other items."""

    NOTHING = 0
    EDIT = auto()
    """An append, a patch, a truncation or an increment."""
    RENAME = auto()
    COPY = auto()
    """The copy gets the item from its source. So does a reverted file from the version that comes back."""
    OVERWRITE = auto()
    """A write or a ``cas`` keeps the item. An attribute also survives a copy or an upload onto its file.

    A field doesn't survive if a copy, a rename or a revert replaces its file.
    """


EDIT: Final = Survives.EDIT
RENAME: Final = Survives.RENAME
COPY: Final = Survives.COPY
OVERWRITE: Final = Survives.OVERWRITE


class OriginField(NamedTuple):
    """The rules for a field of `Origin`. Only the store sets these."""

    name: str
    survives: Survives
    is_hidden: bool = False
    """Whether ``info``, ``dir`` and ``versions`` leave it out."""


class Attribute(NamedTuple):
    """The rules for an attribute. A key that ends in ``*`` stands for all keys with that prefix."""

    key: str
    survives: Survives
    is_hidden: bool = False
    is_server_set: bool = False
    """Whether the attributes of a request can't contain it."""


# fmt: off
TABLE: Final[tuple[OriginField | Attribute, ...]] = (
    OriginField("identity",             EDIT | RENAME),
    OriginField("renamed_us",           Survives.NOTHING),
    OriginField("deadline_since",       EDIT | RENAME),
    OriginField("deadline_set_us",      EDIT | RENAME),
    OriginField("permanent_since",      Survives.NOTHING),
    OriginField("permanent_set_us",     Survives.NOTHING),
    OriginField("deadline_undated",     Survives.NOTHING),
    OriginField("former_identity",      EDIT | RENAME),
    OriginField("is_lock",              Survives.NOTHING, is_hidden=True),
    Attribute(FLAGS_ATTRIBUTE,          EDIT | RENAME | COPY, is_hidden=True, is_server_set=True),
    Attribute(SOURCE_ATTRIBUTE,         EDIT | RENAME | COPY, is_hidden=True),
    Attribute(f"{CHECKSUM_PREFIX}*",    RENAME | COPY),
    Attribute(MTIME_ATTRIBUTE,          RENAME | COPY),
    Attribute(MODE_ATTRIBUTE,           EDIT | RENAME | COPY | OVERWRITE),
    Attribute(UID_ATTRIBUTE,            EDIT | RENAME | COPY | OVERWRITE),
    Attribute(GID_ATTRIBUTE,            EDIT | RENAME | COPY | OVERWRITE),
)
"""Every other attribute is set by clients, is shown, and survives all changes but an overwrite."""
# fmt: on

FIELDS: Final = {row.name: row for row in TABLE if isinstance(row, OriginField)}
_ATTRIBUTES: Final = [row for row in TABLE if isinstance(row, Attribute)]
assert FIELDS.keys() == {*Origin._fields}, "each field of an origin needs a row in the table"

HIDDEN_ATTRIBUTES: Final = frozenset(row.key for row in _ATTRIBUTES if row.is_hidden)
SERVER_SET_ATTRIBUTES: Final = frozenset(row.key for row in _ATTRIBUTES if row.is_server_set)
LASTING_ATTRIBUTES: Final = frozenset(row.key for row in _ATTRIBUTES if OVERWRITE in row.survives)
"""The attributes that survive an overwrite."""
HAS_LASTING_FIELDS: Final = any(OVERWRITE in row.survives for row in FIELDS.values())


def origin_after(change: Survives, origin: PackedOrigin) -> PackedOrigin:
    """Return the fields of an origin that survive a change."""
    if not origin:
        return ()
    fields = {name: value for name, value in zip(Origin._fields, origin, strict=False) if name in _kept_by(change)}
    return Origin(**fields).packed


def attributes_after(change: Survives, attributes: Attributes) -> Attributes:
    """Return the attributes that survive an edit, a rename or a copy."""
    keys, prefixes = _dropped_by(change)
    if not keys and not prefixes:
        return attributes
    return tuple(pair for pair in attributes if pair[0] not in keys and not pair[0].startswith(prefixes))


def after_edit(attributes: Attributes) -> Attributes:
    """Return the attributes that are still true after a change to part of the content."""
    return attributes_after(EDIT, attributes)


@cache
def _kept_by(change: Survives) -> frozenset[str]:
    return frozenset(name for name, row in FIELDS.items() if change in row.survives)


@cache
def _dropped_by(change: Survives) -> tuple[frozenset[str], tuple[str, ...]]:
    """Return the keys and the prefixes of the attributes that a change removes."""
    dropped = [row.key for row in _ATTRIBUTES if change not in row.survives]
    prefixes = tuple(key.removesuffix("*") for key in dropped if key.endswith("*"))
    return frozenset(dropped), prefixes

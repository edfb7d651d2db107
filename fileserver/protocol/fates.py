"""A version's `Fate` in JSON, in both directions. Most files of a listing share a fate, so the results are cached."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import datetime
from functools import lru_cache
from typing import Any, Final

from fileserver.model.keeping.fate import FATE_FIELDS, NO_FATE, Fate

_KEYS: Final = tuple(field.name for field in FATE_FIELDS)
_KEY_SET: Final = frozenset(_KEYS)


def json_date(date: datetime | None) -> str | None:
    """Return a date in UTC as the line protocol has it."""
    return None if date is None else date.isoformat(timespec="microseconds").replace("+00:00", "Z")


def fate_as_json(fate: Fate) -> dict[str, str | bool | None]:
    """Return all fields, including those that are null or false."""
    values = {}
    for field in FATE_FIELDS:
        value = getattr(fate, field.name)
        values[field.name] = json_date(value) if field.is_date else value
    return values


@lru_cache(maxsize=64)
def encode_fate(fate: Fate) -> str:
    """Return the members of a JSON object, each followed by a comma.

    Fields that aren't set are left out, because released clients take any ``legal_hold`` for a hold.
    """
    values = {key: value for key, value in fate_as_json(fate).items() if value}
    return f"{json.dumps(values)[1:-1]}, " if values else ""


def fate_in(values: Mapping[str, Any]) -> Fate:
    """Return the fate in a JSON object. Raises ValueError and TypeError."""
    if _KEY_SET.isdisjoint(values):
        return NO_FATE
    return _parse(*map(values.get, _KEYS))


@lru_cache(maxsize=64)
def _parse(*values: Any) -> Fate:
    fields: dict[str, Any] = {}
    for field, value in zip(FATE_FIELDS, values, strict=True):
        if value:
            fields[field.name] = datetime.fromisoformat(value) if field.is_date else True
    return Fate(**fields)

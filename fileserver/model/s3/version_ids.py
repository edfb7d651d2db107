"""The ids of versions, as S3's clients see them."""

from __future__ import annotations

from typing import Final

from fileserver.model.keeping.kept import NULL_ID, Version

NULL: Final = "null"


def format_id(version_id: int) -> str:
    """Return an id or `NULL_ID` as text. The letter keeps YAML and spreadsheets from reading it as a number."""
    return NULL if version_id == NULL_ID else f"v{version_id:016x}"


def id_of(version: Version) -> str:
    """Return the id of a version as text."""
    return format_id(NULL_ID if version.is_null else version.id)

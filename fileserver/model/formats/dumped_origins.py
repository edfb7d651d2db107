"""A file's origin as one word, in dumps and imports: a JSON object with times relative to the dump.

The released format is the identity and the date of the rename, separated by a comma.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.files import PackedOrigin
from fileserver.model.formats.dump_formats import has_named_fields
from fileserver.model.schema import encode_json_word, from_json, schema_of
from fileserver.model.versions import SUPPORTED_VERSION

_ORIGIN: Final = schema_of(Origin)


def encode_origin(origin: PackedOrigin, clock_us: int, dump_format: int) -> bytes:
    """Return the word for a dump at ``clock_us``; nothing if the format has none of the fields that are set."""
    if not has_named_fields(dump_format):
        return b""
    relative = _ORIGIN.shift_clock(Origin(*origin), -clock_us)
    values = _ORIGIN.to_map(relative, dump_format)
    return encode_json_word(values) if values else b""


def parse_named_origin(word: bytes, clock_us: int = 0, cluster_version: int = SUPPORTED_VERSION) -> PackedOrigin:
    """Return the origin in a JSON object, as if the dump had been taken at ``clock_us``. Raises ValueError."""
    relative = from_json(Origin, word, cluster_version)
    return _ORIGIN.shift_clock(relative, clock_us).packed


def parse_origin(word: bytes) -> PackedOrigin:
    """Return the origin in a word of either format. Raises ValueError."""
    if word.startswith(b"{"):
        return parse_named_origin(word)
    identity, renamed_us = map(int, word.split(b","))
    return Origin(identity=identity, renamed_us=renamed_us).packed

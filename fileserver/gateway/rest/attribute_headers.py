"""The headers with which a PUT sets the mode, or keeps more attributes than the store does by itself."""

from __future__ import annotations

import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from fileserver.gateway.rest import encodings
from fileserver.host.http.errors import Problem
from fileserver.model.attributes.metadata import format_mode, mode_in
from fileserver.model.attributes.metadata_table import after_edit
from fileserver.model.files import ATTRIBUTES_BYTES_MAX, MODE_ATTRIBUTE, Attributes, attributes_bytes
from fileserver.model.locks.lock_marks import without_mark

MODE_HEADER: Final = "File-Mode"
MODE_PATTERN: Final = "0[0-7]{3,6}"
KEEP_HEADER: Final = "Keep-Attributes"


def mode_headers(name: bytes, attributes: Attributes) -> dict[str, str]:
    """Return the header with which a PUT gives a file this mode again; nothing if it has none."""
    mode = _mode_in(name, attributes)
    return {} if mode is None else {MODE_HEADER: format_mode(mode)}


def after_replacing(name: bytes, old: Attributes, new: Attributes, headers: Mapping[str, str]) -> Attributes:
    """Return the ``new`` attributes of a file, with what the headers set or keep. Raises Problem."""
    keeps_all = headers.get(KEEP_HEADER.lower(), "false")
    if keeps_all not in ("true", "false"):
        raise Problem(HTTPStatus.BAD_REQUEST, f"{KEEP_HEADER} must be true or false; it is {keeps_all!r}")
    kept = dict(without_mark(after_edit(old))) if keeps_all == "true" else {}
    kept.pop(encodings.NAME, None)  # Most clients decode what they read, and write it back plain.
    if (text := headers.get(MODE_HEADER.lower())) is not None:
        mode = None
        if re.fullmatch(MODE_PATTERN, text):
            mode = _mode_in(name, ((MODE_ATTRIBUTE, text),))
        if mode is None:
            raise Problem(HTTPStatus.BAD_REQUEST, f"{MODE_HEADER} must be a mode such as 0600; it is {text!r}")
        kept[MODE_ATTRIBUTE] = format_mode(mode)
    attributes = tuple(sorted((kept | dict(new)).items()))
    if attributes_bytes(attributes) > ATTRIBUTES_BYTES_MAX:
        raise Problem(HTTPStatus.BAD_REQUEST, f"the file's attributes would be too large; leave out {KEEP_HEADER}")
    return attributes


def _mode_in(name: bytes, attributes: Attributes) -> int | None:
    return mode_in(dict(attributes), is_folder=name.endswith(b"/"))

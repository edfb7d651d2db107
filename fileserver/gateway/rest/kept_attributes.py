"""The attributes that a file keeps when HTTP replaces its content, so that a private file stays private."""

from __future__ import annotations

import re
import stat
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from fileserver.host.problems import Problem
from fileserver.model.files import ATTRIBUTES_BYTES_MAX, CHECKSUM_PREFIX, MTIME_ATTRIBUTE, Attributes, attributes_bytes
from fileserver.model.metadata import MODE_ATTRIBUTE, exact_mode_in, format_mode, mode_in, owner_in

MODE_HEADER: Final = "File-Mode"
MODE_PATTERN: Final = "0[0-7]{3,6}"
KEEP_HEADER: Final = "Keep-Attributes"


def mode_headers(name: bytes, attributes: Attributes) -> dict[str, str]:
    """Return the header with which a PUT gives a file this mode again; nothing if it has none."""
    mode = _mode_in(name, attributes)
    return {} if mode is None else {MODE_HEADER: format_mode(mode)}


def after_replacing(name: bytes, old: Attributes, new: Attributes, headers: Mapping[str, str]) -> Attributes:
    """Return the ``new`` attributes of a file, with what stays of its ``old`` ones. Raises Problem."""
    keeps_all, kept = headers.get(KEEP_HEADER.lower(), "false"), dict(owner_in(old))
    if keeps_all not in ("true", "false"):
        raise Problem(HTTPStatus.BAD_REQUEST, f"{KEEP_HEADER} must be true or false; it is {keeps_all!r}")
    if keeps_all == "true":
        kept = {key: text for key, text in old if key != MTIME_ATTRIBUTE and not key.startswith(CHECKSUM_PREFIX)}
    elif _has_plain_mode(name, old):
        kept[MODE_ATTRIBUTE] = dict(old)[MODE_ATTRIBUTE]
    if (text := headers.get(MODE_HEADER.lower())) is not None:
        if not re.fullmatch(MODE_PATTERN, text) or (mode := _mode_in(name, ((MODE_ATTRIBUTE, text),))) is None:
            raise Problem(HTTPStatus.BAD_REQUEST, f"{MODE_HEADER} must be a mode such as 0600; it is {text!r}")
        kept[MODE_ATTRIBUTE] = format_mode(mode)
    attributes = tuple(sorted((kept | dict(new)).items()))
    if attributes_bytes(attributes) > ATTRIBUTES_BYTES_MAX:
        raise Problem(HTTPStatus.BAD_REQUEST, f"the file's attributes would be too large; leave out {KEEP_HEADER}")
    return attributes


def _has_plain_mode(name: bytes, attributes: Attributes) -> bool:
    """Return whether a mode still fits new content. A link, pipe or device becomes a regular file."""
    mode = exact_mode_in(dict(attributes)) or _mode_in(name, attributes)
    return mode is not None and (stat.S_ISREG(mode) or stat.S_ISDIR(mode))


def _mode_in(name: bytes, attributes: Attributes) -> int | None:
    return mode_in(dict(attributes), is_folder=name.endswith(b"/"))

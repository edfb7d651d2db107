"""The types under which content is stored and served. Browsers never get one that they would run."""

from __future__ import annotations

import codecs
import re
from typing import Final

from fileserver.host.http.responses import SANDBOX
from fileserver.model.attributes.charsets import with_charset
from fileserver.model.files import Attributes

BEGINNING_BYTES: Final = 512
"""How much of a content its type depends on."""
TEXT: Final = "text/plain; charset=utf-8"
_IMAGES: Final = (
    (re.compile(rb"\x89PNG\r\n\x1a\n"), "image/png"),
    (re.compile(rb"\xff\xd8\xff"), "image/jpeg"),
    (re.compile(rb"GIF8[79]a"), "image/gif"),
    (re.compile(rb"RIFF....WEBP", re.DOTALL), "image/webp"),
    (re.compile(rb"....ftypavi[fs]", re.DOTALL), "image/avif"),
    (re.compile(rb"BM....\x00{4}", re.DOTALL), "image/bmp"),
    (re.compile(rb"\x00\x00\x01\x00[^\x00]\x00"), "image/x-icon"),
)
_has_binary_character: Final = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f]").search
_ATTRIBUTE: Final = "content-type"
_TYPE_BYTES_MAX: Final = 255
_TOKEN: Final = r"[\w!#$&^.+-]++"
# No commas: browsers would take what follows one for the type.
_match_type: Final = re.compile(rf"({_TOKEN}/{_TOKEN})(?: *+;[ -+\--~]*+)?(?<! )", re.ASCII).fullmatch
_DEFAULTS: Final = ("application/x-www-form-urlencoded", "application/octet-stream", "multipart/form-data")
"""What curl and other clients send if their user names no type."""
_is_active: Final = re.compile(r"html|[/+]xml$|xsl|script|/css$|wasm|flash|^multipart/|/unknown$").search
"""Whether a browser would run such content, or the web page could load it as a script or style."""
DOWNLOADED: Final = ("application/pdf", "audio/", "video/")
"""Browsers would open these in a viewer, which `SANDBOX` blocks."""
_VIEWER_POLICY: Final = "default-src 'none'; media-src 'self'; object-src 'self'"
"""Without a sandbox, in which Chromium's player can't load its content. Scripts are still forbidden."""


def _essence(media_type: str) -> str | None:
    """Return a type in lower case and without its parameters; None if it is malformed or says nothing."""
    match = _match_type(media_type) if len(media_type) <= _TYPE_BYTES_MAX else None
    if match is None:
        return None
    essence = match[1].lower()
    return None if essence in _DEFAULTS else essence


def policy_for(media_type: str) -> str:
    """Return the `Response.policy` that lets a browser show content of any type, but not run it."""
    if not media_type.lower().startswith(DOWNLOADED):
        return SANDBOX
    essence = _essence(media_type)
    return _VIEWER_POLICY if essence and not _is_active(essence) else SANDBOX


def attributes_for(media_type: str | None) -> Attributes:
    """Return the attributes of a file that is uploaded with this ``Content-Type``."""
    return ((_ATTRIBUTE, media_type),) if media_type and _essence(media_type) else ()


def type_of(beginning: bytes, attributes: Attributes = ()) -> str:
    """Return the type to serve: the stored one if that is harmless, else a guess from the first `BEGINNING_BYTES`."""
    stored = dict(attributes).get(_ATTRIBUTE, "") if attributes else ""
    essence = _essence(stored) if stored else None
    if not essence or _is_active(essence):
        return _guess(beginning)
    may_be_garbled = stored == "text/plain" or (essence.startswith("text/") and not beginning.isascii())
    return with_charset(stored) if may_be_garbled and _guess(beginning) == TEXT else stored


def _guess(beginning: bytes) -> str:
    for pattern, name in _IMAGES:
        if pattern.match(beginning):
            return name
    if _has_binary_character(beginning):
        return "application/octet-stream"
    try:
        codecs.getincrementaldecoder("utf-8")().decode(beginning)  # The last character may be incomplete.
    except UnicodeDecodeError:
        return "application/octet-stream"
    return TEXT

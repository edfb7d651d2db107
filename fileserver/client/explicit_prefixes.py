"""A prefix that grants, limits or destroys must say that it is one, because ``shop`` also covers ``shopping/``.

The check reads only the text. One that looked for a folder would pass once ``shop/`` has been deleted.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from fileserver.client.errors import BadRequestError
from fileserver.model.names import text_of

_SEPARATORS: Final = (b"/", b"-", b"_", b".", b":")
_STAR: Final = b"*"


def is_plain_prefix(prefix: bytes) -> bool:
    """Return whether a prefix is written just as it is stored, so that existing settings don't affect its meaning."""
    return not prefix or prefix.endswith(_SEPARATORS)


def explicit_prefix(typed: bytes, stored: Container[bytes] = ()) -> bytes:
    """Return the prefix that a user means, without its final star. Raises BadRequestError if that is unclear.

    ``stored`` has the prefixes of the setting that is being changed. They come first: a star can be part of a stored
    prefix, and repeating the command that stored it must not widen the setting.
    """
    if is_plain_prefix(typed) or typed in stored:
        return typed
    if typed == _STAR:
        raise BadRequestError("'*' alone isn't a prefix: name a folder, or use '' where all files are allowed")
    if _STAR in typed and not typed.endswith(_STAR):
        raise BadRequestError(f"{quoted(typed)} isn't a prefix, because only a final * is a wildcard: name a folder")
    if not typed.endswith(_STAR):
        raise BadRequestError(
            f"the prefix {quoted(typed)} is ambiguous: use {quoted(typed + b'/')} for the folder, "
            f"or {quoted(typed + _STAR)} for every path that begins with it"
        )
    return typed.removesuffix(_STAR)


def prefix_to_remove(typed: bytes, stored: Container[bytes]) -> bytes:
    """Return the prefix of the rule or quota that a user wants to remove. The star is optional."""
    return typed if typed in stored or typed == _STAR else typed.removesuffix(_STAR)


def starred(prefix: bytes) -> bytes:
    """Return a stored prefix as a user would type it."""
    return prefix if is_plain_prefix(prefix) else prefix + _STAR


def refuse_starred_target(source: bytes, target: bytes) -> None:
    """Raise BadRequestError if the replacement for a prefix repeats its star, which would end up in every path."""
    if source.endswith(_STAR) and target.endswith(_STAR):
        raise BadRequestError(f"only the source takes a star: use {quoted(target.rstrip(_STAR))} as the target")


def quoted(prefix: bytes) -> str:
    """Quote a prefix for the shell, even where `shlex.quote` wouldn't."""
    text = text_of(prefix).replace("%20", " ").replace("'", "'\\''")
    return f"'{text}'"

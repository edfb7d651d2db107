"""How ``bin/fs`` shows the names of files to people, and finds the files that they type."""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from typing import Final, TextIO
from urllib.parse import unquote

from fileserver.cli.terminal import is_terminal
from fileserver.client import BadRequestError, Client, DeniedError
from fileserver.client.arguments import encode_name
from fileserver.model.names import is_too_long, name_of

_SPACE: Final = re.compile(r"(?<=.)%(?:20|C2%A0|E1%9A%80|E2%80%(?:8[0-9A]|AF)|E2%81%9F|E3%80%80)(?=.)")
"""The escape of a space of any width. At either end of a name, a space couldn't be seen."""
_INVISIBLE: Final = re.compile(r"\\(?:x([0-9a-f]{2})|u([0-9a-f]{4})|U(000[0-9a-f]{5}))")
"""How `fileserver.cli.terminal` shows a character that can't be seen."""


def with_spaces(names: str) -> str:
    """Return a name, or a message with names, with spaces instead of their escapes.

    That is the path, except that control characters and ambiguous percent signs stay escaped. So the result is harmless
    on a terminal, and still means the same file when it is typed.
    """
    return _SPACE.sub(lambda escape: unquote(escape[0]), names)


def shown(names: str, stream: TextIO | None = None) -> str:
    """Return a name or message for a stream, by default standard output. Programs get names, and people paths."""
    return with_spaces(names) if is_terminal(stream or sys.stdout) else names


def find_name(client: Client, argument: str, *, destroys: bool = False) -> bytes:
    """Return the name of the file or folder that an argument stands for. Raises ClientError.

    An argument is a name, in which white space may be unescaped. If nothing has that name, it may be what a terminal
    showed, or a path that ``put`` printed. A command that ``destroys`` never takes it for a path: otherwise deleting
    ``a%20b`` twice would delete two different files.
    """
    typed = os.fsencode(argument)
    unescaped = _INVISIBLE.sub(lambda escape: chr(int("".join(escape.groups("")), 16)), argument)
    names = [encode_name(typed)]
    with suppress(BadRequestError):
        names.append(encode_name(unescaped))
        if not destroys:
            names.append(encode_name(name_of(typed)))
    unique = dict.fromkeys(names)
    if len(unique) == 1:
        return names[0]
    return next((name for name in unique if _exists(client, name)), names[0])


def _exists(client: Client, name: bytes) -> bool:
    with suppress(DeniedError):
        return is_folder(client, name) or client.exists(name)
    return False


def is_folder(client: Client, name: bytes) -> bool:
    """Return whether a folder has this name, with or without its slash. Raises ClientError."""
    prefix = with_slash(name)
    return not is_too_long(prefix) and bool(client.list(prefix, limit=1))


def with_slash(name: bytes) -> bytes:
    """Return the prefix of the folder with this name."""
    return name.removesuffix(b"/") + b"/"


def folders_above(name: bytes) -> list[bytes]:
    """Return the prefixes of the folders that contain a file, outermost first. An empty folder's file is inside it."""
    return [name[: slash.end()] for slash in re.finditer(b"/", name)]

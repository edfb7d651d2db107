"""How ``bin/fs`` shows the names of files to people, and finds the files that they type.

Commands don't look up their arguments here, but declare their kind; see `fileserver.cli.fs_commands.arguments`.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Callable
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Final, NoReturn, TextIO, TypeAlias
from urllib.parse import unquote

from fileserver.cli.common import fail
from fileserver.cli.terminal import is_terminal
from fileserver.client import BadRequestError, Client, DeniedError
from fileserver.client.arguments import encode_any_name, encode_name
from fileserver.client.session import run
from fileserver.host.process.exit_status import Exit
from fileserver.model.names import is_too_long, name_of, path_of

Lookup: TypeAlias = Callable[[Client, bytes], bool]

_STAR: Final = b"*"
_MATCHED_FILES_MAX: Final = 1000
_ROOT: Final = r"^(?:s3://|(?:\.{0,2}/)+)"
"""How an S3 URL or a local path begins. A name may begin like that too, but few do."""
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
    return with_spaces(names) if "%" in names and is_terminal(stream or sys.stdout) else names


def is_plain(argument: str) -> bool:
    """Return whether an argument has only one reading, whichever files exist."""
    return not any(each in argument for each in "%*\\") and not re.match(_ROOT, argument)


def exists_now(client: Client, name: bytes) -> bool:
    """Return whether the user can see a file or folder with this name."""
    with suppress(DeniedError):
        return is_folder(client, name) or client.exists(name)
    return False


def find_name(client: Client, argument: str, *, changes: bool = False, exists: Lookup = exists_now) -> bytes:
    """Return the name of the file or folder that an argument stands for. Raises ClientError.

    An argument is a name, in which white space may be unescaped. If nothing has that name, it may be what a terminal
    showed, or a path that ``put`` printed. A command that ``changes`` anything never takes it for a path: otherwise
    deleting ``a%20b`` twice would delete two different files. If it is ambiguous, the program ends.
    """
    typed = os.fsencode(argument)
    name = encode_name(typed)
    if _is_path_of_other_file(client, typed, exists):
        if changes or exists(client, name):
            _fail_as_ambiguous(client, typed, exists, takes_backslashes=True)
        return name_of(typed)
    unescaped = _INVISIBLE.sub(lambda escape: chr(int("".join(escape.groups("")), 16)), argument)
    if unescaped != argument and not exists(client, name):
        with suppress(BadRequestError):
            meant = encode_any_name(unescaped)
            if exists(client, meant):
                return meant
    refuse_other_spelling(client, name, exists)
    return name


def find_prefix(client: Client, argument: str) -> bytes:
    """Return the prefix of the files that a command reads. A final star is a wildcard. Raises ClientError."""
    stem = argument.removesuffix("*")
    prefix = find_name(client, stem) if stem else b""
    if _STAR in prefix and not client.list(prefix, limit=1):
        refuse_other_spelling(client, prefix.partition(_STAR)[0] + _STAR, exists_now)
    return prefix


def refuse_other_spelling(client: Client, name: bytes, exists: Lookup) -> None:
    """End the program if a pattern, an S3 URL or a local path names no file, but was evidently meant to.

    Some commands would otherwise succeed without doing anything, such as ``rm -f`` and ``undo``.
    """
    meant = re.sub(_ROOT.encode(), b"", name)
    stem = meant.rstrip(_STAR)
    if (meant == name and _STAR not in name) or exists(client, name) or _is_hidden(client, stem.partition(_STAR)[0]):
        return
    with suppress(DeniedError):
        if _STAR in stem and _matches_a_file(client, meant):
            why = "a * is no wildcard here; name each file, or a folder"
            fail(shown(f"{name.decode()} names no existing file, and {why}", sys.stderr), Exit.NO_SUCH_FILE)
        has_matches = stem != meant and bool(client.list(stem, limit=1))
        if not has_matches and not (stem and exists(client, stem)):
            return
        root = (
            "a bucket is a top-level folder" if name.startswith(b"s3:") else "the cluster has no root or current folder"
        )
        why = "a * is no wildcard here" if stem != meant else root
        # The stem of key* is only one of its matches. Spaces mean the same in a name and in a path.
        is_whole = stem == meant or stem.endswith(b"/")
        spelt = _quoted(with_spaces(stem.decode()).encode())
        advice = f"use {spelt}" if is_whole and exists(client, stem) else "name each file, or a folder"
        fail(shown(f"{name.decode()} names no existing file, and {why}; {advice}", sys.stderr), Exit.NO_SUCH_FILE)


def _matches_a_file(client: Client, pattern: bytes) -> bool:
    """Return whether a pattern such as ``logs/*.gz`` matches one of the first files that begin like it."""
    files = client.list(pattern.partition(_STAR)[0], limit=_MATCHED_FILES_MAX)
    return any(fnmatchcase(file.name, pattern) for file in files)


def refuse_ambiguous_name(client: Client, argument: str) -> None:
    """End the program if the name of a file to write has an escape, and is the path of a file or folder."""
    typed = os.fsencode(argument)
    if _is_path_of_other_file(client, typed):
        _fail_as_ambiguous(client, typed)


def refuse_ambiguous_prefixes(client: Client, *prefixes: str) -> None:
    """End the program if a prefix has an escape, and is the path of a file or folder. Raises ClientError."""
    for prefix in map(os.fsencode, prefixes):
        typed = prefix.removesuffix(b"*")
        if _is_path_of_other_file(client, typed):
            _fail_as_ambiguous(client, typed, ending=prefix[len(typed) :])


def _is_path_of_other_file(client: Client, typed: bytes, exists: Lookup = exists_now) -> bool:
    """Return whether a name is also the path of another file or folder. Only names with an escape cost requests."""
    if path_of(typed) == typed:
        return False
    other = name_of(typed)
    return not is_too_long(other) and not _is_hidden(client, other) and exists(client, other)


def _is_hidden(client: Client, name: bytes) -> bool:
    """Return whether a user's permissions exclude a file or folder. A lookup would leave a denial in the audit log."""
    from fileserver.client.access.own_rights import rights_of  # noqa: PLC0415 - it would slow down every start

    readable = [each.encode() for each in run(rights_of(client.session))["read"]]
    return bool(readable) and not any(name.startswith(each) or each.startswith(name) for each in readable)


def _fail_as_ambiguous(
    client: Client, typed: bytes, exists: Lookup = exists_now, *, takes_backslashes: bool = False, ending: bytes = b""
) -> NoReturn:
    """End the program. This isn't a ClientError, in whose text a terminal would show the escapes as spaces."""

    def advice(name: bytes) -> str:
        path = path_of(name)
        if path_of(path) == path and b"\0" not in path:
            return f"type {_quoted(path + ending)}"
        if not _is_path_of_other_file(client, name, exists):
            return f"type {_quoted(name + ending)}"
        if takes_backslashes:
            return "type " + _quoted(name.replace(b"%", rb"\x25"))
        return "use put, Python or HTTP"

    name = encode_name(typed)
    fail(
        f"{_quoted(typed + ending)} is ambiguous: {advice(name_of(typed))} for exactly that path, "
        f"or {advice(name)} for the path {_quoted(path_of(name))}"
    )


def _quoted(word: bytes) -> str:
    """Quote a word for the shell, without control characters."""
    text = word.decode(errors="replace")
    if text.isprintable():
        return shlex.quote(text)
    return "$'" + repr(word + b'"')[2:-2] + "'"  # With a double quote in it, repr always uses single quotes.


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

"""The grammar of request lines: which commands there are, and what their fields mean.

A command is described by its usage, as ``help`` shows it, and a function that makes a request of its words. To add a
command, write that function and add a line to `COMMANDS`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from fileserver.protocol.command import (
    Command,
    FlaggedChange,
    PartialRead,
    RepeatableChange,
    RequestHead,
    SettingsCommand,
)
from fileserver.protocol.fields import (
    LineError,
    client_name,
    count,
    exptime,
    file_name,
    quota_prefix,
    version,
    version_or_any,
)
from fileserver.protocol.requests import (
    ABORT,
    AUTH,
    BEGIN,
    CLIENT,
    COMMIT,
    COMPARE,
    DUMP,
    ENTRY,
    HELP,
    LEADER,
    LIST,
    LOG,
    MEMBERS,
    OPERATOR_AUTH,
    PROGRESS,
    QUIT,
    QUOTAS,
    READ,
    STAT,
    STATUS,
    STOP,
    UNWATCH,
    USERS,
    VERSION_MAX,
    WATCH,
    WITH_SETTINGS,
    WITHOUT_CONTENTS,
    Part,
)
from fileserver.store.commands import (
    ANY_VERSION,
    APPEND,
    CAS,
    CHECK,
    CHECKPOINT,
    DELETE,
    IMPORT,
    IMPORT_END,
    IMPORT_FILE,
    KEEP_EXPTIME,
    MAX_EXPTIME_SECONDS,
    REMOVE_USER,
    SET_QUOTA,
    SET_USER,
    TOUCH,
    WRITE,
)
from fileserver.store.contents import PART_BYTES
from fileserver.store.users import OPERATOR, SETTINGS_BYTES_MAX

ALL_USERS: Final = b"*"
TLS_HANDSHAKE: Final = b"\x16\x03"
"""What a client sends first if it expects TLS, for example because of https in a URL."""
_ALL_SETTINGS_BYTES_MAX: Final = 16 << 20
"""The users and quotas of a backup: enough for 100,000 users."""
_BYTE_ORDER_MARK: Final = b"\xef\xbb\xbf"
_may_announce_content: Final = re.compile(rb"[^A-Za-z\x80-\xff]*[0-9]|noreply").fullmatch
"""Whether content may follow a line that ends in this word: a number, or what memcached's clients add to one."""
_has_control_character: Final = re.compile(rb"[\x00-\x1f\x7f]").search


def _without_fields(operation: int) -> Callable[[list[bytes], int], RequestHead]:
    return lambda _words, _: (operation, b"", 0, 0)


def _read(words: list[bytes], _: int) -> RequestHead:
    # Version 0 doesn't exist, but as an argument it would stand for the latest.
    return READ, file_name(words[1]), (version(words[2]) or VERSION_MAX) if len(words) > 2 else 0, 0


def _range(words: list[bytes], _: int) -> RequestHead:
    return _read([*words[:2], *words[4:]], 0)


def _range_part(words: list[bytes]) -> Part:
    return Part(count(words[2]), count(words[3]))


def _write(words: list[bytes], _: int) -> RequestHead:
    return WRITE, file_name(words[1]), 0, exptime(words[3]) if len(words) > 3 else 0


def _cas(words: list[bytes], _: int) -> RequestHead:
    return CAS, file_name(words[1]), version_or_any(words[2]), exptime(words[4]) if len(words) > 4 else 0


def _delete(words: list[bytes], _: int) -> RequestHead:
    return DELETE, file_name(words[1]), version(words[2]) if len(words) > 2 else ANY_VERSION, 0


def _append(words: list[bytes], max_file_bytes: int) -> RequestHead:
    return APPEND, file_name(words[1]), max_file_bytes, exptime(words[3]) if len(words) > 3 else KEEP_EXPTIME


def _touch(words: list[bytes], _: int) -> RequestHead:
    return TOUCH, file_name(words[1]), 0, exptime(words[2])


def _stat(words: list[bytes], _: int) -> RequestHead:
    return STAT, file_name(words[1]), 0, 0


def _list(words: list[bytes], _: int) -> RequestHead:
    # Any bytes will do as a prefix: it may end in the middle of a character.
    return LIST, words[1] if len(words) > 1 else b"", 0, 0


def _page(words: list[bytes], _: int) -> RequestHead:
    return LIST, words[3] if len(words) > 3 else b"", 0, 0


def _page_part(words: list[bytes]) -> Part:
    return Part(words[2] if len(words) > 2 else b"", count(words[1]))


def _dump(words: list[bytes], _: int) -> RequestHead:
    return DUMP, words[1] if len(words) > 1 else b"", 0, 0


def _backup(_words: list[bytes], _: int) -> RequestHead:
    return DUMP, b"", WITH_SETTINGS, 0


def _import(words: list[bytes], _: int) -> RequestHead:
    return IMPORT, file_name(words[1]), version(words[2]), 0


def _import_file(words: list[bytes], _: int) -> RequestHead:
    return IMPORT_FILE, file_name(words[1]), version(words[2]), exptime(words[4]) if len(words) > 4 else 0


def _import_end(words: list[bytes], _: int) -> RequestHead:
    return IMPORT_END, file_name(words[1]), 0, 0


def _log(words: list[bytes], _: int) -> RequestHead:
    first, last = (version(word) for word in (*words[1:3], b"0", b"0")[:2])
    return LOG, words[3] if len(words) > 3 else b"", first, last


def _entry(words: list[bytes], _: int) -> RequestHead:
    return ENTRY, b"", version(words[1]), 0


def _watch(words: list[bytes], _: int) -> RequestHead:
    return WATCH, words[2] if len(words) > 2 else b"", version_or_any(words[1]) if len(words) > 1 else -1, 0


def _follow(words: list[bytes], _: int) -> RequestHead:
    operation, prefix, after, _ = _watch(words, 0)
    return operation, prefix, after, WITHOUT_CONTENTS


def _introduce(words: list[bytes], _: int) -> RequestHead:
    return CLIENT, client_name(words[1]), 0, 0


def _auth(words: list[bytes], _: int) -> RequestHead:
    operation = OPERATOR_AUTH if words[1] == OPERATOR else AUTH
    return operation, b"%b %b" % (client_name(words[1]), words[2]), 0, 0


def _add_user(words: list[bytes], _: int) -> RequestHead:
    return SET_USER, client_name(words[1]), 0, 0


def _change_user(words: list[bytes], _: int) -> RequestHead:
    return SET_USER, client_name(words[1]), ANY_VERSION, 0


def _remove_user(words: list[bytes], _: int) -> RequestHead:
    return REMOVE_USER, b"" if words[1] == ALL_USERS else client_name(words[1]), 0, 0


def _set_quota(words: list[bytes], _: int) -> RequestHead:
    size_bytes, files = count(words[1]), count(words[2])
    if max(size_bytes, files) > MAX_EXPTIME_SECONDS:
        raise LineError(f"a quota is at most {MAX_EXPTIME_SECONDS}; 0 means any number")
    return SET_QUOTA, quota_prefix(words[3]) if len(words) > 3 else b"", size_bytes, files


def _check(words: list[bytes], _: int) -> RequestHead:
    return CHECK, file_name(words[1]), version_or_any(words[2]), 0


def _members(words: list[bytes], _: int) -> RequestHead:
    return MEMBERS, b"", version(words[1]), 0


def _leader(words: list[bytes], _: int) -> RequestHead:
    if not words[1].isdigit():
        raise LineError("the id of the server is not a whole number")
    return LEADER, b"", min(int(words[1]), VERSION_MAX), 0


def _checkpoint(words: list[bytes], _: int) -> RequestHead:
    return CHECKPOINT, client_name(words[1]), 0, 0


def _compare(words: list[bytes], _: int) -> RequestHead:
    return COMPARE, b"%b %b" % (client_name(words[1]), words[2]), 0, 0


COMMANDS: Final = {
    command.usage.split()[0].encode(): command
    for command in (
        Command("read <name> [<version>]", _read),
        Command("write <name> <numbytes> [<exptime>]", _write),
        Command("cas <name> <version> <numbytes> [<exptime>]", _cas),
        Command("delete <name> [<version>]", _delete),
        Command("append <name> <numbytes> [<exptime>]", _append),
        Command("touch <name> <exptime>", _touch),
        Command("stat <name>", _stat),
        PartialRead("range <name> <first> <count> [<version>]", _range, _range_part),
        Command("list [<prefix>]", _list),
        PartialRead("page <count> [<from> [<prefix>]]", _page, _page_part),
        Command("dump [<prefix>]", _dump),
        Command("backup", _backup),
        Command("import <backup> <version>", _import),
        Command("import-file <name> <version> <numbytes> [<exptime>]", _import_file),
        SettingsCommand("import-end <backup> <numbytes>", _import_end, _ALL_SETTINGS_BYTES_MAX),
        Command("log [<from> [<to> [<prefix>]]]", _log),
        Command("entry <version>", _entry),
        Command("watch [<after> [<prefix>]]", _watch),
        Command("follow [<after> [<prefix>]]", _follow),
        Command("unwatch", _without_fields(UNWATCH)),
        Command("progress", _without_fields(PROGRESS)),
        Command("client <name>", _introduce),
        Command("auth <user> <token>", _auth),
        Command("users", _without_fields(USERS)),
        SettingsCommand("add-user <name> <numbytes>", _add_user, SETTINGS_BYTES_MAX),
        SettingsCommand("change-user <name> <numbytes>", _change_user, SETTINGS_BYTES_MAX),
        Command("remove-user <name>", _remove_user),
        Command("quotas", _without_fields(QUOTAS)),
        Command("set-quota <bytes> <files> [<prefix>]", _set_quota),
        Command("begin", _without_fields(BEGIN)),
        Command("check <name> <version>", _check),
        Command("commit", _without_fields(COMMIT)),
        Command("abort", _without_fields(ABORT)),
        Command("status", _without_fields(STATUS)),
        Command("help", _without_fields(HELP)),
        Command("quit", _without_fields(QUIT)),
        Command("stop", _without_fields(STOP)),
        SettingsCommand("members <index> <numbytes>", _members, PART_BYTES),
        Command("leader <id>", _leader),
        Command("checkpoint <name>", _checkpoint),
        Command("compare <name> <digest>", _compare),
    )
}


REPEATABLE_CHANGES: Final = {
    word: RepeatableChange(COMMANDS[word])
    for word in (
        b"write",
        b"cas",
        b"append",
        b"delete",
        b"touch",
        b"commit",
        b"add-user",
        b"change-user",
        b"remove-user",
        b"set-quota",
    )
}
"""What can follow ``once <client> <number>``."""
FLAGGED_CHANGES: Final = {word: FlaggedChange(COMMANDS[word]) for word in (b"write", b"import-file")}
"""What can follow ``flags <flags>``, with which bin/fs copies and restores files."""
_FOR_PROGRAMS: Final = (
    b"backup",
    b"import",
    b"add-user",
    b"change-user",
    b"remove-user",
    b"quotas",
    b"set-quota",
    b"members",
    b"leader",
    b"checkpoint",
    b"compare",
)
COMMANDS_FOR_PEOPLE: Final = [*(word.decode() for word in COMMANDS if not word.startswith(_FOR_PROGRAMS)), "once"]
"""Those that `help` explains. The others are only for bin/fs."""


def find_command(words: list[bytes]) -> Command:
    """Return the command of a line that doesn't begin with one exactly as in `COMMANDS`. Raises LineError."""
    word = words[0].lower().removeprefix(_BYTE_ORDER_MARK)
    if word == b"once":
        return _find_repeatable_change(words)
    if word == b"flags" and len(words) > 2 and words[2] in FLAGGED_CHANGES:
        return FLAGGED_CHANGES[words[2]]
    if len(words) == 3 and words[2].startswith(b"HTTP/"):
        why = "this port doesn't speak HTTP; the HTTP port is 100 higher, unless configured otherwise"
        raise LineError(why, is_end_unknown=True)
    command = COMMANDS.get(word)
    if command is not None:
        return command
    if words[0].startswith(TLS_HANDSHAKE):
        raise LineError("this port doesn't speak TLS, nor https", is_end_unknown=True)
    why = f"unknown command; the commands are {', '.join(COMMANDS_FOR_PEOPLE)}"
    if _has_control_character(words[0]):
        why = f"the line begins with a control character, such as Backspace and arrow keys send; {why}"
    raise LineError(why, is_end_unknown=_may_announce_content(words[-1]) is not None)


def _find_repeatable_change(words: list[bytes]) -> Command:
    if len(words) < 4:
        raise LineError("a field is missing; usage: once <client> <number> <change>")
    command = REPEATABLE_CHANGES.get(words[3]) or REPEATABLE_CHANGES.get(words[3].lower())
    if command is None:
        changes = ", ".join(word.decode() for word in REPEATABLE_CHANGES)
        why = f"not a change: after once <client> <number> comes one of {changes}"
        raise LineError(why, is_end_unknown=_may_announce_content(words[-1]) is not None)
    return command

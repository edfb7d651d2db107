"""The replies of the line protocol as bytes.

The first word of a reply is for programs and never changes; the text after it is for people. Long replies are sequences
of pieces, so that a large content is never copied.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from fileserver.protocol.requests import Part
from fileserver.store.commands import Refusal, Result
from fileserver.store.contents import part_of, pieces_of, size_of
from fileserver.store.quotas import Quota
from fileserver.store.records import FlaggedRecord, Record
from fileserver.store.users import TOKEN, User

OK: Final = b"OK\r\n"
FILE_NOT_FOUND: Final = b"ERR_FILE_NOT_FOUND\r\n"
TOO_LARGE: Final = b"ERR_CMD_ERR the file would become larger than the limit\r\n"
DUMP_END: Final = b"END\r\n"
UPLOAD_LOST: Final = b"ERR_INTERNAL not applied: part of the content was lost; send it again\r\n"
STOPPING: Final = b"ERR_INTERNAL not applied: the server is stopping; try another one\r\n"
UPLOAD_TOO_SLOW: Final = b"ERR_BUSY 5 the content arrived too slowly while other clients were waiting\r\n"
CLIENT_UNKNOWN: Final = (
    b"ERR_INTERNAL outcome unknown: the cluster doesn't remember this client; go on under a new name, from number 1\r\n"
)
IMPORTING: Final = b"ERR_BUSY 5 a backup is being restored; if that was interrupted, restore it again\r\n"
OVER_QUOTA: Final = b"ERR_CMD_ERR the quota for such files is used up; delete some, or ask an admin for more\r\n"
DENIED: Final = b"ERR_DENIED this needs a permission: sign in, or ask an admin for it\r\n"
WRONG_TOKEN: Final = b"ERR_DENIED there is no such user, or the token is wrong\r\n"
SIGN_IN_FIRST: Final = b"ERR_DENIED sign in first: auth <user> <token>\r\n"
TOO_MANY_CONNECTIONS: Final = b"ERR_BUSY 5 too many connections\r\n"
TOO_MANY_FROM_ADDRESS: Final = b"ERR_BUSY 5 too many connections from your address\r\n"

_OTHER_REFUSALS: Final[Mapping[int, bytes]] = {
    Refusal.NOT_FOUND: FILE_NOT_FOUND,
    Refusal.TOO_LARGE: TOO_LARGE,
    Refusal.UPLOAD_LOST: UPLOAD_LOST,
    Refusal.CLIENT_UNKNOWN: CLIENT_UNKNOWN,
    Refusal.IMPORTING: IMPORTING,
    Refusal.DENIED: DENIED,
    Refusal.OVER_QUOTA: OVER_QUOTA,
    Refusal.CONTENT_GONE: b"ERR_INTERNAL outcome unknown: this server fell behind, and the file has changed since\r\n",
    Refusal.BAD_USER: b"ERR_CMD_ERR these aren't the settings of a user, or the name is reserved\r\n",
    Refusal.USER_EXISTS: b"ERR_CMD_ERR there is a user with this name\r\n",
    Refusal.NO_USER: b"ERR_CMD_ERR there is no user with this name\r\n",
    Refusal.NO_ADMIN: b"ERR_CMD_ERR nobody would have admin permission for all files; give it to a user first\r\n",
}

JOINED_BYTES_MAX: Final = 16 * 1024
"""Contents up to this size are copied into the reply, which is cheaper than sending pieces."""

_MICROSECONDS: Final = 1_000_000

_HELP_TEXT: Final = b"""\
read <name> [<version>]                      read a file, or a version of it
range <name> <first> <count> [<version>]     read some bytes; the first is 0
write <name> <numbytes> [<exptime>]          create or replace a file
cas <name> <version> <numbytes> [<exptime>]  replace this version; 0: create
append <name> <numbytes> [<exptime>]         add to a file, or create it
delete <name> [<version>]                    delete a file, or this version
touch <name> <exptime>                       change when a file expires
stat <name>                                  show version, size and expiry
list [<prefix>]                              list files, all or by prefix
page <count> [<from> [<prefix>]]             list some files, from a name on
dump [<prefix>]                              list files with their contents
log [<from> [<to> [<prefix>]]]               list changes, all or by version
entry <version>                              show what a change wrote
watch [<after> [<prefix>]]                   show changes as they are made
follow [<after> [<prefix>]]                  watch without the contents
unwatch                                      stop watching
progress                                     show how far a watch has come
client <name>                                say who makes your changes
auth <user> <token>                          sign in
users                                        list users and permissions
begin                                        make the next changes together
check <name> <version>                       only if the file has this version
commit                                       make them now, all or none
abort                                        forget them
status                                       show server and cluster as JSON
once <client> <number> <change>              make a change once, see below
help                                         show this text
quit                                         close the connection
stop                                         shut this server down

After write, cas and append, the content follows on a line of its own.
For example, type the first two lines, and the server answers with the third:
  write greeting 5
  hello
  OK 1

<numbytes>  size of the content in bytes, without the line end after it
<exptime>   seconds until the file expires; 0 means never. Without it a file
            never expires, but append leaves the expiry as it is.

If a reply is lost, the change may have been made or not. To send it again
safely, begin with a name of your own and a number, one higher each time:
  once anna 1 delete greeting
The same request again gets the same reply, and the change is made once.

Replies:
  OK [<version>]                           the change was made
  CONTENTS <version> <numbytes> <exptime>  the content is on the next line
  STAT <version> <numbytes> <exptime>
  LIST <numbytes>                          a line for each file follows:
                                           <name> <version> <size> <exptime>
  LOG <numbytes>                           a line for each change follows:
                     <version> <what> <name> <numbytes> <seconds ago> <client>
  ERR_FILE_NOT_FOUND                       there is no such file
  ERR_GONE <version>                       the history begins with this version
  ERR_VERSION <version>                    the file has this version, not yours
  ERR_CMD_ERR <why>                        the request is wrong
  ERR_DENIED <why>                         you need a permission, or a token
  ERR_INTERNAL <why>                       the request could not be carried out
  ERR_BUSY <seconds> <why>                 overloaded: try again later
  ERR_REDIRECT <host:port>                 ask this server instead
"""


def change_reply(result: Result) -> bytes:
    """Return the reply to a change."""
    if isinstance(result, int):
        return b"OK %d\r\n" % result if result else OK
    assert not isinstance(result, FlaggedRecord), "only memcached clients get these"
    refusal, version, *_ = result
    if refusal == Refusal.VERSION:
        return b"ERR_VERSION %d\r\n" % version
    if refusal == Refusal.NUMBER_PASSED:
        return b"ERR_CMD_ERR this client has made its change number %d already; numbers must increase\r\n" % version
    return _OTHER_REFUSALS[refusal]


def change_replies(results: Sequence[Result]) -> bytes:
    """Return the replies to several changes, joined."""
    if type(results) is range:  # The usual case: consecutive versions.
        return b"OK %d\r\n" * len(results) % tuple(results)
    return b"".join(map(change_reply, results))


def commit_reply(result: Result, names: Sequence[bytes]) -> bytes:
    """Return the reply to a transaction of changes to these files."""
    if isinstance(result, int):
        return b"OK %d\r\n" % result
    reply = change_reply(result)
    name = refused_name(result, names)
    if not name or result[0] == Refusal.OVER_QUOTA:  # All changes together exceed a quota, not one of them.
        return reply
    return b"%b %b\r\n" % (reply[:-2], name)


def refused_name(result: Sequence[object], names: Sequence[bytes]) -> bytes:
    """Return the file at which a transaction was refused; empty if the result names none of these.

    A client that reuses a ``once`` number gets the result of another request, which may have had more files.
    """
    place = result[2] if len(result) > 2 else None
    return names[place] if isinstance(place, int) and place < len(names) else b""


def bad_request_reply(why: str) -> bytes:
    """Return the reply to a malformed request."""
    return f"ERR_CMD_ERR {why}\r\n".encode()


def remaining_seconds(deadline_us: int, clock_us: int) -> int:
    """Return the whole seconds until a deadline, rounded up; 0 only for a file that never expires (deadline 0)."""
    if not deadline_us:
        return 0
    return max(1, -((clock_us - deadline_us) // _MICROSECONDS))


def contents_reply(record: Record, clock_us: int) -> bytes | Sequence[bytes]:
    """Return the reply to a read, in pieces if the content is long."""
    version, deadline_us, size, content = record
    exptime = remaining_seconds(deadline_us, clock_us) if deadline_us else 0
    if size <= JOINED_BYTES_MAX and type(content) is bytes:
        return b"CONTENTS %d %d %d\r\n%b\r\n" % (version, size, exptime, content)
    return (b"CONTENTS %d %d %d\r\n" % (version, size, exptime), *pieces_of(content), b"\r\n")


def part_reply(record: Record, clock_us: int, part: Part) -> Sequence[bytes]:
    """Return the reply to a read of a part, which tells the size of the file as well."""
    assert isinstance(part.start, int), "lists have names there"
    content = part_of(record.content, part.start, part.start + part.length)
    fields = record.version, size_of(content), remaining_seconds(record.deadline_us, clock_us), record.size
    return (b"CONTENTS %d %d %d %d\r\n" % fields, *pieces_of(content), b"\r\n")


def stat_reply(record: Record, clock_us: int) -> bytes:
    """Return the reply to a stat."""
    return b"STAT %d %d %d\r\n" % (record.version, record.size, remaining_seconds(record.deadline_us, clock_us))


def list_line(name: bytes, record: Record, clock_us: int) -> bytes:
    """Return a file's line in the reply to a list."""
    exptime = remaining_seconds(record.deadline_us, clock_us)
    return b"%b %d %d %d\n" % (name, record.version, record.size, exptime)


def dump_head(version: int, files: int) -> bytes:
    """Return the first line of the reply to a dump. The files follow, and then `DUMP_END`."""
    return b"DUMP %d %d\r\n" % (version, files)


def settings_part(settings: bytes) -> Sequence[bytes]:
    """Return the part of a backup with the users and quotas, if any. It comes before the files."""
    return sized_reply(b"SETTINGS", [settings]) if settings else ()


def dumped_files(files: Sequence[tuple[bytes, Record]], clock_us: int, flags: Mapping[bytes, int]) -> list[bytes]:
    """Return the part of a dump that holds these files, in pieces. Large contents aren't copied."""
    pieces: list[bytes] = []
    joined: list[bytes] = []
    for name, (version, deadline_us, size, content) in files:
        exptime = remaining_seconds(deadline_us, clock_us) if deadline_us else 0
        if name in flags:
            name = b"%b %d" % (name, flags[name])
        if size <= JOINED_BYTES_MAX and type(content) is bytes:
            joined.append(b"FILE %d %d %d %b\r\n%b\r\n" % (version, size, exptime, name, content))
        else:
            joined.append(b"FILE %d %d %d %b\r\n" % (version, size, exptime, name))
            pieces += b"".join(joined), *pieces_of(content)
            joined = [b"\r\n"]
    pieces.append(b"".join(joined))
    return pieces


def sized_reply(word: bytes, pieces: Sequence[bytes]) -> list[bytes]:
    """Return a reply that consists of a word, a size and a content: LIST, STATUS or HELP."""
    return [b"%b %d\r\n" % (word, sum(map(len, pieces))), *pieces, b"\r\n"]


def users_reply(users: Iterable[User]) -> list[bytes]:
    """Return the reply to a `users`: a line for each setting, but the hash of a token is left out."""
    lines = []
    for user in users:
        for line in user.settings.splitlines() or [b"none"]:
            shown = TOKEN if line.startswith(TOKEN) else line.rstrip()
            lines.append(b"%b %b\n" % (user.name, shown))
    return sized_reply(b"USERS", lines)


def quotas_reply(quotas: Iterable[Quota]) -> list[bytes]:
    """Return the reply to a `quotas`: a line for each, with the maximum and what is used."""
    lines = [
        b"%d %d %d %d %b\n" % (each.bytes_max, each.files_max, each.used_bytes, each.used_files, each.prefix)
        for each in quotas
    ]
    return sized_reply(b"QUOTAS", lines)


def status_reply(values: Mapping[str, object]) -> bytes:
    """Return the reply to a status."""
    return b"".join(sized_reply(b"STATUS", [json.dumps(values).encode()]))


HELP_REPLY: Final = b"".join(sized_reply(b"HELP", [_HELP_TEXT.replace(b"\n", b"\r\n")]))

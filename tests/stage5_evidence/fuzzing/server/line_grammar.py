"""The requests of the line protocol. They come from the parser's own table, so new commands are fuzzed, too."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.access.users import SETTINGS_BYTES_MAX
from fileserver.model.commands import BY_PREFIX_FILES_MAX, LIFECYCLE_BYTES_MAX, PREFIXES_MAX, TRANSACTION_COMMANDS_MAX
from fileserver.model.files import ATTRIBUTES_BYTES_MAX, DATE_US_MAX
from fileserver.model.keeping.kept import AGE_US_MAX, PURGED_AT_ONCE
from fileserver.model.keeping.lifecycle import LIFECYCLE_RULES_MAX
from fileserver.model.locks.file_locks import SPANS_MAX
from fileserver.model.multipart import PARTS_MAX
from fileserver.protocol.details import JSON_BYTES_MAX
from fileserver.protocol.grammar import GRAMMAR
from tests.stage5_evidence.fuzzing.server import templates
from tests.stage5_evidence.fuzzing.server.templates import (
    NUMBERS,
    TOKENS,
    WORDS,
    Field,
    Flood,
    Grammar,
    Template,
    around,
)


def token_setting(user: bytes) -> bytes:
    """Return the setting that gives a user the token in `TOKENS`."""
    return b"token salt " + hash_token(b"salt", TOKENS[user])


_USER_SETTINGS: Final = (
    *(b"write " + word for word in WORDS),
    *(b"requests " + number for number in NUMBERS),
    *(b"", b"\n", b"admin", b"token", b"token \xff \xff", b"token a b c", b"read a b"),
    b"".join(b"read %05d\n" % number for number in range(SETTINGS_BYTES_MAX // 11)),
    *(b"read ".ljust(SETTINGS_BYTES_MAX + step, b"x") for step in (0, 1)),
)
_ATTRIBUTES: Final = (
    *(b'{"k": "%b"}' % (b"x" * (ATTRIBUTES_BYTES_MAX + step)) for step in (-1, 0)),
    *(b"{}".ljust(JSON_BYTES_MAX + step) for step in (0, 1)),
    json.dumps({"k": "\x01" * (ATTRIBUTES_BYTES_MAX - 1)}).encode(),
    json.dumps(dict.fromkeys(map(str, range(2300)), "")).encode(),
    *(b"", b"[]", b"\xff", b"[" * 50_000, b"9" * 5000, b'{"": ""}', b'{"a": 1}', rb'{"a": "\ud800"}'),
    *(b'{"memcached-flags": "x"}', rb'{"content-type": "a\r\nb: \u0000\u20ac", "mtime": "1e999", "mode": "x"}'),
)
_FIELDS: Final = {
    "target": Field((b"a/1", b"a/3", b"b/", b"c/"), WORDS),
    "date": Field((b"0", b"1700000000000000"), (*NUMBERS, *around(DATE_US_MAX))),
    "attributes_content": Field((b"{}", b'{"content-type": "text/plain", "checksum-md5": "0"}'), _ATTRIBUTES),
    "many_files": Field(
        (b"write many/1 0\r\n\r\n",),
        [b"".join(b"write many/%d 0\r\n\r\n" % at for at in range(BY_PREFIX_FILES_MAX + step)) for step in (0, 1)],
    ),
    "many_prefixes": Field(
        (b"copy a/1 c/1\r\nrename c/1 c/2\r\nrename-all c/ d/\r\ndelete-all d/\r\n",),
        [b"rename-all b/ c/\r\n" * (PREFIXES_MAX + step) for step in (0, 1)],
    ),
    "many_versions": Field(
        (b"write a/1 1\r\nx\r\nappend a/1 1\r\ny\r\n",),
        [b"append a/1 1\r\ny\r\n" * count for count in (PURGED_AT_ONCE, PURGED_AT_ONCE + 1, 5000)],
    ),
    "state": Field((b"0", b"1", b"1", b"2"), (b"3", *NUMBERS)),
    "microseconds": Field((b"*", b"0", b"1000000"), (*NUMBERS, *around(AGE_US_MAX))),
    "versions": Field((b"*", b"0", b"2"), (*NUMBERS, *around(AGE_US_MAX))),
    **dict.fromkeys(("folders", "deleted", "is-prefix", "is-date"), Field((b"0", b"1"), NUMBERS)),
    **dict.fromkeys(("is-relative", "is-removal"), Field((b"0", b"1"), NUMBERS)),
    "bucket": Field((b"a/", b"b/"), WORDS),
    "details": Field(
        (b"18,1,1,1,2,2,0,1,anna",),
        (*WORDS, *(b"%b,1,1,1,2,2,0,%b," % (number, number) for number in NUMBERS)),
    ),
    "lifecycle_content": Field(
        (b"", b'{"id":"old","noncurrent_days":1,"expires_markers":true}\n'),
        (
            *(b'{"id":"x","%b":%b}' % (key, it) for key in (b"days", b"date_us", b"prefix") for it in NUMBERS),
            *(b'{"id":"x","days":1}\n' * (LIFECYCLE_RULES_MAX + step) for step in (0, 1)),
            *(b'{"id":"x"}'.ljust(LIFECYCLE_BYTES_MAX + step) for step in (0, 1)),
            *(b"{}", b"[]", b"\xff", b"[" * 50_000, rb'{"id":"\ud800","prefix":"\ud800"}'),
        ),
    ),
    "identity": templates.VERSION,
    "lease": Field((b"one", b"two"), WORDS),
    "former": Field((b"one", b"two"), WORDS),
    "is-new": Field((b"0", b"1", b"1"), NUMBERS),
    "spans_content": Field(
        (b"", b"s0-10", b"x5-6,c9-10"),
        (*(b"x0-" + number for number in NUMBERS), *(b"x0-1," * (SPANS_MAX + step) + b"s0-1" for step in (-1, 0))),
    ),
    "upload": Field((b"one", b"two"), WORDS),
    "part": Field((b"1", b"2"), (*NUMBERS, *around(PARTS_MAX))),
    "revision": Field((b"100",), NUMBERS),
    "parts_content": Field(
        (b"1", b"1 2"),
        (
            *NUMBERS,
            b"",
            b"2 1",
            b"1 1",
            b"1  2",
            b"1 " * 60_000,
            b" ".join(b"%d" % (at + 1) for at in range(PARTS_MAX)),
        ),
    ),
    "name": templates.NAME,
    "prefix": templates.PREFIX,
    "user": templates.USER,
    "token": templates.TOKEN,
    "numbytes": templates.CONTENT_SIZE,
    "content": templates.CONTENT,
    "exptime": Field(templates.SECONDS.usual, (*NUMBERS, b"keep", b"KEEP", b"keeps")),
    "by": Field((b"1", b"-7"), (*NUMBERS, *around(-(2**63) - 1))),
    **dict.fromkeys(("version", "after", "to", "at", "before", "when"), templates.VERSION),
    **dict.fromkeys(("first", "count", "flags", "id", "offset", "size"), templates.NUMBER),
    **dict.fromkeys(("bytes", "files"), Field((b"0", b"100000"), NUMBERS)),
    "from": Field((templates.RECENT, b"a/"), (*NUMBERS, *WORDS)),
    "index": Field((b"0",), NUMBERS),
    "client": Field((b"one", b"two", b"three"), WORDS),
    "number": Field((b"1", templates.RECENT, templates.RECENT), NUMBERS),
    "backup": Field((b"backup",), WORDS),
    "other": Field((b"1", b"word"), (*NUMBERS, *WORDS)),
    "user_content": Field((b"read a/", b"write b/\nrequests 1000", b"admin a/"), _USER_SETTINGS),
    "backup_content": Field(
        (b"", b"quota 0 1000 a/\n"),
        (
            *(b"user root admin \nuser %b read a/\n" % word for word in WORDS),
            *(b"user root admin \nuser bob %b\n" % setting for setting in _USER_SETTINGS),
            *(b"quota 1 1 %b\n" % word for word in WORDS),
            *(b"quota %b %b a/\n" % (number, number) for number in NUMBERS),
            *(b"quota 1 1 a/\n" * 2, b"user\n", b"".join(b"quota 1 1 %d\n" % number for number in range(15_000))),
        ),
    ),
    "many_changes": Field(
        (b"write a/1 1\r\nx\r\ncheck a/1 *\r\ndelete a/1\r\nappend a/1 1\r\ny\r\ntouch a/1 3600\r\n",),
        [
            request * (TRANSACTION_COMMANDS_MAX + step)
            for request in (b"append a/2 200\r\n%b\r\n" % bytes(200), b"check a/2 0\r\n", b"touch a/2 3600\r\n")
            for step in (0, 1)
        ],
    ),
}
_CONTENTS: Final = {
    "attributes": "attributes_content",
    "trailer": "attributes_content",
    "add-user": "user_content",
    "add-user-until": "user_content",
    "change-user": "user_content",
    "change-user-until": "user_content",
    "grant": "user_content",
    "import-end": "backup_content",
    "lifecycle": "lifecycle_content",
    "members": "members_content",
    "set-locks": "spans_content",
    "upload-complete": "parts_content",
}


def _members(server: Mapping[str, Any]) -> Field:
    """Return documents for ``members``. None names another address, since the server would connect to it."""
    wrong: list[Any] = [None, True, -1, 0, 1.5, 2**64, "", "\ud800", [], {}]
    documents = [
        {"voters": [server], "learners": []},
        {"voters": [], "learners": []},
        {"voters": [], "learners": [server]},
        {"voters": [server], "learners": [server]},
        *({"voters": value, "learners": []} for value in wrong),
        *({"voters": [server], "learners": [value]} for value in wrong),
        *({"voters": [{**server, key: value}], "learners": []} for key in ("id", "peer", "x") for value in wrong),
    ]
    same, *others = (json.dumps(document).encode() for document in documents)
    return Field((same,), (*others, b"", b"\xff", b"[" * 100_000, b"9" * 5000))


def _forms(usage: str) -> Iterator[str]:
    """Yield the templates of a command, with more and more of its optional fields."""
    command, *words = usage.split()
    names = [word.strip("[<>]") for word in words]
    if command.endswith(("-user", "-user-until", "-key", "-as", "grant")):
        names[0] = "user"
    fields = ["{%s}" % (name if name in _FIELDS else "other") for name in names]
    content = "{{{}}}\r\n".format(_CONTENTS.get(command, "content"))
    for count in range(sum(not word.startswith("[") for word in words), len(words) + 1):
        yield " ".join([command, *fields[:count]]) + "\r\n" + (content if "numbytes" in names[:count] else "")


def grammar(server: Mapping[str, Any]) -> Grammar:
    """Return the requests for a server with this entry in ``cluster.json``."""
    texts = [form for syntax in GRAMMAR.values() for form in _forms(syntax.usage)]
    texts += [
        "once {client} {number} append a/1 1\r\nx\r\n",
        "write a/1 {numbytes} keep\r\n{content}\r\nonce {client} {number} incr a/1 {by} {exptime}\r\n",
        "begin\r\nincr {name} {by}\r\ncas a/1 * 1 keep\r\n7\r\ntouch a/1 {exptime} {version}\r\ncommit\r\n",
        "flags {flags} write a/1 1\r\nx\r\n",
        "flags {flags} import-file a/flagged 1 1\r\nx\r\n",
        "begin\r\n{many_changes}once {client} {number} commit\r\n",
        "attributes {numbytes}\r\n{attributes_content}\r\nwrite a/1 1\r\nx\r\ninfo a/1\r\ndir a/\r\nexport a/1\r\n",
        "attributes {numbytes}\r\n{attributes_content}\r\nonce {client} {number} copy a/1 a/2\r\nfetch a/2 0 1\r\n",
        "attributes {numbytes}\r\n{attributes_content}\r\nonce {client} {number} put-object a/2 1\r\nx\r\ninfo a/2\r\n",
        "attributes {numbytes} {date} {identity} {other}\r\n{attributes_content}\r\nimport-file a/r 2 1\r\nx\r\n",
        "attributes {numbytes} {date}\r\n{attributes_content}\r\nimport-file a/dated 1 1\r\nx\r\n",
        "begin\r\nwrite a/1 1\r\nx\r\ntrailer {numbytes}\r\n{attributes_content}\r\ncommit\r\ninfo a/1\r\n",
        "begin\r\nwrite {name} 1\r\nx\r\nmore 1\r\ny\r\ncommit\r\nmore 1\r\nz\r\n",
        "write {name} 1\r\nx\r\nrename-all a/ {target}\r\ndir\r\n",
        "{many_files}rename-all many/ more/\r\ndelete-all more/\r\ndelete many/0\r\ndelete-all many/\r\n",
        "begin\r\n{many_prefixes}commit\r\n",
        "upload-begin a/1 one\r\nupload-part a/1 one {part} {numbytes}\r\n{content}\r\nparts a/1 one {count}\r\n",
        "upload-begin a/2 one\r\nupload-copy a/1 * {first} {count} a/2 one 1\r\nuploads {count} {prefix}\r\n",
        "upload-begin c one\r\nupload-part c one 1 0\r\n\r\nupload-complete c one 99 {numbytes}\r\n{parts_content}\r\n",
        "keep 1 0 0 a/\r\n{many_versions}versions a/1\r\nall-versions {count}\r\nrevert-all {at} a/\r\npurge * 1\r\n",
        "keep 1 * * a/\r\nwrite a/1 1\r\nx\r\nread a/1 @{at}\r\ninfo a/1 @{at}\r\nfetch a/1 {first} {count} @{at}\r\n",
        "keep {state} * 1 a/\r\ndelete a/1\r\nmark-deleted a/1\r\ndelete-version a/1 {version}\r\nversion a/1 *\r\n",
        "keep 1 0 0\r\n{many_files}delete-all many/\r\npast {at} {count} 1\r\nrevert-all {at}\r\nkeep 0 1 *\r\n",
        "begin\r\nrevert a/1 {version}\r\ncopy-version a/1 {version} {target}\r\nmark-deleted {name}\r\ncommit\r\n",
        "attributes {numbytes}\r\n{attributes_content}\r\nset-attributes a/1\r\ninfo a/1\r\nexcerpt a/1 0 1\r\n",
        "begin\r\ncheck-identity a/1 {identity}\r\nset-attributes {name}\r\ncommit\r\nfind {identity}\r\n",
        "lease one 9 1\r\nset-locks {name} 1 one {numbytes}\r\n{spans_content}\r\nlocks one 1\r\n",
        "lease two 9 1\r\nset-locks a/1 {identity} two 4\r\nx0-9\r\nbegin\r\ncheck-lease {lease}\r\ncommit\r\n",
        "keep 1 0 0 a/\r\nbegin\r\npatch a/large {offset} 1\r\nx\r\ntruncate a/large {size}\r\ncommit\r\n",
        "checkpoint now\r\nstatus\r\ncompare now {other}\r\n",
    ]
    fields = {**_FIELDS, "members_content": _members(server)}
    floods = (
        Flood(b"write a/1 ", b"1"),
        Flood(b"read ", b"\xff\xf1", 1 << 20),
        Flood(b"read \xff\xfa", b"x"),
        Flood(b"begin\r\n", b"write a/1 100000\r\n%b\r\n" % bytes(100_000)),
        Flood(b"", b"write a/1 100000 never\r\n%b\r\n" % bytes(100_000)),
        Flood(b"", b"read a/large\r\n", 100_000),
        Flood(b"", b"attributes 90000\r\n%b\r\n" % bytes(90_000)),
        Flood(b"begin\r\n", b"attributes %d\r\n%b\r\ncopy a/1 a/2\r\n" % (len(_ATTRIBUTES[0]), _ATTRIBUTES[0])),
        Flood(b"begin\r\nwrite a/1 1\r\nx\r\n", b"trailer %d\r\n%b\r\n" % (len(_ATTRIBUTES[0]), _ATTRIBUTES[0])),
        Flood(b"", b"help\r\n", 1 << 20),
    )
    return Grammar("client", [Template(text, fields) for text in texts], floods)

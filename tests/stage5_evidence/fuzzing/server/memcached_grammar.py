"""The requests of memcached's protocol."""

from __future__ import annotations

from base64 import b64encode
from typing import Final

from fileserver.server.frontends.memcached.classic_commands import KEYS_AT_ONCE, KEYS_MAX
from fileserver.server.frontends.memcached.parser import LINE_BYTES_MAX
from tests.stage5_evidence.fuzzing.server import templates
from tests.stage5_evidence.fuzzing.server.templates import NUMBERS, WORDS, Field, Flood, Grammar, Template, around

_LONG: Final = (b"\x01" * (LINE_BYTES_MAX - 100), b"9" * (LINE_BYTES_MAX - 100))
_FIELDS: Final = {
    "key": Field(templates.NAME.usual, (*WORDS, *_LONG)),
    "encoded_key": Field((b64encode(b"a/1"),), (*map(b64encode, (*WORDS, bytes(700_000))), b"=", b"a", b"\xff")),
    "keys": Field(
        (b"a/1 a/2", b"a/large b/1 a/large"),
        (
            *(b"a/2 " * (count + step) for count in (KEYS_AT_ONCE, KEYS_MAX) for step in (0, 1)),
            *(b"a/large " * KEYS_AT_ONCE, (b"\x01" * 80 + b" ") * 12_000, b" " * (LINE_BYTES_MAX - 100)),
        ),
    ),
    "number": templates.NUMBER,
    "version": templates.VERSION,
    "exptime": Field((b"0", b"1", b"3600", b"-1"), (*NUMBERS, *around(30 * 24 * 3600), b"-" + b"9" * 19)),
    "size": templates.CONTENT_SIZE,
    "content": templates.CONTENT,
    "noreply": Field((b"", b"", b" noreply"), (b" noreply noreply", b" x", b" 0")),
    "word": Field((b"items", b"reset", b"settings"), WORDS),
    "opaque": Field((b"1",), (b"", b"x" * 32, b"x" * 33, b"\x00\r")),
    "mode": Field((b"S", b"E", b"R", b"A", b"P", b"I", b"D"), (b"", b"+", b"-", b"s", b"SS", b"\xff")),
    "flag": Field((b"", b"", b"q", b"I", b"k"), [bytes([letter]) for letter in b"bcefhlstuvxCDEFJMNOPRT\x00\xff"]),
    "sign_in_content": Field(
        (b"anna annas-token",), [each % word for each in (b"%b annas-token", b"anna %b") for word in WORDS]
    ),
}
_TEXTS: Final = (
    "set {key} {number} {exptime} {size}{noreply}\r\n{content}\r\n",
    *(f"{word} {{key}} 1 {{exptime}} {{size}}\r\n{{content}}\r\n" for word in ("add", "replace", "append", "prepend")),
    "cas {key} 0 0 {size} {version}{noreply}\r\n{content}\r\n",
    "set auth 0 0 {size}\r\n{sign_in_content}\r\n",
    *(f"{word} {{{keys}}}\r\n" for word in ("get", "gets", "gat {exptime}", "gats 0") for keys in ("key", "keys")),
    # Most keys are missing, because other conversations delete them.
    *(f"set a/1 0 0 {{size}}\r\n{{content}}\r\n{word} a/1 {{keys}}\r\n" for word in ("get", "gets", "gat {exptime}")),
    "delete {key}{noreply}\r\n",
    "touch {key} {exptime}{noreply}\r\n",
    "set a/number 0 0 {size}\r\n{content}\r\nincr a/number 1\r\n",
    *(f"{word} {{key}} {{number}}{{noreply}}\r\n" for word in ("incr", "decr")),
    *(f"{word} {{number}}{{noreply}}\r\n" for word in ("flush_all", "verbosity", "cache_memlimit")),
    *("stats\r\n", "stats {word}\r\n", "version\r\n", "mn\r\n", "quit\r\n", "{word}\r\n"),
    "mg {key} v c f s t h l O{opaque} {flag}\r\n",
    "mg {encoded_key} b k v\r\n",
    "mg a/1 v t T{exptime} N{exptime} R{number}\r\n",
    "mg a/missing v t N{exptime}\r\ndelete a/missing\r\n",
    "ms {key} {size} c M{mode} {flag}\r\n{content}\r\n",
    "ms a/1 1 M{mode} C{version} F{number} T{exptime} {flag}\r\nx\r\n",
    "ms a/missing {size} MA N{exptime}\r\n{content}\r\ndelete a/missing\r\n",
    "md {key} {flag}\r\n",
    "md a/1 I T{exptime}\r\n",
    "md a/1 C{version} {flag}\r\n",
    "ma {key} v t c M{mode} {flag}\r\n",
    "ma a/number v t N{exptime} J{number} D{number} T{exptime}\r\n",
    "ma a/number C{version}\r\n",
)
GRAMMAR: Final = Grammar(
    "memcached",
    [Template(text, _FIELDS) for text in _TEXTS],
    (
        Flood(b"get ", b"x"),
        Flood(b"set a/1 0 0 2000000000\r\n", b"x"),
        Flood(b"", b"get a/large\r\n", 100_000),
        Flood(b"", b"get %b\r\n" % (b"k " * KEYS_MAX), 2 << 20),
        Flood(b"\x80", b"\x00"),
    ),
)

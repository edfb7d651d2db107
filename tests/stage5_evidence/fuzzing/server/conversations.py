"""What the fuzzer's clients send: each extreme value of each field once, in a random context, and mutations of that."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Final

import attrs

from tests.stage5_evidence.fuzzing.mutation import mutate
from tests.stage5_evidence.fuzzing.server.sequences import sequences
from tests.stage5_evidence.fuzzing.server.templates import TOKENS, Flood, Grammar, Template

_USERS: Final = (b"root",) * 10 + (b"anna",) * 4 + (b"",) * 4 + (b"slow", b"nobody")
"""Who signs in. Most requests need an admin to get far, and ``nobody`` has a wrong token."""
_MUTATED_BYTES_MAX: Final = 4096
GATEWAY_PORTS: Final = ("http", "s3")
"""The gateway's ports, which speak HTTP."""


@attrs.frozen
class Conversation:
    """Everything that a client sends on one connection."""

    port: str
    data: bytes
    repeated: bytes = b""
    """Follows the data again and again, up to `repeated_bytes`."""
    repeated_bytes: int = 0

    def to_json(self) -> list[object]:
        """Return what `from_json` reads."""
        return [self.port, self.data.decode("latin-1"), self.repeated.decode("latin-1"), self.repeated_bytes]

    @classmethod
    def from_json(cls, saved: list) -> Conversation:
        """Read what `to_json` returned."""
        port, data, repeated, repeated_bytes = saved
        return cls(port, data.encode("latin-1"), repeated.encode("latin-1"), repeated_bytes)


@attrs.frozen
class Case:
    """A request with extreme values, a flood or a sequence of requests, which still lacks its context."""

    grammar: Grammar
    request: Template | Flood | bytes
    given: Mapping[int, bytes] = attrs.Factory(dict)
    is_mutated: bool = False

    def begins_with(self, *commands: str) -> bool:
        """Return whether this is a request of the line protocol with one of these commands."""
        text = self.request.text if isinstance(self.request, Template) else ""
        text = text.removeprefix("attributes {numbytes} {date}\r\n{attributes_content}\r\n").removeprefix(
            "flags {flags} "
        )
        return self.grammar.port == "client" and text.partition(" ")[0] in commands

    def conversation(self, random: Random, version: int) -> Conversation:
        """Return a conversation around the request. ``version`` is the latest that the server has given out."""
        port, user = self.grammar.port, random.choice(_USERS)
        if isinstance(self.request, bytes):
            return Conversation(port, signed_in(port, b"root", self.request))
        if isinstance(self.request, Flood):
            flood = self.request
            return Conversation(port, signed_in(port, user, flood.beginning), flood.repeated, flood.size_bytes)
        data = self.request.fill(random, version, self.given)
        if port == "client":
            data = _in_context(data, random, version)
        if port not in GATEWAY_PORTS:
            before, after = (self._usual(random, version) if random.random() < 0.3 else b"" for _ in range(2))
            data = before + data + after
        # Only `members` has addresses, and a changed one could belong to somebody else.
        if self.is_mutated and len(data) <= _MUTATED_BYTES_MAX and b"members" not in data:
            data = mutate(data, data, random, (b" ", b"\r\n", b"\n", b"\xff", b"%", b"9" * 20), _MUTATED_BYTES_MAX)
        return Conversation(port, signed_in(port, user, data))

    def _usual(self, random: Random, version: int) -> bytes:
        """Return a usual request. It doesn't begin an import, which would block all changes."""
        template = random.choice(self.grammar.templates)
        return b"" if template.text.startswith("import") else template.fill(random, version)


def cases(grammars: Sequence[Grammar], random: Random) -> list[Case]:
    """Return the cases of one round, in random order."""
    found = []
    for grammar in grammars:
        found += [Case(grammar, flood) for flood in grammar.floods]
        if grammar.port == "client":
            found += [Case(grammar, sequence) for sequence in sequences(random)]
        for template in grammar.templates:
            extremes = list(template.extremes())
            found.append(Case(grammar, template))
            # A form that only lacks optional fields has no values of its own.
            line = template.text.partition("\r\n")[0] + " "
            if grammar.port != "client" or not any(other.text.startswith(line) for other in grammar.templates):
                found += [Case(grammar, template, given) for given in extremes]
            for _ in range(2 if extremes else 0):
                found.append(Case(grammar, template, random.choice(extremes) | random.choice(extremes)))
            found += [Case(grammar, template, is_mutated=True)] * 2
    random.shuffle(found)
    return found


def _in_context(request: bytes, random: Random, version: int) -> bytes:
    """Return a request of the line protocol as it is, numbered, in a transaction or during a watch."""
    once = b"once fuzzer-%d %d " % (random.randrange(3), random.choice((1, version + 1, version + 1)))
    return random.choice(
        (
            *(request,) * 4,
            (once + request) * 2,
            b"begin\r\nwrite a/1 1\r\nx\r\n%bcommit\r\n" % request,
            b"begin\r\n%b%bcommit\r\n" % (request, once),
            b"watch\r\n%bunwatch\r\n%b" % (request, request),
            b"subscribe 0\r\nprogress\r\n%bunwatch\r\n%b" % (request, request),
        )
    )


def signed_in(port: str, user: bytes, data: bytes) -> bytes:
    """Return the requests as those of a user, unless that is empty."""
    token = TOKENS.get(user, b"wrong")
    if not user or b"\r\nAuthorization:" in data or b"\r\nCookie:" in data:
        return data
    if port == "http":
        return data.replace(b"\r\nHost:", b"\r\nAuthorization: Bearer %b.%b\r\nHost:" % (user, token), 1)
    if port == "s3":
        return data.replace(b"\r\nHost:", b"\r\nAuthorization: <signed by %b>\r\nHost:" % user, 1)
    if port == "memcached":
        return b"set auth 0 0 %d\r\n%b %b\r\n%b" % (len(user) + 1 + len(token), user, token, data)
    return b"auth %b %b\r\n%b" % (user, token, data)

"""Collects changes and sends them together, to be made at one instant or not at all."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from types import TracebackType

import attrs

from fileserver.client.arguments import Content, encode_content, encode_name, encode_seconds, encode_version
from fileserver.client.transport.messages import Reply, Request


@attrs.define(slots=True)
class Commit(Request):
    """All requests of a transaction."""

    requests: Sequence[Request] = ()

    @property
    def earlier_replies(self) -> int:
        """How many replies come before the one that counts."""
        return (1 if self.author else 0) + 1 + len(self.requests)

    @property
    def needs_memory(self) -> bool:
        """Whether a server refuses it when memory is nearly full."""
        return any(each.content is not None for each in self.requests)

    @property
    def is_long(self) -> bool:
        """Whether it can take the servers seconds."""
        return any(each.is_long for each in self.requests)

    def encode(self) -> list[bytes]:
        """Return what to send."""
        parts = [part for each in self.requests for part in each.encode()]
        return [b"".join([self.introduction, b"begin\r\n", *parts, b"once %b commit\r\n" % self.identity])]


class Transaction:
    """The changes of a ``with`` statement, which are made when it ends without an exception."""

    def __init__(self, call: Callable[[Request], Reply]) -> None:
        self.version = 0
        """That of the last change, once all have been made. The others have the versions before it."""
        self._call = call
        self._requests: list[Request] = []

    def __enter__(self) -> Transaction:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None and self._requests:
            reply = self._call(Commit([b"commit"], changes=True, requests=self._requests))
            self.version = reply.numbers(1)[0]

    def check(self, name: bytes | str, version: int) -> None:
        """Require that a file has this version; 0 means that there is none."""
        self._requests.append(Request([b"check", encode_name(name), encode_version(version)]))

    def write(self, name: bytes | str, content: Content, *, expires_in_seconds: int = 0) -> None:
        """Create or replace a file."""
        self._add([b"write", encode_name(name)], content, expires_in_seconds or None)

    def cas(self, name: bytes | str, version: int, content: Content, *, expires_in_seconds: int = 0) -> None:
        """Replace a file, and require that it has this version; 0 means that there is none."""
        self._add([b"cas", encode_name(name), encode_version(version)], content, expires_in_seconds or None)

    def append(self, name: bytes | str, content: Content, *, expires_in_seconds: int | None = None) -> None:
        """Add to the end of a file. Without ``expires_in_seconds`` its expiry stays the same."""
        self._add([b"append", encode_name(name)], content, expires_in_seconds)

    def delete(self, name: bytes | str, version: int | None = None) -> None:
        """Delete a file, and require that it exists; with ``version``, that it has this one."""
        self._requests.append(
            Request([b"delete", encode_name(name), *([] if version is None else [encode_version(version)])])
        )

    def touch(self, name: bytes | str, expires_in_seconds: int) -> None:
        """Set when a file expires, 0 for never, and require that it exists."""
        self._requests.append(Request([b"touch", encode_name(name), encode_seconds(expires_in_seconds)]))

    def _add(self, fields: Sequence[bytes], content: Content, expires_in_seconds: int | None) -> None:
        expiry = [] if expires_in_seconds is None else [encode_seconds(expires_in_seconds)]
        encoded = encode_content(content)
        self._requests.append(Request([*fields, b"%d" % len(encoded), *expiry], encoded))

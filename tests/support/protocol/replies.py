"""Parses replies of the line protocol, and extracts their content."""

from __future__ import annotations

from collections.abc import Iterable

from fileserver.protocol.reply_parser import Item, ReplyParser


def parse(chunks: Iterable[bytes], *, is_complete: bool = True) -> list[Item]:
    parser = ReplyParser()
    items: list[Item] = []
    for chunk in chunks:
        parser.feed(chunk)
        items += iter(parser.next_item, None)
    assert parser.is_idle or not is_complete
    return items


def content_of(reply: bytes) -> bytes:
    return reply.split(b"\r\n")[1]

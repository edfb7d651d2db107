"""Turns the bytes that a server has sent into the items of its replies."""

from __future__ import annotations

from typing import Final

from fileserver.client.errors import ProtocolError
from fileserver.model.answers import Contents, EventPage, Excerpt, FilePage
from fileserver.protocol.reply_buffer import MalformedReplyError
from fileserver.protocol.reply_parser import Item, ReplyParser, Streamed


class ReplyReader:
    """A `ReplyParser` that can collect large content, and raises the client's exceptions."""

    def __init__(self) -> None:
        self._parser: Final = ReplyParser()
        self.feed: Final = self._parser.feed
        self._streamed: Streamed | None = None
        self._pieces: list[bytes] = []
        self._left_bytes = 0

    @property
    def is_idle(self) -> bool:
        """Whether all that was fed has been taken, and no reply is incomplete."""
        return self._parser.is_idle

    def next_item(self, whole: bool = True) -> Item | None:
        """Return the next item; None if more has to arrive. Raises ProtocolError.

        Unless ``whole`` is false, large content is collected instead of following a `Streamed` item in pieces.
        """
        try:
            while (item := self._parser.next_item()) is not None:
                if self._streamed is not None:
                    assert isinstance(item, bytes), "content follows a streamed item"
                    self._pieces.append(item)
                    self._left_bytes -= len(item)
                    if not self._left_bytes:
                        streamed, pieces, self._streamed, self._pieces = self._streamed, self._pieces, None, []
                        return _with_content(streamed, tuple(pieces))
                elif whole and type(item) is Streamed:
                    self._streamed, self._left_bytes = item, item.size_bytes
                else:
                    return item
        except MalformedReplyError as error:
            why = str(error) if error.line is None else f"not a reply: {error.line.partition(b' ')[0][:80]!r}"
            raise ProtocolError(why) from error
        return None


def _with_content(streamed: Streamed, pieces: tuple[bytes, ...]) -> Item:
    match streamed.item:
        case Contents(file, clock_us):
            return Contents(file._replace(content=pieces), clock_us)
        case Excerpt(file, clock_us, _, with_details):
            return Excerpt(file, clock_us, pieces, with_details)
        case FilePage([(name, file)], clock_us):
            return FilePage([(name, file._replace(content=pieces))], clock_us)
        case EventPage([event], clock_us):
            return EventPage([event._replace(content=pieces)], clock_us)
    return streamed  # No request of this client gets such a reply.

"""Passes a client's request on to another member, over the link between the two servers.

The member executes the request as for a client of its own: it waits for the same barrier, and checks the permissions
of the same author. No token is passed on.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Final

import attrs
import trio

from fileserver.model.access.users import ANONYMOUS, Author
from fileserver.model.admin import LEADER, NO_REPLY, NOT_RELAYED, RELAY_SECONDS, Relayable
from fileserver.model.errors import Reason, invalid
from fileserver.protocol.encoder import encode_request
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.replies import encode_answer, encode_error
from fileserver.protocol.requests import ASK_FOR_CODES, Relay
from fileserver.server.frontends.line import LineConversation
from fileserver.server.frontends.output import Reply
from fileserver.server.service.caller import Caller
from fileserver.server.service.service import Service
from raftnode.attachments import ApplicationMessage
from raftnode.node.node import Node

_QUESTION: Final = 32
_ANSWER: Final = 33
"""Kinds of messages. Blobs have the lower ones."""
_WAITING_MAX: Final = 256
"""Anybody can ask for a status, and the answers mustn't fill the links that Raft needs."""
_NOT_RELAYABLE: Final = invalid(
    "relay takes one request: status, status-disk, top, stop, members, leader or compare", Reason.MISPLACED_REQUEST
)


@attrs.define(eq=False)
class Relays:
    """Asks other members on behalf of this server's clients, and answers their questions."""

    _service: Service
    _node: Node
    _nursery: trio.Nursery
    _stop_server: Callable[[], None]
    _numbers: count[int] = attrs.field(factory=count, init=False)
    _waiting: dict[bytes, trio.MemorySendChannel[bytes]] = attrs.field(factory=dict, init=False)

    def start(self) -> None:
        """Take requests from the service, and messages from the node."""
        self._service.relay = lambda *arguments: self._nursery.start_soon(self._pass_on, *arguments)
        self._node.receivers |= {_QUESTION: self._receive, _ANSWER: self._receive}

    async def _pass_on(self, caller: Caller, relay: Relay, with_codes: bool, done: Callable[[Reply], None]) -> None:
        done(await self._reply_to(caller, relay, with_codes))
        self._node.wake()

    async def _reply_to(self, caller: Caller, relay: Relay, with_codes: bool) -> Reply:
        is_admin = self._service.access.rights(caller).has_all
        author = caller.author or ANONYMOUS
        if not (is_admin or relay.is_for_status):  # Before parsing, which is charged to nobody.
            return encode_error(self._service.access.deny(caller, "relay"), with_codes)
        parser = RequestParser()
        parser.feed(relay.request)
        requests = parser.next_requests(2)
        is_one_request = len(requests) == 1 and not parser.in_request
        request = requests[0] if is_one_request else None
        if not isinstance(request, Relayable):
            return encode_error(_NOT_RELAYABLE, with_codes)
        server_id = relay.server_id
        if server_id == LEADER:
            server_id = self._node.raft.leader_id or 0
        is_crowded = len(self._waiting) >= _WAITING_MAX and not is_admin
        is_linked = self._node.supported_version(server_id) is not None
        if is_crowded or not is_linked:
            return encode_answer(NOT_RELAYED)
        # The time of the start keeps a late answer from passing for that to another question after a restart.
        number = b"%d %d" % (self._node.options.started_at_ms, next(self._numbers))
        self._waiting[number], replies = trio.open_memory_channel[bytes](1)
        sender = author.name, b"%d" % author.credential, caller.address.encode()
        encoded = (ASK_FOR_CODES if with_codes else b"") + b"".join(encode_request(request))
        self._send(server_id, _QUESTION, number, encoded, *sender)
        with trio.move_on_after(RELAY_SECONDS):
            return await replies.receive()
        self._waiting.pop(number, None)
        return encode_answer(NO_REPLY)

    async def _answer(self, to: int, question: Sequence[bytes]) -> None:
        number, request, name, credential, address, *_of_later_releases = question
        has_progressed = trio.Event()
        conversation = LineConversation(self._service, has_progressed.set, address.decode(), max_file_bytes=0)
        conversation.author = Author(name, int(credential))
        conversation.tally.is_observer = True
        self._service.scheduler.schedule(conversation.account, partial(conversation.receive, request))
        await has_progressed.wait()
        while not conversation.output.buffers:  # noqa: ASYNC110 - only if the server is too busy to reply in one turn
            await trio.sleep(0.001)
        self._send(to, _ANSWER, number, b"".join(conversation.output.buffers))
        conversation.lose()
        if conversation.stops_server:
            self._stop_server()

    def _send(self, to: int, kind: int, *strings: bytes) -> None:
        if to == self._node.options.server_id:
            self._receive(to, ApplicationMessage(kind, strings))
        else:
            self._node.send(to, ApplicationMessage(kind, strings))

    def _receive(self, sender: int, message: ApplicationMessage) -> None:
        if message.kind == _QUESTION:
            self._nursery.start_soon(self._answer, sender, message.strings)
        elif waiting := self._waiting.pop(message.strings[0], None):
            waiting.send_nowait(message.strings[1])

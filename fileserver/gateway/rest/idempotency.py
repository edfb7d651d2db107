"""``Idempotency-Key``: a request that is repeated gets its first response, and changes nothing.

Theory of operation
    The handler runs as usual, also for a repetition, but its proposals carry the key and a *note*: the request's
    fingerprint and its `Outcome`. The first proposal with a key that succeeds leaves a receipt in the store, in the
    same step as its change. Later ones aren't executed, and get that receipt.

    If the handler ends without a change, say with 412, then `KeepReceipt` carries the response to the store before it
    is sent. That either finds the receipt of an earlier attempt, whose own change may have caused the 412, or it stops
    a delayed copy from succeeding after the client was told of the failure.

    So the log alone decides which attempt counts. A key is never "in progress", and no crash can leave it stuck.
"""

from __future__ import annotations

import asyncio
import json
import re
from binascii import b2a_base64
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from hashlib import sha256
from http import HTTPStatus
from secrets import token_hex
from typing import Any, Final
from urllib.parse import unquote_to_bytes

from fileserver.client.errors import BadRequestError, ClientError, DeniedError, NoSuchFileError, VersionError
from fileserver.client.session import Reply, Upload
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest import problems
from fileserver.gateway.rest.arguments import destination, path_of_url, stated_size
from fileserver.gateway.rest.digests import CorruptContent
from fileserver.gateway.rest.outcomes import Outcome, Shape
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.commands import NOTE_BYTES_MAX, CheckLease, Command, Delete, KeepReceipt, KeyedId, Proposal
from fileserver.model.errors import Reason
from fileserver.model.files import VERSION_MAX, Attributes, Name
from fileserver.protocol import requests
from fileserver.protocol.reply_parser import Replayed

HEADER: Final = "idempotency-key"
KEY_LENGTH_MAX: Final = 255
_is_key: Final = re.compile(f"[ -~]{{1,{KEY_LENGTH_MAX}}}").fullmatch
_HASHED_KEY_BYTES: Final = 22
_FINGERPRINT_BYTES: Final = 16
_OUTCOME_BYTES_MAX: Final = NOTE_BYTES_MAX - _FINGERPRINT_BYTES
_SHORT_DETAIL_LENGTH: Final = 500
_MEANINGFUL_HEADERS: Final = frozenset(
    (
        *("if-match", "if-none-match", "if-unmodified-since", "overwrite"),
        *("expires-in", "file-mode", "keep-attributes", "content-encoding"),
    )
)
_UNDOABLE: Final = ("/revert", "/undo")
_FULL_DISK: Final = (Reason.DISK_FULL, Reason.ALLOWANCE_USED_UP)
_TEMPORARY: Final = (HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)


class UnsupportedKey(Problem):
    """A request can't honour its key, so it hasn't changed anything."""

    def __init__(self, why: str) -> None:
        super().__init__(HTTPStatus.BAD_REQUEST, Reason.UNSUPPORTED_KEY.text(why), reason=Reason.UNSUPPORTED_KEY)


class Repetition(Exception):
    """Ends a handler whose request was executed before."""

    def __init__(self, outcome: Outcome, result: Reply) -> None:
        self.outcome: Final = outcome
        self.result: Final = result


def applies_to(method: str, route: str) -> bool:
    """Return whether a key matters for a route. Reading and signing in are always safe to repeat. Raises Problem."""
    if method in ("GET", "HEAD"):
        return route in ("/set", "/delete")
    # Receipts mustn't hold secrets.
    if route in ("/rules", "/share/*", "/buckets/*", "/s3-key") or route.startswith("/users/"):
        raise UnsupportedKey("it is only for requests that change files; leave it out")
    return route != "/session"


def announce(upstream: Upstream, outcome: Outcome) -> Outcome:
    """Say how the request is answered if its next change succeeds, and return that outcome."""
    if type(upstream) is KeyedUpstream:
        upstream.outcome = outcome
    return outcome


async def respond(
    handler: Callable[[Request, Upstream], Awaitable[Response]], request: Request, plain: Upstream, body_bytes_max: int
) -> Response:
    """Answer a request that has a key."""
    key = request.headers[HEADER]
    if not _is_key(key) or HEADER in request.repeated:
        why = f"send one Idempotency-Key of 1 to {KEY_LENGTH_MAX} printable ASCII characters, such as a UUID"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    upstream = KeyedUpstream(plain, key.encode(), _Fingerprint(request, body_bytes_max))
    request.cleanups.append(upstream.close)
    try:
        response = await _attempt(handler(request, upstream), request, upstream)
    except Repetition as repetition:
        upstream.outcome = repetition.outcome
        response = repetition.outcome.response(repetition.result)
    if upstream.outcome is not None and upstream.outcome.shape is Shape.FILE_REVERTED:
        await _share_expiry_notice(upstream, response)
    elif response.status == HTTPStatus.OK and path_of_url(request) in _UNDOABLE:
        return await _with_shared_inverses(upstream, response)
    return response


async def require_receipt(upstream: Upstream, key: str, subject: Name) -> None:
    """Raise DeniedError if the sender may write nothing, unless the key has a receipt. This needs no body.

    The server looks for the receipt of any change, and denies this one without the log. If a permission has just been
    granted, the change fails instead, because no file has that version. Neither outcome uses up the key.
    """
    impossible = Delete(subject, VERSION_MAX)
    with suppress(VersionError, NoSuchFileError):
        await upstream.call(Proposal((impossible,), _keyed_id(key.encode(), b"-")))


def _keyed_id(key: bytes, note: bytes) -> KeyedId:
    hashed_key = b2a_base64(sha256(key).digest())[:_HASHED_KEY_BYTES]
    return KeyedId(hashed_key, 0, note)


async def _attempt(handling: Awaitable[Response], request: Request, upstream: KeyedUpstream) -> Response:
    """Return a handler's response, once the cluster has a receipt for it. Raises Repetition."""
    try:
        response = await handling
    except (DeniedError, CorruptContent):
        raise
    except (Problem, ClientError) as error:
        problem = problems.problem_for(error)
        if isinstance(error, ClientError) and error.reason in _FULL_DISK and not upstream.has_receipt:
            await upstream.find_receipt()
        if upstream.has_receipt or problem.status in _TEMPORARY:
            raise
        await asyncio.sleep(0)  # An upload may just have cancelled its wait for the body.
        response = problems.response_for(problem, request)
        if len(Outcome.fixed(response).encode()) > _OUTCOME_BYTES_MAX:
            shortened = Problem(
                problem.status, problem.detail[:_SHORT_DETAIL_LENGTH], problem.headers, reason=problem.reason
            )
            response = problems.response_for(shortened, request)
    if not upstream.has_receipt:
        await upstream.keep(response)
    return response


async def _share_expiry_notice(upstream: KeyedUpstream, response: Response) -> None:
    """Give a revert's ``Expires-In`` a receipt of its own, since it is only known after the change."""
    response.headers |= (await _first_of(upstream, response)).headers


async def _with_shared_inverses(upstream: KeyedUpstream, response: Response) -> Response:
    """Give the member ``undo`` a receipt of its own, since it is only known after the change."""
    assert isinstance(response.body, bytes), "only reads are streamed"
    body = json.loads(response.body)
    first = await _first_of(upstream, json_response(body.pop("undo", []), "no-store"))
    assert isinstance(first.body, bytes), "a receipt has the whole body"
    return json_response(body | {"undo": json.loads(first.body)}, "no-store")


async def _first_of(upstream: KeyedUpstream, supplement: Response) -> Response:
    """Have the cluster remember a supplement to a response. Return it, or that of an earlier attempt."""
    upstream.next_step()
    try:
        with suppress(ClientError, UnsupportedKey):  # The change has succeeded, and the client must learn that.
            await upstream.keep(supplement)
    except Repetition as repetition:
        return repetition.outcome.response(repetition.result)
    return supplement


class _Fingerprint:
    """Hashes what a request means. The body is hashed while the handler receives it."""

    def __init__(self, request: Request, body_bytes_max: int) -> None:
        headers = request.headers
        path = unquote_to_bytes(request.raw_path)
        head = b"%b %d:%b %b" % (request.method.encode(), len(path), path, request.raw_query)
        if not _MEANINGFUL_HEADERS.isdisjoint(headers):
            head += b" %a" % [(name, headers[name]) for name in sorted(_MEANINGFUL_HEADERS.intersection(headers))]
        if "destination" in headers:
            head += b" %a" % destination(request)  # The header's host differs after a failover.
        self._hash: Final = sha256(head + b"\n")
        self._headers: Final = headers
        self._bytes_max: Final = body_bytes_max
        self._size_bytes = 0
        self._is_complete = False
        self._failure: Problem | None = None
        self._receive_plain: Final = request.receive
        request.receive = self._receive

    async def _receive(self) -> bytes:
        try:
            piece = await self._receive_plain()
        except Problem as failure:
            self._failure = failure
            raise
        self._hash.update(piece)
        self._size_bytes += len(piece)
        self._is_complete = not piece
        return piece

    async def finish(self) -> bytes:
        """Discard the rest of the body, and return the fingerprint. Raises Problem if that is too long or cut off."""
        if self._failure is not None:
            raise self._failure
        while not self._is_complete:
            if max(self._size_bytes, stated_size(self._headers)) > self._bytes_max:
                why = f"the body is larger than {self._bytes_max} bytes, which no request may exceed"
                raise Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, why)
            await self._receive()
        return b2a_base64(self._hash.digest())[:_FINGERPRINT_BYTES]


class KeyedUpstream(Upstream):
    """Adds a request's key to its changes. They raise Repetition, or Problem if another request has used the key."""

    def __init__(self, plain: Upstream, key: bytes, fingerprint: _Fingerprint) -> None:
        super().__init__(plain._sender, plain.blob_directory)  # noqa: SLF001 - it is of the base class
        self.outcome: Outcome | None = None
        self.has_receipt = False
        """Whether the cluster is known to remember the key."""
        self._key = key
        self._fingerprint: Final = fingerprint

    def next_step(self) -> None:
        """Derive a key for another change of the same request. No client's key has a line break."""
        self._key += b"\n"
        self.has_receipt = False

    async def keep(self, response: Response) -> None:
        """Have the cluster remember a response without a change."""
        self.outcome = Outcome.fixed(response)
        await self.change(KeepReceipt())

    async def find_receipt(self) -> None:
        """Raise Repetition if the key has a receipt, and otherwise leave none.

        A server with a full disk refuses an upload before it sees the key, and one that has just started doesn't know
        the receipt yet. The log does. A check that fails needs no disk space, and doesn't use up the key.
        """
        self.outcome = Outcome.fixed(Response(HTTPStatus.SERVICE_UNAVAILABLE))
        with suppress(ClientError):
            await self.call(Proposal((CheckLease(token_hex(8).encode()),), is_transaction=True))

    def call(self, request: requests.Request, timeout_seconds: float | None = None) -> Awaitable[Reply]:
        """See `Session.call`."""
        if type(request) is Proposal:
            return self.commit(request, partial(super().call, request, timeout_seconds))
        return super().call(request, timeout_seconds)

    def upload(self, commands: Sequence[Command], size: int | None, **_options: bool) -> Awaitable[Upload]:
        """Begin a transaction, because the fingerprint is only known at its end."""
        kind = partial(_KeyedUpload, self)
        return self._session().upload(commands, size, with_trailer=True, author=self.author, kind=kind)

    async def commit(self, proposal: Proposal, send: Callable[[], Awaitable[Reply]]) -> Reply:
        """Give a proposal the key, send it, and return its result."""
        assert self.outcome is not None, "handlers announce the outcome of each change"
        assert not self.has_receipt, "a key covers one change"
        outcome = self.outcome.encode()
        if len(outcome) > _OUTCOME_BYTES_MAX:
            raise UnsupportedKey("the response would be too long to remember; leave out the key")
        fingerprint = await self._fingerprint.finish()
        proposal.once = _keyed_id(self._key, fingerprint + outcome)
        try:
            reply = await send()
        except BadRequestError as error:
            if error.reason is Reason.UPGRADING:  # The next attempt may well succeed, so this must get no receipt.
                raise Problem(
                    HTTPStatus.SERVICE_UNAVAILABLE, str(error), {"Retry-After": "1"}, reason=error.reason
                ) from None
            raise
        self.has_receipt = True
        if type(reply) is not Replayed:
            return reply
        if not reply.note.startswith(fingerprint):
            why = "this Idempotency-Key was used with another method, URL, body, condition or expiry; use a new key"
            raise Problem(HTTPStatus.UNPROCESSABLE_ENTITY, why)
        raise Repetition(Outcome.decode(reply.note.removeprefix(fingerprint)), reply.result)


class _KeyedUpload(Upload):
    """An upload whose commit has the key."""

    def __init__(self, upstream: KeyedUpstream, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._upstream: Final = upstream

    async def commit(self, attributes: Attributes = ()) -> Reply:
        """See `Upload.commit`."""
        return await self._upstream.commit(self._proposal, partial(super().commit, attributes))

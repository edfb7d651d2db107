"""The S3 application: authenticates a request, runs its handler, and turns every failure into an error document."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import Final

from fileserver.client.errors import ClientError, DeniedError
from fileserver.config import ClusterConfig
from fileserver.gateway.http.messages import Application, Request, Response
from fileserver.gateway.line_client import Connect
from fileserver.gateway.s3.api.buckets import REGION
from fileserver.gateway.s3.api.call import Location, S3Call, decoded
from fileserver.gateway.s3.api.routing import handler_for
from fileserver.gateway.s3.authentication import Authenticator
from fileserver.gateway.s3.errors import S3Error, error_response, new_request_id, translated
from fileserver.gateway.sessions import RedirectedError
from fileserver.model.errors import Reason

_logger: Final = logging.getLogger(__name__)
_REPLAYED_BYTES_MAX: Final = 1 << 20


def make_application(config: ClusterConfig, connect: Connect) -> Application:
    """Return the application of the S3 port. ``connect`` opens private connections to this server."""
    authenticator = Authenticator(config, connect)

    async def execute(request: Request, *, fresh: bool) -> Response:
        sender = await authenticator.authenticate(request, fresh=fresh)
        query = _parse_query(request.raw_query) if request.raw_query else {}
        call = S3Call(request, sender, config, Location.parse(request.resource), query)
        return await handler_for(call)(call)

    async def execute_with_current_rights(request: Request) -> Response:
        """Repeat a request that is denied, since the cached credentials may be outdated. It has changed nothing."""
        body = None
        if request.method in ("PUT", "POST"):
            if request.method == "POST" or not _is_small(request):  # DeleteObjects reports denials key by key.
                return await execute(request, fresh=True)
            body = _RecordedBody(request.receive)
            request.receive = body.receive
        try:
            return await execute(request, fresh=False)
        except DeniedError:
            if body is not None:
                body.rewind()
            return await execute(request, fresh=True)

    async def application(request: Request) -> Response:
        try:
            response = await execute_with_current_rights(request)
        except S3Error as error:
            return error_response(error, request.resource)
        except RedirectedError as error:
            return error_response(_redirect(error, request, config), request.resource)
        except ClientError as error:
            return error_response(translated(error), request.resource)
        except Exception:
            _logger.exception("an S3 request has failed")
            bug = S3Error("InternalError", f"The outcome is unknown: {Reason.BUG.value}.")
            return error_response(bug, request.resource)
        response.headers["x-amz-request-id"] = new_request_id()
        return response

    return application


def _redirect(error: RedirectedError, request: Request, config: ClusterConfig) -> S3Error:
    """Return the answer that sends a client to the leader's S3 port, if that is known."""
    endpoint = next((each.s3 for each in config.servers if each.client == error.leader), None)
    if endpoint is None:
        return translated(error)
    target = (request.resource + b"?" * bool(request.raw_query) + request.raw_query).decode("latin-1")
    headers = {
        "Location": f"{'https' if request.is_encrypted else 'http'}://{endpoint}{target}",
        "x-amz-bucket-region": REGION,  # Without it, boto3 asks for the region in an endless loop.
    }
    why = f'Send requests to the leader at {endpoint}, or configure the servers with "forward": true.'
    return S3Error("TemporaryRedirect", why, headers, Endpoint=str(endpoint))


class _RecordedBody:
    """A small body that can be received twice."""

    __slots__ = ("_pieces", "_position", "_receive", "_size_bytes")

    def __init__(self, receive: Callable[[], Awaitable[bytes]]) -> None:
        self._receive: Final = receive
        self._pieces: Final[list[bytes]] = []
        self._position = self._size_bytes = 0

    async def receive(self) -> bytes:
        if self._position == len(self._pieces):
            self._pieces.append(await self._receive())
            self._size_bytes += len(self._pieces[-1])
            if self._size_bytes > _REPLAYED_BYTES_MAX:
                raise S3Error("IncompleteBody", "The body is far larger than x-amz-decoded-content-length says.")
        self._position += 1
        return self._pieces[self._position - 1]

    def rewind(self) -> None:
        self._position = 0


def _is_small(request: Request) -> bool:
    """Return whether the body is known to be small enough to keep a copy."""
    headers = request.headers
    try:
        if "transfer-encoding" in headers:
            return int(headers.get("x-amz-decoded-content-length", "")) <= _REPLAYED_BYTES_MAX // 2
        return int(headers.get("content-length", 0)) <= _REPLAYED_BYTES_MAX
    except ValueError:
        return False


def _parse_query(raw_query: bytes) -> dict[str, str]:
    pairs = (pair.partition(b"=") for pair in raw_query.replace(b"+", b" ").split(b"&") if pair)
    return {decoded(name): decoded(value) for name, _, value in pairs}

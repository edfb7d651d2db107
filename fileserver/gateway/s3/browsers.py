"""Answers preflights, and adds the headers that let a page read a response, be it an error."""

from __future__ import annotations

from contextlib import suppress
from http import HTTPStatus
from typing import Final

from fileserver.client.errors import ClientError
from fileserver.config import ClusterConfig
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.s3 import cors_rules
from fileserver.gateway.s3.api.call import Location
from fileserver.gateway.s3.bucket_defaults import cors_document
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.upstreams import Principal, Upstreams
from fileserver.model.queries import GetBucket
from fileserver.model.s3.buckets import BucketSettings

_REMEMBERED_MAX: Final = 100
_UNAVAILABLE: Final = (HTTPStatus.INTERNAL_SERVER_ERROR, HTTPStatus.SERVICE_UNAVAILABLE)


class Browsers:
    """The part of the S3 port that only pages of other sites need."""

    def __init__(self, upstreams: Upstreams, config: ClusterConfig) -> None:
        self._config: Final = config
        self._upstreams: Final = upstreams
        self._last_seen: Final[dict[str, str]] = {}
        """CORS documents by bucket. They may be outdated, so they only serve to show that the server is unavailable."""

    async def preflight(self, request: Request) -> Response:
        """Answer an OPTIONS request, whose signature doesn't matter. Raises S3Error and ClientError."""
        headers = request.headers
        method = headers.get("access-control-request-method")
        if "origin" not in headers or method not in cors_rules.METHODS:
            why = f"OPTIONS needs Origin, and Access-Control-Request-Method with {', '.join(cors_rules.METHODS)}."
            raise S3Error("BadRequest", why)
        request.cors_document = await self._look_up(request)
        if not cors_rules.response_headers(request.cors_document, method, headers):
            why = "No CORS rule of the bucket allows this origin, method and headers. Add one with PutBucketCors."
            raise S3Error("AccessForbidden", why, Method=method)
        # Chrome asks this before a public site may reach a private address.
        is_private = headers.get("access-control-request-private-network") == "true"
        return Response(200, {"Access-Control-Allow-Private-Network": "true"} if is_private else {})

    async def add_headers(self, request: Request, response: Response) -> None:
        """Complete the response to a request from a page of another site."""
        if response.status < HTTPStatus.BAD_REQUEST:  # Pages with Cross-Origin-Embedder-Policy need this.
            response.headers["Cross-Origin-Resource-Policy"] = "cross-origin"
        if "origin" in request.headers:
            response.headers["Vary"] = cors_rules.VARY
            with suppress(S3Error, ClientError):
                document = await self._document_for(request, response)
                response.headers.update(cors_rules.response_headers(document, request.method, request.headers))

    async def _document_for(self, request: Request, response: Response) -> str:
        bucket = _bucket_of(request).bucket
        document = request.cors_document
        if document is None:  # The request has failed early, for example because of its signature.
            if response.status in _UNAVAILABLE:  # Asking would fail as well, and take as long again.
                return self._last_seen.get(bucket, "")
            document = await self._look_up(request)
        self._last_seen.pop(bucket, None)
        if document:
            self._last_seen[bucket] = document
            if len(self._last_seen) > _REMEMBERED_MAX:
                del self._last_seen[next(iter(self._last_seen))]
        return document

    async def _look_up(self, request: Request) -> str:
        """Return the CORS document of a request's bucket, within the limits of a sender who isn't signed in."""
        location = _bucket_of(request)
        if not location.bucket:
            return ""
        with self._upstreams.open(Principal(request.address)) as upstream:
            settings = await upstream.ask(GetBucket(location.marker, is_for_gateway=True), BucketSettings)
        return cors_document(settings, self._config)


def _bucket_of(request: Request) -> Location:
    """Ignore the key, so that a page can read the error about a bad one. Raises S3Error."""
    return Location.parse(request.resource.removeprefix(b"/").partition(b"/")[0])

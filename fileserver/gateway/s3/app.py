"""The S3 API: authenticates a request, runs its handler, and turns every failure into an error document.

This is what happens to ``PUT /shop/a``:

1. ``http.responder`` turns the head into a `Request`. The body waits until it is asked for.
2. This module checks the guard and the signature, and opens an `Upstream` with the sender's permissions.
3. ``api.routing`` chooses the handler, and refuses whatever that handler would ignore.
4. ``api.conditions`` begins a transaction with a check that the bucket has a file. A condition adds a check of the
   file's version; if that check fails, the put starts over.
5. ``payload`` receives and hashes the body. The ETag, checksums and headers become attributes of the `Write`. Up to 1
   MiB goes to `Session.call`, and more to `Session.upload`, which commits only after the checksums are verified.
6. ``private_connections`` carries the transaction to the server process, together with the sender's other requests. A
   small put without a condition is a single request, and is logged by column like a plain write
   (:mod:`fileserver.model.s3.puts`).
7. In the server, transactions that arrive together join one batch, like any other writes.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

from fileserver.client.errors import ClientError, DeniedError, NotAppliedError
from fileserver.config import ClusterConfig
from fileserver.gateway.http.guard import Guard
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.http.perimeter import Perimeter, as_shown_to
from fileserver.gateway.s3 import minio_extensions, sts
from fileserver.gateway.s3.api import cross_site
from fileserver.gateway.s3.api.buckets import REGION
from fileserver.gateway.s3.api.call import Location, S3Call, decoded
from fileserver.gateway.s3.api.forms import post_object
from fileserver.gateway.s3.api.routing import handler_for, is_download, is_form
from fileserver.gateway.s3.authentication import Authenticator
from fileserver.gateway.s3.browsers import Browsers
from fileserver.gateway.s3.bucket_rules import RuleCache
from fileserver.gateway.s3.errors import S3Error, error_response, new_request_id, translated
from fileserver.gateway.s3.form_data import Form
from fileserver.gateway.s3.signatures import form_signature, is_signed
from fileserver.gateway.s3.temporary_keys import TOKEN_HEADER
from fileserver.gateway.upstreams import Connect, Upstreams
from fileserver.host.http.errors import Problem
from fileserver.host.http.limits import ConnectionLimits
from fileserver.host.http.origins import is_foreign_to_s3
from fileserver.host.http.probes import is_minio_probe
from fileserver.model.errors import Busy, Error, Reason, Redirect

_logger: Final = logging.getLogger(__name__)
_REPLAYED_BYTES_MAX: Final = 1 << 20
_BAD_BUCKET: Final = "A bucket in the host name can have only letters, digits, dots, hyphens and underscores."
_CONTROL_PATH: Final = b"/v20180820/"
_NO_CONTROL: Final = "S3 Control isn't supported. For a bucket's tags, use GetBucketTagging and PutBucketTagging."
_is_bucket: Final = re.compile(r"[-\w.]+", re.ASCII).fullmatch


def s3_upstreams(config: ClusterConfig, connect: Connect, blob_directory: Path | None = None) -> Upstreams:
    """Return upstreams that repeat requests, with ``once``. An SDK that repeats a conditional put would fail it."""
    return Upstreams(config, connect, config.request_timeout_us / 1e6, _is_worth_retrying, blob_directory)


def _is_worth_retrying(error: Error) -> bool:
    """Private connections can't follow a redirect, and a client over its limit has to slow down."""
    return not (isinstance(error, Redirect) or (isinstance(error, Busy) and error.reason is Reason.RATE_LIMIT))


class S3Api:
    """The `Api` of the S3 port."""

    def __init__(
        self,
        config: ClusterConfig,
        upstreams: Upstreams,
        guard: Guard,
        rule_generation: Callable[[], int] = lambda: 0,
        probe: Callable[[Request], Awaitable[Response]] | None = None,
        are_disks_encrypted: Callable[[], bool] = lambda: False,
        perimeter: Perimeter | None = None,
    ) -> None:
        """See :mod:`fileserver.gateway.s3.bucket_rules` for ``rule_generation``. ``probe`` answers MinIO's probes.

        Without a ``perimeter``, the cluster is taken to have users.
        """
        self._perimeter: Final = perimeter or Perimeter(upstreams, lambda: True, is_open=False)
        self._probe: Final = probe
        self._are_disks_encrypted: Final = are_disks_encrypted
        self._rules: Final = RuleCache(rule_generation)
        self._config: Final = config
        self._head_seconds: Final = ConnectionLimits.of(config).head_seconds
        self._guard: Final = guard
        self._browsers: Final = Browsers(upstreams, config)
        self._authenticator: Final = Authenticator(upstreams, is_audited=config.audit_log)

    async def handle(self, request: Request) -> Response:
        """See `Api`."""
        method = request.method
        raw_query = request.raw_query
        headers = request.headers
        if not is_foreign_to_s3(method, raw_query, headers):
            # Probes may name any host, such as that of a container, and reveal nothing about files.
            is_probe = is_minio_probe(method, request.raw_path, raw_query, headers)
            if is_probe and self._probe and not self._guard.origins.bucket_in(headers.get("host", "")):
                return await self._probe(request)
            return await self._answer(request)
        # A browser shows its certificate whichever page has caused the request.
        request.is_from_other_site = True
        request.certified_user = b""
        request.has_certificate = False
        try:
            response = await self._answer(request)
        except Exception as error:  # noqa: BLE001 - the page has to be able to read any error
            response = self.error_response(error, request)
        await self._browsers.add_headers(request, response)
        return response

    async def _answer(self, request: Request) -> Response:
        origins = self._guard.origins
        host = request.headers.get("host", "")
        await self._guard.check(partial(origins.s3_host_refusal, host))
        if self._perimeter.may_refuse(request):
            await self._perimeter.admit(request)
        if "x-amz-account-id" in request.headers and request.raw_path.startswith(_CONTROL_PATH):
            return _refuse_s3_control(request)
        if bucket := origins.bucket_in(host):
            if not _is_bucket(bucket):
                raise S3Error("InvalidBucketName", _BAD_BUCKET, BucketName=bucket)
            request.bucket_in_host = bucket
        if request.method == "OPTIONS":
            response = await self._browsers.preflight(request)
        elif request.raw_path == b"/" and sts.is_for_sts(request):
            response = await sts.answer(request, self._authenticator, self._head_seconds)
        else:
            minio_extensions.check_url(request)
            response = await self._execute_with_current_rights(request)
        response.headers["x-amz-request-id"] = new_request_id()
        response.headers["Vary"] = "Origin"  # Otherwise a cache would give this to a page that needs CORS headers.
        return response

    def error_response(self, error: Exception, request: Request | None) -> Response:
        """See `Api`."""
        error = as_shown_to(request, error)
        match error:
            case NotAppliedError(error=Redirect(leader)) if request is not None:
                found = self._redirect(leader, request) or translated(error)
            case S3Error() | ClientError() | Problem():
                found = translated(error)
            case _:
                _logger.error("an S3 request has failed", exc_info=error)
                found = S3Error("InternalError", f"The outcome is unknown: {Reason.BUG.text()}.")
        if request is not None and _may_have_wrong_bucket(request, found):
            found = found.with_remark(self._guard.origins.explain_bucket_in(request.headers["host"]))
        if request is not None and sts.is_for_sts(request):
            response = sts.error_response(found)
        else:
            response = error_response(found, b"" if request is None else request.resource)
        response.headers["Vary"] = "Origin"
        return response

    async def _execute_with_current_rights(self, request: Request) -> Response:
        """Repeat a request that is denied, since the cached credentials may be outdated. It has changed nothing."""
        body = None
        if request.method in ("PUT", "POST"):
            if request.method == "POST" and is_form(request):
                return await self._execute_form(request)
            if request.method == "POST" or not _is_small(request):  # DeleteObjects reports denials key by key.
                return await self._execute(request, fresh=True)
            body = _RecordedBody(request.receive)
            request.receive = body.receive
        try:
            return await self._execute(request, fresh=False)
        except DeniedError:
            if body is not None:
                body.rewind()
            return await self._execute(request, fresh=True)

    async def _execute_form(self, request: Request) -> Response:
        """Receive the fields first, since the signature is among them."""
        request.is_unauthenticated = True
        form = Form(request)
        await form.receive_fields(self._head_seconds)
        token = form.fields.get(TOKEN_HEADER, "")
        sender = await self._authenticator.authenticate_form(request, form_signature(form.fields), token)
        request.cleanups.append(sender.upstream.close)
        request.user = sender.upstream.user
        target = Location.parse(request.resource)
        call = S3Call(request, sender, self._config, target, {}, self._rules, self._are_disks_encrypted)
        await cross_site.admit(call)
        return await post_object(call, form)

    async def _execute(self, request: Request, *, fresh: bool) -> Response:
        sender = await self._authenticator.authenticate(request, fresh=fresh)
        request.cleanups.append(sender.upstream.close)
        request.user = sender.upstream.user
        query = _parse_query(request.raw_query) if request.raw_query else {}
        target = Location.parse(request.resource)
        call = S3Call(request, sender, self._config, target, query, self._rules, self._are_disks_encrypted)
        if request.is_from_other_site:
            if not (sender.user or fresh) and is_signed(request):  # The first user may have been added meanwhile.
                return await self._execute(request, fresh=True)
            await cross_site.admit(call, is_download=is_download(call))
        return await handler_for(call)(call)

    def _redirect(self, leader: str, request: Request) -> S3Error | None:
        """Return the answer that sends a client to the S3 port of the server with this client address, if any."""
        endpoint = next((each.s3 for each in self._config.servers if str(each.client) == leader), None)
        if endpoint is None:
            return None
        # Without the region, boto3 asks for it in an endless loop.
        headers = {"Location": request.url_at(endpoint), "x-amz-bucket-region": REGION}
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


def _refuse_s3_control(request: Request) -> Response:
    """Return an error in the format that S3 Control shares with STS.

    For tags, the code is that of Amazon's regions without this feature. OpenTofu then falls back to S3's own requests.
    """
    is_for_tags = request.raw_path.startswith(_CONTROL_PATH + b"tags/")
    code = "MethodNotAllowed" if is_for_tags else "NotImplemented"
    return sts.error_response(S3Error(code, _NO_CONTROL))


def _may_have_wrong_bucket(request: Request, error: S3Error) -> bool:
    """Return whether a path-style client would get this error if part of its host name were taken for a bucket."""
    if not request.bucket_in_host:
        return False
    if error.code == "SignatureDoesNotMatch":  # Only version 2 signs the bucket separately.
        return request.headers.get("authorization", "").startswith("AWS ") or b"AWSAccessKeyId=" in request.raw_query
    if error.code == "NoSuchBucket":  # The missing bucket could also be the source of a copy.
        return error.fields["BucketName"] == request.bucket_in_host
    return error.code == "AccessDenied"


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

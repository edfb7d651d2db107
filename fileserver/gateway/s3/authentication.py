"""Identifies the sender of a request to the S3 port.

The gateway checks signatures, with keys that it gets from its server and remembers. What it remembers may be out of
date, and that is safe in both directions. A signature is only refused after asking the server again. An upstream has
the credential of the key that was used, or `WITHOUT_USERS`, so the cluster denies its requests from the moment at which
that key ends or the first user is added.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Final
from urllib.parse import unquote_to_bytes

import attrs

from fileserver.client.errors import NoSuchFileError
from fileserver.client.session import expect
from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.signatures import (
    ChunkVerifier,
    FormSignature,
    SignatureV4,
    check_expiry,
    check_safeguards,
    headers_in_query,
    is_signed,
    signature_of,
    sts_signature,
)
from fileserver.gateway.upstreams import Principal, Upstream, Upstreams
from fileserver.host.process.programs import as_typed
from fileserver.model.access.users import ANYONE, WITHOUT_USERS
from fileserver.model.answers import Done, Key
from fileserver.model.queries import GetKey
from fileserver.model.s3.links import SECRET_OF_ANYONE
from fileserver.protocol.fields import CLIENT, LineError
from fileserver.protocol.requests import ReportSignature

_REFUSAL_SECONDS: Final = 0.25
"""How long a wrong signature waits for its answer, so that a client in a loop costs the server little."""
_KEYS_MAX: Final = 10_000


@attrs.define(slots=True)
class Requester:
    """The sender of one request."""

    upstream: Upstream
    """Has the sender's rights."""
    user: str = ""
    """Empty if the sender isn't a user."""
    chunks: ChunkVerifier | None = None
    """Verifies signed chunks and trailers. Without it, their signatures are skipped."""


class Authenticator:
    """Finds the sender of each request."""

    def __init__(self, upstreams: Upstreams, *, is_audited: bool) -> None:
        self._upstreams: Final = upstreams
        self._is_audited: Final = is_audited
        self._has_users = True  # No key is known yet, so the first signature makes it ask.
        self._keys: Final[dict[bytes, Key]] = {}

    async def authenticate(self, request: Request, *, fresh: bool = False) -> Requester:
        """Return the sender of a request, and add the headers in its query to the others.

        Call this again with ``fresh`` if the server denies something. Raises S3Error and ClientError.
        """
        request.is_unauthenticated = True
        if not is_signed(request):
            sender = await self._without_signature(request)
        elif fresh:
            sender = await self._verify_afresh(request)
        else:
            try:
                sender = self._verify(request)
            except S3Error:
                sender = await self._verify_afresh(request)
        request.is_unauthenticated = self._has_users and not sender.user
        if request.raw_query:
            request.headers = headers_in_query(request) | request.headers
        return sender

    async def authenticate_form(self, request: Request, signature: FormSignature | None) -> Requester:
        """Return the sender of a form. A signature in its headers or query doesn't count. Raises as `authenticate`."""
        if signature:
            sender = await self._verify_afresh(request, signature)
        else:
            sender = await self._without_signature(request)
        request.is_unauthenticated = self._has_users and not sender.user
        request.headers = headers_in_query(request) | request.headers
        return sender

    async def authenticate_sts(self, request: Request, body: bytes) -> Requester:
        """Return the sender of a request to STS. No later request would notice a replaced key, so this always asks."""
        await self._look_up(ANYONE)
        if self._has_users and is_signed(request):
            return await self._verify_afresh(request, sts_signature(request, body, time.time()))
        return await self._without_signature(request)

    async def _without_signature(self, request: Request) -> Requester:
        # How much the sender may send, and whether it may override headers, depends on whether there are users.
        if not request.has_arrived or (request.raw_query and b"response-" in unquote_to_bytes(request.raw_query)):
            await self._look_up(ANYONE)
        upstream = self._upstreams.open(Principal(request.address, request.certified_user))
        return Requester(upstream, request.certified_user.decode("utf-8", "replace"))

    def _verify(self, request: Request, given: FormSignature | SignatureV4 | None = None) -> Requester:
        """Check the ``given`` signature, or else the request's usual one, against what is known about the users."""
        if not self._has_users:
            check_expiry(request, time.time())
            check_safeguards(request)
            principal = Principal(request.address, request.certified_user, b"", WITHOUT_USERS)
            return Requester(self._upstreams.open(principal))
        signature = given or signature_of(request, time.time())
        name = signature.access_key.encode("latin-1")
        if name == ANYONE and given is None:  # A share link that only expires. Its sender is nobody in particular.
            chunks = signature.verify(request, SECRET_OF_ANYONE)
            return Requester(self._upstreams.open(Principal(request.address)), "", chunks)
        key = self._keys.get(name)
        if key is None:
            why = as_typed("No user with this name has a key. An admin can make one with bin/fs users key NAME.")
            raise S3Error("InvalidAccessKeyId", why, AWSAccessKeyId=name.decode("utf-8", "replace"))
        try:
            chunks = signature.verify(request, key.secret)
        except S3Error:
            for old in key.old_keys:
                with suppress(S3Error):
                    chunks = signature.verify(request, old.secret)
                    key = old
                    break
            else:
                raise
        upstream = self._upstreams.open(Principal(request.address, b"", name, key.credential))
        return Requester(upstream, name.decode(), chunks)

    async def _verify_afresh(self, request: Request, given: FormSignature | SignatureV4 | None = None) -> Requester:
        name = _claimed_user(request, given)
        await self._look_up(name or ANYONE)  # The answer for anyone tells whether there are users.
        try:
            return self._verify(request, given)
        except S3Error:
            if self._is_audited:
                report = ReportSignature(name or b"-", request.address.encode() or b"-")
                with self._upstreams.open(Principal()) as upstream:
                    await upstream.call(report)
            await asyncio.sleep(_REFUSAL_SECONDS)
            raise

    async def _look_up(self, name: bytes) -> None:
        """Learn whether there are users, and the key of one. All lookups share a session, which limits their load."""
        try:
            with self._upstreams.open(Principal()) as upstream:
                answer = await upstream.call(GetKey(name))
        except NoSuchFileError:
            self._has_users = True
            self._keys.pop(name, None)
            return
        self._has_users = not isinstance(answer, Done)
        if not self._has_users or len(self._keys) >= _KEYS_MAX:
            self._keys.clear()
        if self._has_users:
            self._keys[name] = expect(Key, answer)


def _claimed_user(request: Request, given: FormSignature | SignatureV4 | None) -> bytes:
    """Return the access key of a request; empty if the signature is malformed or no user can have that name."""
    try:
        signature = given or signature_of(request, time.time())
        name: bytes = CLIENT.parse(signature.access_key.encode("latin-1"))
    except (S3Error, LineError):
        return b""
    return name

"""Identifies the sender of a request to the S3 port.

The gateway checks signatures, with keys that it gets from its server and remembers. What it remembers may be out of
date, and that is safe in both directions. A signature is only refused after asking the server again. An upstream has
the credential of the key that was used, or `WITHOUT_USERS`, so the cluster denies its requests from the moment at which
that key ends or the first user is added. A temporary key acts with its parent's credential, so the same holds for it.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Final, TypeAlias
from urllib.parse import unquote_to_bytes

import attrs

from fileserver.client.errors import NoSuchFileError
from fileserver.client.session import expect
from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.session_policies import ARN, SessionPolicy, parse_session_policy
from fileserver.gateway.s3.signatures import (
    ChunkVerifier,
    FormSignature,
    Signature,
    SignatureV4,
    check_expiry,
    check_safeguards,
    headers_in_query,
    is_signed,
    parameter_in_query,
    signature_of,
    sts_signature,
)
from fileserver.gateway.s3.temporary_keys import (
    DURATION_SECONDS_MAX,
    TOKEN_HEADER,
    TemporaryKey,
    looks_temporary,
    parse_token,
)
from fileserver.gateway.upstreams import Principal, Upstream, Upstreams
from fileserver.model.access.users import ANYONE, WITHOUT_USERS
from fileserver.model.answers import Done, Key
from fileserver.model.queries import GetKey
from fileserver.model.s3.links import SECRET_OF_ANYONE
from fileserver.protocol.fields import CLIENT, LineError
from fileserver.protocol.requests import ReportSignature

_REFUSAL_SECONDS: Final = 0.25
"""How long a wrong signature waits for its answer, so that a client in a loop costs the server little."""
_KEYS_MAX: Final = 10_000
_REMAINING_SECONDS_MAX: Final = DURATION_SECONDS_MAX + 3600
"""For a temporary key. The margin is for the clock of the server that has issued it."""
_GivenSignature: TypeAlias = FormSignature | SignatureV4 | None
"""The signature of a form or of a request to STS; None for the usual one."""


@attrs.define(slots=True)
class Requester:
    """The sender of one request."""

    upstream: Upstream
    """Has the sender's rights."""
    user: str = ""
    """Empty if the sender isn't a user."""
    chunks: ChunkVerifier | None = None
    """Verifies signed chunks and trailers. Without it, their signatures are skipped."""
    secret: bytes | None = attrs.field(default=None, repr=False)
    """The user's own secret key, if that has signed the request. Temporary keys can be derived from it."""
    is_temporary: bool = False
    policy: SessionPolicy | None = None
    """What a temporary key is limited to."""

    def may(self, action: str, path: str, prefix: str | None = None) -> bool:
        """Return whether the policy, if any, allows one of S3's actions on a bucket or an object."""
        return self.policy is None or self.policy.allows(f"s3:{action}", ARN + path, prefix)

    async def yield_to_others(self) -> None:
        """Let other requests run between the objects of a long one. A policy can take milliseconds for each."""
        if self.policy is not None:
            await asyncio.sleep(0)

    def require(self, action: str, path: str, prefix: str | None = None) -> None:
        """Raise AccessDenied unless the sender `may`."""
        if not self.may(action, path, prefix):
            condition = "" if prefix is None else f" with the prefix {prefix!r}"
            why = f"Access Denied: the temporary key's policy doesn't allow s3:{action} on {ARN}{path}{condition}."
            raise S3Error("AccessDenied", why)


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
        else:
            temporary = _temporary_key_of(request)
            if fresh:
                sender = await self._verify_afresh(request, None, temporary)
            else:
                try:
                    sender = self._verify(request, None, temporary)
                except S3Error:
                    sender = await self._verify_afresh(request, None, temporary)
        request.is_unauthenticated = self._has_users and not sender.user
        if request.raw_query:
            request.headers = headers_in_query(request) | request.headers
        return sender

    async def authenticate_form(self, request: Request, signature: FormSignature | None, token: str) -> Requester:
        """Return the sender of a form. A signature in its headers or query doesn't count. Raises as `authenticate`."""
        if signature:
            temporary = _unexpired_key(token, signature.access_key)
            sender = await self._verify_afresh(request, signature, temporary)
        else:
            sender = await self._without_signature(request)
        request.is_unauthenticated = self._has_users and not sender.user
        request.headers = headers_in_query(request) | request.headers
        return sender

    async def authenticate_sts(self, request: Request, body: bytes) -> Requester:
        """Return the sender of a request to STS. No later request would notice a replaced key, so this always asks."""
        await self._look_up(ANYONE)
        temporary = _temporary_key_of(request)
        if self._has_users and is_signed(request):
            return await self._verify_afresh(request, sts_signature(request, body, time.time()), temporary)
        sender = await self._without_signature(request)
        sender.is_temporary = temporary is not None
        if not self._has_users:
            sender.secret = b""  # Nobody checks the signatures of a key that is derived from this.
        return sender

    async def _without_signature(self, request: Request) -> Requester:
        # How much the sender may send, and whether it may override headers, depends on whether there are users.
        if not request.has_arrived or (request.raw_query and b"response-" in unquote_to_bytes(request.raw_query)):
            await self._look_up(ANYONE)
        upstream = self._upstreams.open(Principal(request.address, request.certified_user))
        return Requester(upstream, request.certified_user.decode("utf-8", "replace"))

    def _verify(self, request: Request, given: _GivenSignature, temporary: TemporaryKey | None) -> Requester:
        """Check the ``given`` signature, or else the request's usual one, against what is known about the users."""
        if not self._has_users:
            check_expiry(request, time.time())
            check_safeguards(request)
            principal = Principal(request.address, request.certified_user, b"", WITHOUT_USERS)
            return self._requester(principal, None, temporary)
        signature = given or signature_of(request, time.time())
        if temporary is not None and temporary.access_key != signature.access_key:
            temporary = None
        name = _signer(signature, temporary)
        is_share_link = name == ANYONE and given is None and temporary is None
        if is_share_link:  # Its signature only sets an expiry, and identifies no user.
            chunks = signature.verify(request, SECRET_OF_ANYONE)
            return Requester(self._upstreams.open(Principal(request.address)), "", chunks)
        current = self._keys.get(name)
        if current is None:
            raise _unknown_key(signature.access_key, temporary)
        key, chunks = _key_that_signed(request, signature, current, temporary)
        sender = self._requester(Principal(request.address, b"", name, key.credential), chunks, temporary)
        if temporary is None:
            sender.secret = key.secret
        return sender

    def _requester(self, principal: Principal, chunks: ChunkVerifier | None, key: TemporaryKey | None) -> Requester:
        """Return a sender whose signature has been checked. Only now is its policy parsed, since that takes time."""
        policy = None if key is None or key.policy is None else parse_session_policy(key.policy)
        return Requester(
            self._upstreams.open(principal), principal.user.decode(), chunks, None, key is not None, policy
        )

    async def _verify_afresh(
        self, request: Request, given: _GivenSignature, temporary: TemporaryKey | None
    ) -> Requester:
        name = _claimed_user(request, given, temporary)
        await self._look_up(name or ANYONE)  # The answer for anyone tells whether there are users.
        try:
            return self._verify(request, given, temporary)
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


def _temporary_key_of(request: Request) -> TemporaryKey | None:
    """Return the key that a request claims to be signed with, if that is temporary. Raises ExpiredToken."""
    token = request.headers.get(TOKEN_HEADER)
    if token is None and request.raw_query:
        token = parameter_in_query(request, TOKEN_HEADER)
    if token is None:
        return None
    # The signature isn't parsed yet, since that would report the expiry of a presigned URL before that of its key.
    credentials = request.headers.get("authorization") or request.raw_query.decode("latin-1")
    return _unexpired_key(token, credentials)


def _unexpired_key(token: str, credentials: str) -> TemporaryKey | None:
    """Return a token's key if the credentials contain its access key. Raises ExpiredToken."""
    key = parse_token(token)
    if key is None or key.access_key not in credentials:
        return None
    remaining_seconds = key.expires_at - time.time()
    if remaining_seconds <= 0:
        raise S3Error("ExpiredToken", "The provided token has expired. Get a new temporary key from STS.")
    if remaining_seconds > _REMAINING_SECONDS_MAX:
        why = "The token expires in more than a week, so a server's clock is or was wrong. Get a new key from STS."
        raise S3Error("ExpiredToken", why)
    return key


def _signer(signature: Signature | FormSignature, temporary: TemporaryKey | None) -> bytes:
    """Return the name of the user whose key has made a signature, or has made the key that did."""
    if temporary is not None and temporary.access_key == signature.access_key:
        return temporary.parent.encode()
    return signature.access_key.encode("latin-1")


def _key_that_signed(
    request: Request, signature: Signature | FormSignature, current: Key, temporary: TemporaryKey | None
) -> tuple[Key, ChunkVerifier | None]:
    """Return the current or overlapping key behind a signature, and what checks the chunks. Raises S3Error."""

    def verify(key: Key) -> tuple[Key, ChunkVerifier | None]:
        secret = key.secret if temporary is None else temporary.secret(key.secret)
        return key, signature.verify(request, secret)

    try:
        return verify(current)
    except S3Error as error:
        for old in current.old_keys:
            with suppress(S3Error):
                return verify(old)
        if temporary is not None and error.code == "SignatureDoesNotMatch":
            raise error.with_remark("A temporary key also fails like this once its parent's key is replaced.") from None
        raise


def _unknown_key(access_key: str, temporary: TemporaryKey | None) -> S3Error:
    if temporary is not None:
        why = "This temporary key is revoked, because its parent no longer has a key, or has expired."
    elif looks_temporary(access_key):
        why = (
            f"A temporary key needs its own, complete session token in {TOKEN_HEADER}, such as from AWS_SESSION_TOKEN."
        )
    else:
        why = (
            "No user with this name has a key, or the user has expired. "
            "An admin can check that with quintet-fs users, and generate a key with quintet-fs users key NAME."
        )
    shown = access_key.encode("latin-1").decode("utf-8", "replace")
    return S3Error("InvalidAccessKeyId", why, AWSAccessKeyId=shown)


def _claimed_user(request: Request, given: _GivenSignature, temporary: TemporaryKey | None) -> bytes:
    """Return the `_signer` of a request; empty if the signature is malformed or no user can have that name."""
    try:
        signature = given or signature_of(request, time.time())
        name: bytes = CLIENT.parse(_signer(signature, temporary))
    except (S3Error, LineError):
        return b""
    return name

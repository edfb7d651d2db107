"""Identifies a request's sender: by the cookie of the page's sign-in form, by ``Authorization``, or by a certificate.

The server process checks the token, with the ``auth`` of the line protocol. `page_cookie` explains the cookie, which
counts only together with the page's share. ``/set`` and ``/delete`` ignore it: the page never uses them.

A proxy with its own sign-in passes its ``Authorization`` on. So the cookie takes precedence, and a header that can't be
a user and a token is ignored.
"""

from __future__ import annotations

import asyncio
import json
from base64 import b64decode
from contextlib import suppress
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote_to_bytes

import attrs

from fileserver.client.errors import DeniedError
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest import idempotency, page_cookie
from fileserver.gateway.rest.arguments import path_of_url, stated_size
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.upstreams import Principal, Upstream, Upstreams
from fileserver.host.http.errors import Problem, problem_with
from fileserver.host.http.limits import REQUEST_SECONDS, UNAUTHENTICATED_BYTES_MAX
from fileserver.host.http.origins import CHANGING_GETS
from fileserver.model.errors import Reason
from fileserver.model.files import PATH_BYTES_MAX, Name
from fileserver.model.names import name_of
from fileserver.model.queries import GetStatus, MayWrite, SignIn
from fileserver.protocol.fields import CLIENT, NAME

_WRONG_TOKEN: Final = Reason.WRONG_TOKEN.text()
_SIGN_IN_BYTES_MAX: Final = 4096
_BASIC: Final = 'Basic realm="quintet", charset="UTF-8"'
_BEARER: Final = 'Bearer realm="quintet"'
_HOW: Final = "sign in with Authorization: Basic, with a user and a token, or Bearer <user>.<token>"


def _cookie_credentials(request: Request) -> SignIn | None:
    """Return the user and the token in the cookie, if there is one and it counts for this request."""
    if path_of_url(request) in CHANGING_GETS:
        return None
    with suppress(ValueError):
        if credentials := page_cookie.credentials_in(request):
            user, _, token = credentials.rpartition(b":")
            return _credentials(user, token)
    return None


def _header_credentials(request: Request) -> SignIn | None:
    """Return the user and the token in ``Authorization``, if there are any. Only names have colons or dots."""
    kind, _, value = request.headers.get("authorization", "").encode("latin-1").partition(b" ")
    with suppress(ValueError):
        if kind.lower() == b"basic":
            user, _, token = b64decode(value.strip(), validate=True).rpartition(b":")
            return _credentials(user, token)
        if kind.lower() == b"bearer":
            user, _, token = value.strip().rpartition(b".")
            return _credentials(user, token)
    return None


def _credentials(user: bytes, token: bytes) -> SignIn:
    """Return the request that signs in. Raise ValueError if they can't be a user and a token."""
    if not (user and token):
        raise ValueError("the user or the token is missing")
    try:
        user.decode()
    except UnicodeDecodeError:  # Python's own clients, for example, send Latin-1.
        user = user.decode("latin-1").encode()
    return SignIn(CLIENT.parse(user), NAME.parse(token))


def principal_of(request: Request) -> Principal:
    """Return the sender of a request."""
    sign_in = None
    if "cookie" in request.headers:
        sign_in = _cookie_credentials(request)
    if sign_in is None and "authorization" in request.headers:
        sign_in = _header_credentials(request)
    return Principal(request.address, request.certified_user, sign_in=sign_in)


async def admit_change(request: Request, upstream: Upstream, generation: int | None) -> None:
    """Raise DeniedError if the sender may write nothing, before the body is invited, awaited or charged.

    Asking costs a read barrier, so it is skipped for a small body that is already there. The server then denies the
    change itself, also without the log. A repeated request is admitted, since it has to get its first response.
    """
    headers = request.headers
    is_small = "transfer-encoding" not in headers and stated_size(headers) <= UNAUTHENTICATED_BYTES_MAX
    if is_small and (request.has_arrived or await request.arrives_soon()):
        return
    if await upstream.confirm_writer(generation):
        return
    if is_small and upstream.user() and path_of_url(request) == "/transaction":
        return  # A transaction of checks needs only a permission to read.
    subject = _subject_of(request)  # The audit log records the denial under this name.
    with upstream.auxiliary() as uncounted:
        if idempotency.HEADER in headers:
            await idempotency.require_receipt(uncounted, headers[idempotency.HEADER], subject)
        else:
            await uncounted.call(MayWrite(subject))


def _subject_of(request: Request) -> Name:
    """Return the file that a request is about, or else its URL's path."""
    path = unquote_to_bytes(request.raw_path)
    return name_of((path.removeprefix(b"/files/") or path)[:PATH_BYTES_MAX])


def _challenge(request: Request) -> str:
    """Return ``WWW-Authenticate``. Basic makes browsers prompt, which is right for a link but not for the page."""
    headers = request.headers
    mode = headers.get("sec-fetch-mode")  # Browsers leave it out over plain HTTP to another machine.
    if mode == "navigate" or (mode is None and "text/html" in headers.get("accept", "")):
        return _BASIC
    is_script = mode is not None or headers.get("user-agent", "").startswith("Mozilla/")
    return _BEARER if is_script else f"{_BEARER}, {_BASIC}"  # wget and urllib send a token only when asked for Basic.


def _unauthorized(request: Request, detail: str, reason: Reason = Reason.SIGN_IN_FIRST) -> Problem:
    """Return the problem of a client that has to sign in."""
    request.is_unauthenticated = True
    headers = {"WWW-Authenticate": _challenge(request)}
    if _cookie_credentials(request):
        headers |= page_cookie.deletion(request)
    return Problem(HTTPStatus.UNAUTHORIZED, detail, headers, reason=reason)


def sign_in_needed(request: Request) -> Problem:
    """Return the refusal for an unauthenticated external client that asks for the cluster's details."""
    if principal_of(request).sign_in:
        return _unauthorized(request, _WRONG_TOKEN, Reason.WRONG_TOKEN)
    return _unauthorized(request, f"through a proxy or from a public address, this is only for users; {_HOW}")


def _uses_https(request: Request) -> bool:
    """Return whether the browser does, perhaps only as far as a proxy. A client that lies only restricts its cookie."""
    headers = request.headers
    return (
        request.is_encrypted
        or headers.get("origin", "").startswith("https://")
        or headers.get("x-forwarded-proto", "").lower().startswith("https")
        or "proto=https" in headers.get("forwarded", "").partition(",")[0].lower().replace('"', "")
    )


async def _form_credentials(request: Request) -> SignIn:
    """Receive the user and the token of the sign-in form. Raises Problem."""
    if int(request.headers.get("content-length", _SIGN_IN_BYTES_MAX + 1)) > _SIGN_IN_BYTES_MAX:
        why = f"the body must have a Content-Length of at most {_SIGN_IN_BYTES_MAX}"
        raise Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, why)
    body = b""
    try:
        async with asyncio.timeout(REQUEST_SECONDS):
            while piece := await request.receive():
                body += piece
        given = json.loads(body)
        return _credentials(given["user"].strip().encode(), given["token"].strip().encode())
    except TimeoutError:
        raise Problem(HTTPStatus.REQUEST_TIMEOUT, f"the body didn't arrive within {REQUEST_SECONDS:g} s") from None
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        raise Problem(HTTPStatus.BAD_REQUEST, 'the body must be like {"user": "anna", "token": "..."}') from None


@attrs.frozen
class Authenticator:
    """Answers ``/session``, where the web page's user signs in and out, and explains why a request is denied."""

    _upstreams: Upstreams

    async def problem_for(self, error: DeniedError, request: Request) -> Problem:
        """Return 401 if signing in can help, and else 403."""
        principal = principal_of(request)
        if not (principal.sign_in or principal.certified_user):
            why = f"this needs a permission; {_HOW}; signing in on the page doesn't count outside the page"
            return _unauthorized(request, why)
        if error.reason in (Reason.WRONG_TOKEN, Reason.USER_EXPIRED):
            return _unauthorized(request, error.reason.text(), error.reason)
        if principal.sign_in and (refusal := await self._sign_in_refusal(principal)):
            return _unauthorized(request, refusal.text(), refusal)
        why = "this needs a permission that you don't have; ask an admin"
        return Problem(HTTPStatus.FORBIDDEN, why, reason=error.reason)

    async def describe(self, request: Request, _upstream: Upstream) -> Response:
        """Answer a GET."""
        principal = principal_of(request)
        signed_in = None
        if principal.sign_in and not await self._sign_in_refusal(principal):
            signed_in = principal.sign_in
        user = signed_in.name if signed_in else principal.certified_user
        can_sign_out = bool(signed_in and _cookie_credentials(request))  # Browsers keep the other credentials.
        return json_response(
            {"user": user.decode("utf-8", "replace") or None, "can_sign_out": can_sign_out}, "no-store"
        )

    async def sign_in(self, request: Request, _upstream: Upstream) -> Response:
        """Answer a POST."""
        request.is_unauthenticated = True
        given = await _form_credentials(request)
        if refusal := await self._sign_in_refusal(principal_of(request)._replace(sign_in=given)):
            raise problem_with(HTTPStatus.UNAUTHORIZED, refusal, headers={"WWW-Authenticate": _BEARER})
        headers = page_cookie.issue(b"%b:%b" % (given.name, given.token), is_secure=_uses_https(request))
        return Response(HTTPStatus.NO_CONTENT, headers)

    async def sign_out(self, request: Request, _upstream: Upstream) -> Response:
        """Answer a DELETE."""
        return Response(HTTPStatus.NO_CONTENT, page_cookie.deletion(request))

    async def _sign_in_refusal(self, principal: Principal) -> Reason | None:
        """Sign in anew, since the token may have been replaced after the sender's connections were made."""
        try:
            with self._upstreams.open(principal, is_fresh=True) as upstream:
                await upstream.call(GetStatus())
        except DeniedError as error:
            return Reason.USER_EXPIRED if error.reason is Reason.USER_EXPIRED else Reason.WRONG_TOKEN
        return None

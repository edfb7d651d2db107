"""Who sends a request: by the cookie that the web page's sign-in form sets, by ``Authorization``, or by a certificate.

The server process checks the token, with the ``auth`` of the line protocol. The cookie has the token itself, so it
works with every server and after a restart. Scripts can't read it, and browsers don't send it with requests of other
sites.

A proxy with its own sign-in passes its ``Authorization`` on. So the cookie takes precedence, and a header that can't be
a user and a token is ignored.
"""

from __future__ import annotations

import json
from base64 import b64decode, urlsafe_b64decode, urlsafe_b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from typing import Final

import attrs
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from fileserver.gateway.http_connection import CERTIFIED_USER
from fileserver.gateway.line_client import LineClient, LineConnection, Refused, Requester
from fileserver.gateway.rest.problems import Problem
from fileserver.gateway.rest.uploads import Limits, arriving
from fileserver.model.errors import Denied, Reason
from fileserver.protocol.fields import CLIENT, NAME

COOKIE: Final = "quintet-user"
_WRONG_TOKEN: Final = Reason.WRONG_TOKEN.value
_SIGN_IN_BYTES_MAX: Final = 4096
_SIGN_IN_SILENCE_SECONDS: Final = 10.0
# Without a Path, the cookie is for the folder of /session. Other applications behind the same proxy don't get it.
_ATTRIBUTES: Final = "HttpOnly; SameSite=strict"
_NO_COOKIE: Final = f'{COOKIE}=""; Max-Age=0; {_ATTRIBUTES}'
_BASIC: Final = 'Basic realm="quintet", charset="UTF-8"'
_BEARER: Final = 'Bearer realm="quintet"'
_HOW: Final = (
    "sign in with Authorization: Basic, with a user and a token, or Bearer <user>.<token>, or on the page at /"
)


def _cookie_credentials(request: Request) -> bytes:
    """Return the user and the token in the cookie; empty if they are missing.

    Starlette would unquote all cookies, which takes quadratic time before Python 3.11.10.
    """
    for cookie in ";".join(request.headers.getlist("cookie")).split(";"):
        name, _, value = cookie.strip().partition("=")
        if name == COOKIE:
            with suppress(ValueError):
                return _joined(*urlsafe_b64decode(value.strip('"')).rpartition(b":")[::2])
    return b""


def _header_credentials(request: Request) -> bytes:
    """Return the user and the token in ``Authorization``; empty if it is missing. Only names have colons or dots."""
    kind, _, value = request.headers.get("authorization", "").encode("latin-1").partition(b" ")
    with suppress(ValueError):
        if kind.lower() == b"basic":
            return _joined(*b64decode(value.strip(), validate=True).rpartition(b":")[::2])
        if kind.lower() == b"bearer":
            return _joined(*value.strip().rpartition(b".")[::2])
    return b""


def _joined(user: bytes, token: bytes) -> bytes:
    """Return both with a space in between. Raise ValueError if they can't be a user and a token."""
    if not (user and token):
        raise ValueError("the user or the token is missing")
    try:
        user.decode()
    except UnicodeDecodeError:  # Python's own clients, for example, send Latin-1.
        user = user.decode("latin-1").encode()
    return b"%b %b" % (CLIENT.parse(user), NAME.parse(token))


def requester_of(request: Request) -> Requester:
    """Return who sends a request."""
    address = "" if request.client is None else request.client.host
    credentials = _cookie_credentials(request) or _header_credentials(request)
    return Requester(address, request.scope["state"].get(CERTIFIED_USER, b""), credentials)


def _challenge(request: Request) -> str:
    """Return ``WWW-Authenticate``. Basic makes browsers prompt, which is right for a link but not for the page."""
    headers = request.headers
    mode = headers.get("sec-fetch-mode")  # Browsers leave it out over plain HTTP to another machine.
    if mode == "navigate" or (mode is None and "text/html" in headers.get("accept", "")):
        return _BASIC
    is_script = mode is not None or headers.get("user-agent", "").startswith("Mozilla/")
    return _BEARER if is_script else f"{_BEARER}, {_BASIC}"  # wget and urllib send a token only when asked for Basic.


def _unauthorized(request: Request, detail: str) -> Problem:
    """Return the problem of a client that has to sign in."""
    headers = {"WWW-Authenticate": _challenge(request)}
    if _cookie_credentials(request):
        headers["Set-Cookie"] = _NO_COOKIE  # It would hide what the user types into the browser's prompt.
    return Problem(HTTPStatus.UNAUTHORIZED, detail, headers)


async def _has_right_token(client: LineClient, requester: Requester) -> bool:
    try:
        await client.check_credentials(requester)
    except Refused as refusal:
        if not isinstance(refusal.error, Denied):
            raise
        return False
    return True


@asynccontextmanager
async def signed_in(client: LineClient, request: Request) -> AsyncIterator[LineConnection]:
    """Lend a connection with the permissions of a request's sender, and turn `Denied` into 401 or 403."""
    requester = requester_of(request)
    is_connected = False
    try:
        async with client.connection(requester) as server:
            is_connected = True
            yield server
    except Refused as refusal:
        if not isinstance(refusal.error, Denied):
            raise
        if not (requester.credentials or requester.certified_user):
            raise _unauthorized(request, f"this needs a permission; {_HOW}") from None
        if not is_connected or (requester.credentials and not await _has_right_token(client, requester)):
            raise _unauthorized(request, _WRONG_TOKEN) from None
        raise Problem(HTTPStatus.FORBIDDEN, "this needs a permission that you don't have; ask an admin") from None


def _uses_https(request: Request) -> bool:
    """Return whether the browser does, perhaps only as far as a proxy. A client that lies only restricts its cookie."""
    headers = request.headers
    return (
        request.scope["scheme"] == "https"
        or headers.get("origin", "").startswith("https://")
        or headers.get("x-forwarded-proto", "").lower().startswith("https")
        or "proto=https" in headers.get("forwarded", "").partition(",")[0].lower().replace('"', "")
    )


async def _form_credentials(request: Request, limits: Limits) -> bytes:
    """Receive the user and the token of the sign-in form. Raises Problem."""
    why = f"the body must have a Content-Length of at most {_SIGN_IN_BYTES_MAX}"
    size = int(request.headers.get("content-length", _SIGN_IN_BYTES_MAX + 1))
    if size > _SIGN_IN_BYTES_MAX or "transfer-encoding" in request.headers:  # The latter overrides Content-Length.
        raise Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, why)
    chunks = arriving(request, min(limits.silence_seconds, _SIGN_IN_SILENCE_SECONDS))
    body = b"".join([chunk async for chunk in chunks])
    try:
        given = json.loads(body)
        return _joined(given["user"].strip().encode(), given["token"].strip().encode())
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        raise Problem(HTTPStatus.BAD_REQUEST, 'the body must be like {"user": "anna", "token": "..."}') from None


def session_route(client: LineClient, limits: Limits) -> Route:
    """Return the route that signs the web page's user in and out."""

    async def describe(request: Request) -> Response:
        requester = requester_of(request)
        is_signed_in = bool(requester.credentials) and await _has_right_token(client, requester)
        user = requester.credentials.partition(b" ")[0] if is_signed_in else requester.certified_user
        can_sign_out = is_signed_in and bool(_cookie_credentials(request))  # Browsers keep the others.
        session = {"user": user.decode("utf-8", "replace") or None, "can_sign_out": can_sign_out}
        return JSONResponse(session, headers={"Cache-Control": "no-store"})

    async def sign_in(request: Request) -> Response:
        credentials = await _form_credentials(request, limits)
        if not await _has_right_token(client, attrs.evolve(requester_of(request), credentials=credentials)):
            raise Problem(HTTPStatus.UNAUTHORIZED, _WRONG_TOKEN, {"WWW-Authenticate": _BEARER})
        value = urlsafe_b64encode(credentials.replace(b" ", b":")).decode()
        cookie = f"{COOKIE}={value}; {_ATTRIBUTES}{'; Secure' * _uses_https(request)}"
        return Response(status_code=HTTPStatus.NO_CONTENT, headers={"Set-Cookie": cookie})

    async def session(request: Request) -> Response:
        if request.method == "DELETE":
            return Response(status_code=HTTPStatus.NO_CONTENT, headers={"Set-Cookie": _NO_COOKIE})
        return await (sign_in if request.method == "POST" else describe)(request)

    return Route("/session", session, methods=["GET", "POST", "DELETE"])

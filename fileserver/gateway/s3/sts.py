"""STS's GetCallerIdentity, which tools such as Terragrunt and OpenTofu call before they use a bucket.

STS has its own protocol: the action is a parameter in a form or in the query, and errors are an ``ErrorResponse``.
"""

from __future__ import annotations

import asyncio
import re
from typing import Final
from urllib.parse import parse_qsl

from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.authentication import Authenticator
from fileserver.gateway.s3.errors import S3Error, new_request_id
from fileserver.gateway.s3.policies import ACCOUNT
from fileserver.gateway.s3.signatures import is_signed
from fileserver.host.process.programs import as_typed
from fileserver.model.access.users import ANYONE
from fileserver.model.queries import ListFiles

_NAMESPACE: Final = "https://sts.amazonaws.com/doc/2011-06-15/"
_ACTION: Final = "GetCallerIdentity"
_BODY_BYTES_MAX: Final = 8 * 1024
_SERVER_ERRORS: Final = (500, 503)
_has_action: Final = re.compile(rb"(?:^|&)Action=").search


def is_for_sts(request: Request) -> bool:
    """Return whether a request uses STS's protocol, as those for IAM do too."""
    if request.raw_path != b"/" or request.bucket_in_host or request.method not in ("GET", "POST"):
        return False
    if _has_action(request.raw_query):
        return True
    content_type = request.headers.get("content-type", "").lower()
    return request.method == "POST" and content_type.startswith("application/x-www-form-urlencoded")


async def answer(request: Request, authenticator: Authenticator, body_seconds: float) -> Response:
    """Answer GetCallerIdentity. Raises S3Error and ClientError."""
    request.is_unauthenticated = True
    body = await _receive_body(request, body_seconds)
    parameters = dict(parse_qsl((request.raw_query + b"&" + body).decode("latin-1")))
    action = parameters.get("Action", "")
    if action != _ACTION:
        advice = as_typed("There are no roles or temporary keys: create a user's key with bin/fs users key NAME.")
        raise S3Error("NotImplemented", f"The action {action[:64]!r} isn't supported, only {_ACTION}. {advice}")
    user = await _caller(request, body, authenticator)
    identity = xml.fields(Arn=f"arn:aws:iam::{ACCOUNT}:user/{user}", UserId=user, Account=ACCOUNT)
    metadata = xml.element("ResponseMetadata", xml.field("RequestId", new_request_id()))
    return _response(200, f"{_ACTION}Response", xml.element(f"{_ACTION}Result", identity), metadata)


def error_response(error: S3Error) -> Response:
    """Report an error so that clients of STS can show its message."""
    culprit = "Receiver" if error.status in _SERVER_ERRORS else "Sender"
    details = xml.element("Error", xml.fields(Type=culprit, Code=error.code, Message=error.message))
    response = _response(error.status, "ErrorResponse", details, xml.field("RequestId", new_request_id()))
    response.headers.update(error.headers)
    return response


async def _receive_body(request: Request, seconds: float) -> bytes:
    """Limit the size and the time, because the sender is known only afterwards."""
    body = b""
    try:
        async with asyncio.timeout(seconds):
            while piece := await request.receive():
                body += piece
                if len(body) > _BODY_BYTES_MAX:
                    why = f"A request to STS is limited to {_BODY_BYTES_MAX} bytes. Only {_ACTION} is supported."
                    raise S3Error("MaxMessageLengthExceeded", why)
    except TimeoutError:
        raise S3Error("RequestTimeout", f"A request to STS must arrive within {seconds:g} seconds.") from None
    return body


async def _caller(request: Request, body: bytes, authenticator: Authenticator) -> str:
    sender = await authenticator.authenticate_sts(request, body)
    request.cleanups.append(sender.upstream.close)
    request.user = sender.upstream.user
    if request.is_from_other_site and not sender.user:
        raise S3Error("AccessDenied", "Access Denied: a request from another site needs a user's signature.")
    if not is_signed(request):
        await sender.upstream.call(ListFiles(b"", limit=1))  # This denies a sender without any permission.
    return sender.user or ANYONE.decode()


def _response(status: int, root: str, *children: str) -> Response:
    return Response(status, {"Content-Type": "text/xml"}, xml.document(root, *children, namespace=_NAMESPACE))

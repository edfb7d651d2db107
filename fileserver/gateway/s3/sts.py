"""STS: issues temporary keys, and answers GetCallerIdentity, which tools such as OpenTofu call first.

STS has its own protocol: the action is a parameter in a form or in the query, and errors are an ``ErrorResponse``.
"""

from __future__ import annotations

import asyncio
import math
import re
import secrets
import time
from typing import Final
from urllib.parse import parse_qsl

from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.authentication import Authenticator, Requester
from fileserver.gateway.s3.errors import S3Error, new_request_id
from fileserver.gateway.s3.policies import ACCOUNT
from fileserver.gateway.s3.session_policies import parse_session_policy
from fileserver.gateway.s3.signatures import is_signed
from fileserver.gateway.s3.temporary_keys import DURATION_SECONDS_MAX, new_key
from fileserver.model.access.users import ANYONE
from fileserver.model.queries import ListFiles

_NAMESPACE: Final = "https://sts.amazonaws.com/doc/2011-06-15/"
_IDENTITY: Final = "GetCallerIdentity"
_ACTIONS: Final = (_IDENTITY, "AssumeRole", "GetFederationToken", "GetSessionToken")
_BODY_BYTES_MAX: Final = 64 * 1024
"""A policy's character can take twelve bytes in a form."""
_DEFAULT_SECONDS: Final = 3600
_UNSUPPORTED: Final = {
    "policyarns": "PolicyArns isn't supported, since there are no managed policies. Pass the statements as Policy.",
    "serialnumber": "SerialNumber isn't supported, since there is no MFA.",
    "tokencode": "TokenCode isn't supported, since there is no MFA.",
}
"""Ignoring these would issue a key that is stronger than its requester believes."""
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
    """Answer a request to STS. Raises S3Error and ClientError."""
    request.is_unauthenticated = True
    body = await _receive_body(request, body_seconds)
    parameters = _parse_parameters(request.raw_query + b"&" + body)
    action = parameters.get("action", "")
    if action not in _ACTIONS:
        advice = "There are no roles or web identities: create a user's key with quintet-fs users key NAME."
        raise S3Error(
            "NotImplemented", f"The action {action[:64]!r} isn't supported, only {', '.join(_ACTIONS)}. {advice}"
        )
    sender = await _caller(request, body, authenticator)
    user = sender.user or ANYONE.decode()
    if action == _IDENTITY:
        result = xml.fields(Arn=f"arn:aws:iam::{ACCOUNT}:user/{user}", UserId=user, Account=ACCOUNT)
    else:
        result = _issue_key(sender, user, parameters) + _describe_session(action, user, parameters)
    metadata = xml.element("ResponseMetadata", xml.field("RequestId", new_request_id()))
    return _response(200, f"{action}Response", xml.element(f"{action}Result", result), metadata)


def _parse_parameters(encoded: bytes) -> dict[str, str]:
    """Return the parameters by lower-case name, so that a policy is never missed for its spelling."""
    try:
        pairs = parse_qsl(encoded.decode(), keep_blank_values=True, errors="strict")
    except UnicodeError:
        raise S3Error("ValidationError", "The parameters must be percent-encoded UTF-8.") from None
    parameters: dict[str, str] = {}
    for name, value in pairs:
        if parameters.setdefault(name.lower(), value) != value:
            raise S3Error("ValidationError", f"The parameter {name[:64]!a} is given twice, with different values.")
    return parameters


def _issue_key(sender: Requester, parent: str, parameters: dict[str, str]) -> str:
    """Return the element with a new temporary key."""
    if sender.is_temporary:
        raise S3Error("AccessDenied", "Access Denied: a temporary key can't get another. Sign with its parent's key.")
    if sender.secret is None:
        raise S3Error("AccessDenied", "Access Denied: sign with a user's key, from quintet-fs users key NAME.")
    for name, value in parameters.items():
        why = _UNSUPPORTED.get(name.partition(".")[0])
        if why and value:  # An empty list is sent as an empty value.
            raise S3Error("NotImplemented", why)
    policy = parameters.get("policy")
    if policy is not None:
        parse_session_policy(policy)

    expires_at = math.ceil(time.time()) + _duration_seconds(parameters)
    key = new_key(parent, expires_at, policy, secrets.token_bytes(8))
    credentials = xml.fields(
        AccessKeyId=key.access_key,
        SecretAccessKey=key.secret(sender.secret).decode(),
        SessionToken=key.token,
        Expiration=time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(expires_at)),
    )
    return xml.element("Credentials", credentials)


def _duration_seconds(parameters: dict[str, str]) -> int:
    text = parameters.get("durationseconds", str(_DEFAULT_SECONDS))
    if not (re.fullmatch("[0-9]{1,9}", text) and 1 <= int(text) <= DURATION_SECONDS_MAX):
        why = f"DurationSeconds must be from 1 to {DURATION_SECONDS_MAX}, which is a week, not {text[:20]!a}."
        raise S3Error("ValidationError", why)
    return int(text)


def _describe_session(action: str, parent: str, parameters: dict[str, str]) -> str:
    """Return Amazon's element for the new identity. The names mean nothing here, but some clients require them."""
    if action == "AssumeRole":
        session = parameters.get("rolesessionname") or "session"
        arn = f"arn:aws:sts::{ACCOUNT}:assumed-role/{parent}/{session}"
        return xml.element("AssumedRoleUser", xml.fields(Arn=arn, AssumedRoleId=f"{parent}:{session}"))
    if action == "GetFederationToken":
        name = parameters.get("name") or parent
        arn = f"arn:aws:sts::{ACCOUNT}:federated-user/{name}"
        return xml.element("FederatedUser", xml.fields(Arn=arn, FederatedUserId=f"{ACCOUNT}:{name}"))
    return ""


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
                    why = f"A request to STS is limited to {_BODY_BYTES_MAX} bytes."
                    raise S3Error("MaxMessageLengthExceeded", why)
    except TimeoutError:
        raise S3Error("RequestTimeout", f"A request to STS must arrive within {seconds:g} seconds.") from None
    return body


async def _caller(request: Request, body: bytes, authenticator: Authenticator) -> Requester:
    sender = await authenticator.authenticate_sts(request, body)
    request.cleanups.append(sender.upstream.close)
    request.user = sender.upstream.user
    if request.is_from_other_site and not sender.user:
        raise S3Error("AccessDenied", "Access Denied: a request from another site needs a user's signature.")
    if not is_signed(request):
        await sender.upstream.call(ListFiles(b"", limit=1))  # This denies a sender without any permission.
    return sender


def _response(status: int, root: str, *children: str) -> Response:
    return Response(
        status,
        {"Content-Type": "text/xml", "Cache-Control": "no-store"},
        xml.document(root, *children, namespace=_NAMESPACE),
    )

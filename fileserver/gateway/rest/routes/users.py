"""``/users``: what ``bin/fs users`` does. The store decides who may do it, and writes the audit log."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import unquote_to_bytes

from fileserver.client.access.expiries import NEVER, Expiry, parse_expiry
from fileserver.client.access.own_rights import rights_of
from fileserver.client.access.provisioning import Plan, plan_permissions
from fileserver.client.access.user_listing import list_users
from fileserver.client.access.users import ANYONE_HAS_NO_SECRET, AsyncUsers, explicit_permissions, revoke_secrets
from fileserver.client.arguments import encode_any_name, encode_client
from fileserver.client.errors import BadRequestError, DataLossError
from fileserver.client.session import status_in
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest import bodies
from fileserver.gateway.rest.arguments import own_host, parameters, switch
from fileserver.gateway.rest.request_rules import PLACEHOLDERS
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.s3.api.buckets import REGION
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem, problem_with
from fileserver.model.access.users import ANYONE, LEVELS, Permission
from fileserver.model.errors import Reason
from fileserver.model.queries import GetStatus
from fileserver.model.s3.links import Endpoint
from fileserver.model.versions import FIRST_USER_SHUTS_OUT_SINCE

_ROUTE: Final = "/users/*"
_FIELDS: Final = {level.decode(): level for level in LEVELS}
_EXAMPLE: Final = '{"read": ["conf/"], "write": ["logs/"], "admin": []}'
_ATTEMPTS: Final = 4
_STILL_OPEN: Final = "everybody can still read and write all files without signing in, until you remove the user anyone"


def route_of(request: Request) -> str:
    """Return the route of a path below ``/users/``. A slash in a name is percent-encoded, so it begins no action."""
    _, first, *below = request.raw_path.decode("latin-1").split("/")
    return "/".join([_ROUTE, *below[1:]]) if first == "users" else ""


async def list_all(request: Request, upstream: Upstream) -> Response:
    """List the users that the sender may manage, and the sender."""
    parameters(request)
    listing = await list_users(upstream)
    return json_response({"users": listing.as_json()}, "no-store")


async def put(request: Request, upstream: Upstream) -> Response:
    """Create a user, or replace its permissions and its expiry."""
    name = _name(request)
    must_exist = _must_exist(request)
    typed, expiry = await _receive_settings(request)
    permissions = None if typed is None else await explicit_permissions(upstream, name, typed)
    if permissions is None and must_exist is False:
        raise Problem(HTTPStatus.BAD_REQUEST, f"a new user needs at least one of the lists in {_EXAMPLE}")
    plan = await _set_permissions(upstream, name, permissions, expiry, must_exist)
    warnings = [*plan.warnings]
    if (
        plan.adds_first_user
        and status_in(await upstream.call(GetStatus())).cluster_version < FIRST_USER_SHUTS_OUT_SINCE
    ):
        warnings.append(_STILL_OPEN)
    token = {"token": plan.new_token} if plan.new_token else {}
    response = json_response({**token, "warnings": warnings}, "no-store")
    if plan.adds_user:
        response.status = HTTPStatus.CREATED
    return response


async def remove(request: Request, upstream: Upstream) -> Response:
    """Remove a user."""
    await AsyncUsers(upstream).remove(_name(request))
    return Response(HTTPStatus.NO_CONTENT, {})


async def new_token(request: Request, upstream: Upstream) -> Response:
    """Replace a user's token."""
    name = _name_with_secrets(request)
    return json_response({"token": await AsyncUsers(upstream).new_token(name)}, "no-store")


async def new_key(request: Request, upstream: Upstream) -> Response:
    """Replace a user's S3 key, and return it with the other settings of an S3 client."""
    name = _name_with_secrets(request)
    s3_url = status_in(await upstream.call(GetStatus())).s3_url  # Asked first, so that its failure loses no key.
    endpoint = None if s3_url is None else str(Endpoint.parse(s3_url).seen_from(own_host(request)))
    key = await AsyncUsers(upstream).new_key(name)
    settings = {"access_key": name, "endpoint": endpoint, "region": REGION, "addressing_style": "path"}
    return json_response({"key": key, **settings}, "no-store")


async def revoke(request: Request, upstream: Upstream) -> Response:
    """Revoke all of a user's secrets, or all but the token."""
    name = _name(request, "keys", "allow_loss")
    given = parameters(request, "keys", "allow_loss")
    only_keys = await _receive_keys(request) or switch(given, "keys")
    is_own = not only_keys and name == (await rights_of(upstream))["user"]
    if is_own and not switch(given, "allow_loss"):
        raise DataLossError("this revokes your own token, so another admin would have to let you back in", [])
    await revoke_secrets(upstream, name, with_token=not only_keys, is_own=is_own)
    return Response(HTTPStatus.NO_CONTENT, {})


async def _receive_keys(request: Request) -> bool:
    """Return the field ``keys`` of the body, where it can be instead of in the URL."""
    body = await bodies.receive(request, sys.maxsize)
    if body.content.strip() in PLACEHOLDERS:
        return False
    keys = _fields(body.content, ("keys",), '{"keys": true}')["keys"]
    if type(keys) is not bool:
        raise Problem(HTTPStatus.BAD_REQUEST, "keys must be true or false")
    return keys


def _name(request: Request, *known: str) -> str:
    """Return the user in the URL, which takes only the ``known`` parameters. Raises Problem."""
    parameters(request, *known)
    name = unquote_to_bytes(request.raw_path.split(b"/")[2])
    if name in (b"", b"*"):  # The store takes these for all users.
        raise Problem(HTTPStatus.BAD_REQUEST, "name one user in the URL, as in /users/anna")
    return encode_client(name).decode()


def _name_with_secrets(request: Request) -> str:
    name = _name(request)
    if name.encode() == ANYONE:
        raise Problem(HTTPStatus.BAD_REQUEST, ANYONE_HAS_NO_SECRET)
    return name


def _must_exist(request: Request) -> bool | None:
    """Return whether the conditions require an existing user or a new one; None without a condition."""
    conditions = {name: request.headers[name] for name in ("if-match", "if-none-match") if name in request.headers}
    if not conditions:
        return None
    if [*conditions.values()] != ["*"]:
        why = "users have no ETag; send either If-None-Match: * to only create one, or If-Match: * to only change one"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    return "if-match" in conditions


async def _set_permissions(
    upstream: Upstream,
    name: str,
    permissions: tuple[Permission, ...] | None,
    expiry: Expiry | None,
    must_exist: bool | None,
) -> Plan:
    """Plan the change and make it. Plan again if another client has added or removed the user in between."""
    exists = must_exist
    for _ in range(_ATTEMPTS):
        plan = await plan_permissions(upstream, name, permissions, expiry, exists=exists)
        try:
            for command in plan.commands:
                await upstream.change(command)
        except BadRequestError as error:
            if error.reason is Reason.NO_ADMIN and plan.adds_first_user:
                why = 'the first user has to be an admin of all files, other than anyone: send {"admin": [""]}'
                raise Problem(HTTPStatus.CONFLICT, why, reason=error.reason) from None
            if error.reason not in (Reason.USER_EXISTS, Reason.NO_USER):
                raise
            if must_exist is not None:
                raise problem_with(HTTPStatus.PRECONDITION_FAILED, error.reason) from None
            if permissions is None:  # An expiry alone creates no user.
                raise
            exists = error.reason is Reason.USER_EXISTS
        else:
            return plan
    raise Problem(HTTPStatus.CONFLICT, f"nothing was changed: other clients keep adding and removing {name}; try again")


async def _receive_settings(request: Request) -> tuple[tuple[Permission, ...] | None, Expiry | None]:
    """Return the permissions and the expiry in the body, each None if it is missing. Raises Problem."""
    body = await bodies.receive(request, sys.maxsize)
    if body.rest is not None:
        why = f"a user's permissions are limited to {bodies.SMALL_BYTES_MAX} bytes; grant fewer, shorter prefixes"
        raise Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, why)
    fields = _fields(body.content, (*_FIELDS, "expires"), _EXAMPLE)
    expiry = _expiry(fields.pop("expires")) if "expires" in fields else None
    permissions = [(_FIELDS[field], prefix) for field, value in fields.items() for prefix in _prefixes(field, value)]
    return tuple(dict.fromkeys(permissions)) if fields else None, expiry


def _fields(body: bytes, known: Sequence[str], example: str) -> dict[str, Any]:
    try:
        pairs = json.loads(body.decode("utf-8-sig"), object_pairs_hook=tuple)  # Pairs reveal a repeated field.
    except (ValueError, RecursionError):
        pairs = None
    if type(pairs) is not tuple or not pairs:
        raise Problem(HTTPStatus.BAD_REQUEST, f"the body must be JSON with at least one of the fields in {example}")
    fields = {}
    for field, value in pairs:
        if field not in known:
            why = f"unknown field {field[:50]!a}; the fields here are: {', '.join(known)}"
            raise Problem(HTTPStatus.BAD_REQUEST, why)
        if field in fields:
            raise Problem(HTTPStatus.BAD_REQUEST, f"the field {field} is there twice")
        fields[field] = value
    return fields


def _expiry(value: Any) -> Expiry:
    if value is None:  # GET /users shows null for a user who doesn't expire.
        return NEVER
    if type(value) is not str:
        raise Problem(
            HTTPStatus.BAD_REQUEST, 'expires must be a string such as "2030-06-30T00:00:00Z" or "90d", or null'
        )
    return parse_expiry(value)


def _prefixes(field: str, value: Any) -> list[bytes]:
    if type(value) is not list or not all(type(each) is str for each in value):
        raise Problem(HTTPStatus.BAD_REQUEST, f"{field} must be a list of prefixes, as in {_EXAMPLE}")
    return [encode_any_name(each) if each else b"" for each in value]  # Prefixes are names, as in GET /users.

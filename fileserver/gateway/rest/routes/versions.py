"""``/versions``, ``/deleted`` and ``/revert``: listing, purging and bringing back kept versions.

These are routes of their own, not parameters of ``/files``. So a client or proxy that drops or misspells a parameter
never writes or deletes a file instead.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Final

from fileserver.client.errors import ClientError, GoneError, NoSuchFileError, describe_missing_version
from fileserver.client.file_revert import describe_files, revert_version
from fileserver.client.history.past import AnySession
from fileserver.client.history.purging import purge_fully
from fileserver.client.history.transactions import describe_rounding
from fileserver.client.session import versions_in
from fileserver.client.undo.inverse import find_transaction
from fileserver.client.undo.planning import MAY_BE_ONLY_COPY, UndoPlan
from fileserver.client.undo.reverting import RevertPlan, revert_all
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.listing_slots import wait_to_list
from fileserver.gateway.rest import keyed_versions
from fileserver.gateway.rest.arguments import (
    Prefix,
    author,
    checked_name,
    compared_path,
    file_and_parameters,
    number,
    parameters,
    switch,
)
from fileserver.gateway.rest.idempotency import KeyedUpstream, announce
from fileserver.gateway.rest.instants import Past, date_us_in, describe, describe_unknown, skips_unknown
from fileserver.gateway.rest.long_work import in_thread
from fileserver.gateway.rest.outcomes import Outcome, Shape
from fileserver.gateway.rest.preconditions import is_conditional_change
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.rest.routes.files import look
from fileserver.gateway.rest.undo_session import TooManyFiles, UndoSession, describe_inverses
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.commands import ANY_VERSION, Purge
from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.kept import Instant, Version
from fileserver.model.names import name_of, path_of, stored_name, text_of
from fileserver.model.queries import ListAllVersions, ListVersions
from fileserver.protocol.details import encode_version, fate_as_json

LISTED_MAX: Final = 1000
_PATTERNS_MAX: Final = 32
_PATTERN_BYTES_MAX: Final = 256
"""No other thread runs during a match, whose time grows with the length of the pattern."""


async def list_versions(request: Request, upstream: Upstream) -> Response:
    """List the versions of a file, newest first."""
    name, given = file_and_parameters(request, "before", "limit", route=b"/versions/")
    before = number(given, "before")
    limit = _limit(given)
    query = ListVersions(name, limit + 1, VERSION_MAX if before is None else before)
    try:
        await wait_to_list(request, upstream, query)
        found = versions_in(await upstream.call(query))
    except NoSuchFileError:
        found = []
    return _page("versions", found[:limit], found[limit - 1].file.version if len(found) > limit else None)


async def list_deleted(request: Request, upstream: Upstream) -> Response:
    """List the newest kept version of each file that doesn't exist, by path."""
    given = parameters(request, "prefix", "after", "limit")
    prefix = Prefix.parse(given)
    limit = _limit(given)
    after = compared_path(stored_name(given.get("after", b"")))
    # `after` itself may be in the list, and one more entry tells whether there is a next page.
    query = ListAllVersions(limit + 2, only_deleted=True, prefix=prefix.stem, start=name_of(max(prefix.path, after)))
    await wait_to_list(request, upstream, query)
    listed = versions_in(await upstream.call(query))
    found = [each for each in listed if path_of(each.name) > after and prefix.selects(each.name)]
    return _page("files", found[:limit], found[limit - 1].name.decode() if len(found) > limit else None)


def _limit(given: Mapping[str, bytes]) -> int:
    return min(number(given, "limit") or LISTED_MAX, LISTED_MAX)


def _page(key: str, versions: list[Version], following: int | str | None) -> Response:
    """Return versions as the line protocol has them. The client's parser has made their times relative to 0."""
    items = [json.loads(encode_version(each, 0)) | fate_as_json(each.fate) for each in versions]
    return json_response({key: items, "next": following}, "no-cache")


async def revert_file(request: Request, upstream: Upstream) -> Response:
    """Give a file the content and attributes of an earlier version."""
    name, given = file_and_parameters(request, "version", "allow_loss", route=b"/revert/")
    if (version := number(given, "version")) is None:
        raise Problem(HTTPStatus.BAD_REQUEST, "the parameter version is missing; /versions/<path> lists the versions")
    upstream.author = author(request)
    allows_loss = switch(given, "allow_loss")
    required = None
    if is_conditional_change(request.headers):
        _, required = await look(request, upstream, name)
    announce(upstream, Outcome(Shape.FILE_REVERTED, HTTPStatus.NO_CONTENT))
    try:
        reverted = await revert_version(upstream, name, version, required, allows_loss=allows_loss)
    except (NoSuchFileError, GoneError):
        if required is not None:
            await look(request, upstream, name)  # If the file has just been deleted, it is the condition that fails.
        cause = describe_missing_version(text_of(name), version)
        why = f"{cause}; /versions/<path> lists the versions that can be read"
        raise Problem(HTTPStatus.NOT_FOUND, why) from None
    headers = {"ETag": f'"{reverted.version}"'}
    if reverted.exptime or reverted.may_have_lost_expiry:  # 0 tells the caller that the file has become permanent.
        headers["Expires-In"] = str(reverted.exptime)
    return Response(HTTPStatus.NO_CONTENT, headers)


async def revert_folder(request: Request, upstream: Upstream) -> Response:
    """Make a folder what it was at an instant, except for excluded or skipped files."""
    given = parameters(request, "prefix", "at", "skip_unknown", "exclude", "allow_loss")
    folder = b"" if given.get("prefix") == b"" else _folder(given)
    upstream.author = author(request)
    past = Past(upstream, folder)
    skips = skips_unknown(given)
    exclude = _patterns(given)
    instant = (await past.find(given, partly=skips or bool(exclude))).instant
    at = number(given, "at") if given["at"].isdigit() else None
    rounding = "" if at is None else await describe_rounding(upstream, folder, at)
    before = await past.latest()
    revert = partial(
        revert_all,
        prefix=folder,
        at=instant.version,
        exclude=exclude,
        skips_unknown=skips,
        allows_loss=switch(given, "allow_loss"),
        date_us=date_us_in(given),
    )
    rehearsal = keyed_versions.Rehearsal(upstream) if isinstance(upstream, KeyedUpstream) else None
    session = rehearsal or upstream
    async with past.explaining():
        try:
            plan, count, transactions = await in_thread(revert, session)
        except ClientError:
            raise
        except ValueError as error:
            raise Problem(HTTPStatus.BAD_REQUEST, f"exclude: {error}") from None
        result = _describe_revert(instant, before, count, plan)
        if rounding:
            result["warning"] = rounding
        if rehearsal is not None and rehearsal.proposal is not None:
            reply = await keyed_versions.revert_folder(upstream, rehearsal.proposal, result)
            if rehearsal.proposal.is_transaction:
                transactions = [reply]
            else:
                result["changed"] = count = reply
    lookups = UndoSession(upstream)
    if count and not transactions:
        transactions = await _find_revert(lookups, folder, before, plan.changes)
    result["undo"] = await describe_inverses(lookups, folder, transactions, count)
    return json_response(result, "no-store")


async def _find_revert(session: AnySession, folder: Name, before: Instant, plan: UndoPlan) -> list[int]:
    """Return the transaction of a revert that took one command, if it can be found."""
    with suppress(ClientError, TooManyFiles):  # The revert has succeeded, and the client must learn that.
        if version := await find_transaction(session, folder, before.version, plan.ready):
            return [version]
    return []


def _describe_revert(instant: Instant, before: Instant, count: int, revert: RevertPlan) -> dict[str, object]:
    plan = revert.changes
    result = {"at": describe(instant), "before": describe(before), "changed": count}
    if date := revert.undo_date(before.version):
        result["undo_at"] = date
    if plan.expired:
        result["expired"] = len(plan.expired)
    details = []
    if plan.conflicts:
        details.append(f"not changed: {describe_files([*plan.conflicts])}: another client changed it meanwhile")
    if plan.only_copies:
        details.append(f"not changed: {describe_files(plan.only_copies)}: {MAY_BE_ONLY_COPY}")
    if plan.blocked:
        result["blocked"] = len(plan.blocked)
        advice = "wait for its release, or delete the lock if its holder has stopped, and revert again"
        details.append(f"a lock is in the way of {describe_files(plan.blocked)}: {advice}")
    if details:
        result["detail"] = "; ".join(details)
    if plan.permanent:
        result["without_expiry"] = len(plan.permanent)
    if plan.expiring:
        result["expiring"] = len(plan.expiring)
    return result | describe_unknown(plan.unknown)


def _patterns(given: Mapping[str, bytes]) -> str:
    """Return the parameter ``exclude``. Raises Problem if matching it could take long."""
    text = given.get("exclude", b"")
    lines = re.split(rb"\r?\n|\r(?!\])", text.rstrip(b"\r\n"))  # A carriage return before ] is part of a pattern.
    if len(lines) > _PATTERNS_MAX or max(map(len, lines)) > _PATTERN_BYTES_MAX:
        limit = f"{_PATTERNS_MAX} lines of {_PATTERN_BYTES_MAX} bytes"
        why = f"exclude is limited to {limit}; use quintet-fs revert -r instead"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    return text.decode(errors="replace")


async def purge_file(request: Request, upstream: Upstream) -> Response:
    """Remove one kept version of a file, or all of them."""
    name, given = file_and_parameters(request, "version", route=b"/versions/")
    # Nothing brings these versions back, so an empty or missing parameter must not mean all of them.
    version = ANY_VERSION if given.get("version") == b"all" else number(given, "version")
    if version is None:
        raise Problem(HTTPStatus.BAD_REQUEST, "say what to purge: version=<number>, or version=all")
    return await _purge(request, upstream, Purge(name, version))


async def purge_folder(request: Request, upstream: Upstream) -> Response:
    """Remove all kept versions in a folder."""
    return await _purge(request, upstream, Purge(_folder(parameters(request, "prefix")), is_prefix=True))


async def _purge(request: Request, upstream: Upstream, command: Purge) -> Response:
    upstream.author = author(request)
    if isinstance(upstream, KeyedUpstream):
        return await keyed_versions.purge(upstream, command)
    total = await purge_fully(command, upstream.call, upstream.change)
    return keyed_versions.PURGED.response(total)


def _folder(given: Mapping[str, bytes]) -> Name:
    """Return the parameter ``prefix``. Without its slash, ``shop`` would include ``shopping/``. Raises Problem."""
    path = given.get("prefix", b"")
    if not path.endswith(b"/"):
        why = f"prefix must be a folder with its final slash, such as shop/; it is {text_of(path)!r}"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    return checked_name(path)

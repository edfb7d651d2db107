"""``/buckets``, for the web page. S3's own code finds, creates, configures and deletes them, so both agree."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any, Final

from fileserver.client.access.prefix_settings import PrefixSettings, read_settings
from fileserver.client.history.unfinished_uploads import unfinished_uploads
from fileserver.config import ClusterConfig
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import author, flag, number, parameters, path_of_url, switch
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.rest.routes.overviews import SIZED_FILES_MAX, quota_item, shown_path
from fileserver.gateway.s3.api import buckets as s3_buckets
from fileserver.gateway.s3.api.call import Location, S3Call
from fileserver.gateway.s3.api.subresources import lifecycle, public_access
from fileserver.gateway.s3.authentication import Requester
from fileserver.gateway.s3.bucket_defaults import WITHOUT_CORS
from fileserver.gateway.s3.bucket_rules import RuleCache
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.access.users import ANYONE, GET, Rights, is_within
from fileserver.model.answers import FilePage, Quotas
from fileserver.model.commands import SetQuota
from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.lifecycle import midnight_after
from fileserver.model.queries import ListFiles, ListQuotas
from fileserver.model.s3.buckets import NO_SETTINGS, POLICY, BucketSettings, bucket_of

_DAYS_MAX: Final = 2**31 - 1
"""As in S3."""


class BucketRoutes:
    """The handlers of ``/buckets`` and ``/buckets/<name>``."""

    def __init__(self, config: ClusterConfig) -> None:
        self._config: Final = config

    async def list_all(self, request: Request, upstream: Upstream) -> Response:
        """List the buckets as S3 does, and their settings. The ``emptied`` ones have no files.

        The settings describe each bucket that has some of its own, and each prefix without a slash that has some. The
        entry with the longest matching prefix applies to a bucket.
        """
        parameters(request)
        settings = await read_settings(upstream)
        open_to_all = _open_to_all(settings)
        prefixes = (*settings.rules, *settings.quotas, *settings.public, *settings.lifecycles, *open_to_all.read)
        top_level = sorted({bucket_of(prefix) or prefix for prefix in prefixes})
        call = self._call(request, upstream, "")
        with_files = await s3_buckets.buckets_with_files(call, "", "", math.inf)
        emptied = await s3_buckets.emptied_buckets(call, "", "", {*with_files})
        content = {
            "buckets": sorted(with_files + emptied),
            "emptied": emptied,
            "settings": [_item(settings, open_to_all, prefix) for prefix in top_level],
        }
        return json_response(content, "no-store")

    async def describe(self, request: Request, upstream: Upstream) -> Response:
        """Describe a bucket's settings. With ``usage``, count its files, and those that ``days`` would expire."""
        given = parameters(request, "usage", "days")
        with self._on_bucket(request, upstream) as call:
            await call.require_readable_bucket()
            if switch(given, "usage"):
                content = await _usage(call, _at_most("days", number(given, "days") or 0, _DAYS_MAX))
            else:
                content = await _details(call)
        return json_response(content, "no-store")

    async def create(self, request: Request, upstream: Upstream) -> Response:
        """Create a bucket."""
        parameters(request)
        with self._on_bucket(request, upstream) as call:
            if not await s3_buckets.create_if_missing(call):
                why = f"the bucket {call.target.bucket} exists already; choose another name"
                raise Problem(HTTPStatus.CONFLICT, why)
        return Response(HTTPStatus.CREATED, {})

    async def change(self, request: Request, upstream: Upstream) -> Response:
        """Change one setting of a bucket. 0 removes an expiry or a quota.

        ``If-Match`` takes the ``etag`` that `describe` gave for the policy or the lifecycle rules.
        """
        given = parameters(request, "public", "expiry_days", "quota_bytes")
        if len(given) != 1 or not all(given.values()):
            raise Problem(HTTPStatus.BAD_REQUEST, "give a value for exactly one of public, expiry_days and quota_bytes")
        if_etag = request.headers.get("if-match")
        if if_etag is not None and "quota_bytes" in given:
            raise Problem(HTTPStatus.BAD_REQUEST, "a quota has no ETag; leave out If-Match")
        with self._on_bucket(request, upstream) as call:
            if (days := number(given, "expiry_days")) is not None:
                await lifecycle.set_expiry(call, _at_most("expiry_days", days, _DAYS_MAX), if_etag)
            elif (bytes_max := number(given, "quota_bytes")) is not None:
                await _set_quota(call, _at_most("quota_bytes", bytes_max, VERSION_MAX))
            else:
                await public_access.set_public_read(call, if_etag, is_public=flag(given, "public"))
        return Response(HTTPStatus.NO_CONTENT, {})

    async def delete(self, request: Request, upstream: Upstream) -> Response:
        """Delete an empty bucket, together with its settings."""
        parameters(request)
        with self._on_bucket(request, upstream) as call:
            await s3_buckets.delete_bucket(call)
        return Response(HTTPStatus.NO_CONTENT, {})

    @contextmanager
    def _on_bucket(self, request: Request, upstream: Upstream) -> Iterator[S3Call]:
        """Yield an S3 call for the bucket in the URL, and turn S3's errors into problems."""
        name = path_of_url(request).removeprefix("/buckets/")
        if not name or "/" in name:
            raise Problem(HTTPStatus.BAD_REQUEST, "name one bucket in the URL, without a slash, as in /buckets/photos")
        upstream.author = author(request)
        try:
            yield self._call(request, upstream, name)
        except S3Error as error:
            raise Problem(HTTPStatus(error.status), error.message) from None

    def _call(self, request: Request, upstream: Upstream, bucket: str) -> S3Call:
        uncached_rules = RuleCache(lambda: 1)
        target = Location.of(bucket, "")
        return S3Call(request, Requester(upstream), self._config, target, {}, uncached_rules, lambda: False)


def _at_most(name: str, value: int, most: int) -> int:
    if value > most:
        raise Problem(HTTPStatus.BAD_REQUEST, f"{name} is {value}, but the maximum is {most}")
    return value


def _open_to_all(settings: PrefixSettings) -> Rights:
    anyone = settings.users.get(ANYONE)
    return Rights.of(anyone.permissions if anyone else ())


def _item(settings: PrefixSettings, open_to_all: Rights, prefix: Name) -> dict[str, Any]:
    locked = settings.locked_rule(prefix)
    object_lock = settings.object_lock_rule(prefix)
    default_retention = None
    if object_lock is not None and object_lock.protection.default_days:
        protection = object_lock.protection
        default_retention = {"mode": protection.default_mode.name.lower(), "days": protection.default_days}
    quotas = settings.quotas_of(prefix)
    return {
        "prefix": shown_path(prefix),
        "versioned": settings.keeping_rule(prefix) is not None,
        "locked_days": None if locked is None else locked.days,
        "object_lock": object_lock is not None,
        "default_retention": default_retention,
        "public": _public_share(settings, open_to_all, prefix),
        "expiring": any(rule.days or rule.date_us for _, rule in settings.lifecycle_in(prefix)),
        "quota": quota_item(quotas[0]) if quotas else None,
    }


def _public_share(settings: PrefixSettings, open_to_all: Rights, prefix: Name) -> str | None:
    """Return how many of a bucket's files need no sign-in: "all", "some" or None."""
    policy = settings.public_in(prefix)
    if policy.allows(GET, prefix) or is_within(prefix, open_to_all.read):
        return "all"
    has_open_part = prefix.endswith(b"/") and open_to_all.readable(prefix)
    return "some" if policy or has_open_part else None


async def _details(call: S3Call) -> dict[str, Any]:
    """Describe a bucket as the list does, and add what the page needs in order to change a setting, or to show it."""
    upstream = call.sender.upstream
    marker = call.target.marker
    settings = await read_settings(upstream, marker)
    rules = settings.lifecycles.get(marker, ())
    is_admin = settings.is_admin_of(marker)
    documents = await call.settings()
    has_settings = bool(settings.rules or rules) or documents not in (NO_SETTINGS, WITHOUT_CORS)
    open_to_all = _open_to_all(settings)
    return _item(settings, open_to_all, marker) | {
        "public_paths": _public_paths(settings.public_in(marker), open_to_all, marker),
        "permission_prefix": marker.decode(),  # Permissions take names, in which %20 is a space.
        "is_admin": is_admin,
        "has_rules": bool(settings.rules),
        "needs_admin_to_delete": has_settings,
        "policy": _policy(call, documents) if is_admin else None,  # As in S3, nobody else may read it.
        "lifecycle": {
            "is_custom": lifecycle.is_custom(rules),
            "rules": [rule._asdict() for rule in rules],
            "etag": lifecycle.lifecycle_etag(rules),
        },
    }


def _public_paths(policy: BucketSettings, open_to_all: Rights, marker: Name) -> dict[str, list[str]]:
    """Return the prefixes and the single files of a bucket that everybody may download."""
    prefixes = [prefix for level, prefix in policy.public if level == GET]
    prefixes += open_to_all.readable(marker)
    return {"prefixes": [*map(shown_path, prefixes)], "files": [*map(shown_path, policy.public_files)]}


def _policy(call: S3Call, settings: BucketSettings) -> dict[str, Any]:
    return {
        "text": settings.documents.get(POLICY),
        "etag": public_access.policy_etag(settings),
        "is_custom": public_access.has_custom_policy(call, settings),
        "is_blocked": public_access.blocks_policies(settings),
    }


async def _usage(call: S3Call, days: int) -> dict[str, Any]:
    """Count the files that the sender may read, and those that an expiry after some days would delete by midnight."""
    tonight_us = midnight_after(time.time_ns() // 1000, 0)
    marker = call.target.marker
    listed = files = size_bytes = due_files = 0
    query = ListFiles(marker, limit=SIZED_FILES_MAX, with_details=bool(days))
    await call.wait_to_list(query)
    listing = await call.sender.upstream.download(query)
    async for page in listing.pages(FilePage):
        listed += len(page.files)
        for name, file in page.files:
            if name.endswith(b"/") and not file.size:
                continue
            files += 1
            size_bytes += file.size
            if days and midnight_after(max(file.modified_us, file.renamed_us), days) <= tonight_us:
                due_files += 1
    uploads = await unfinished_uploads(call.sender.upstream, marker)
    return {
        "files": files,
        "bytes": size_bytes,
        "upload_bytes": sum(each.size for each in uploads),
        "due_files": due_files,
        "is_complete": listed < SIZED_FILES_MAX,
    }


async def _set_quota(call: S3Call, bytes_max: int) -> None:
    """Limit a bucket's size, as ``bin/fs quota`` does. A limit on its number of files stays."""
    upstream = call.sender.upstream
    marker = call.target.marker
    await call.require_bucket(call.target)
    quotas = (await upstream.ask(ListQuotas(), Quotas)).quotas
    files_max = next((quota.files_max for quota in quotas if quota.prefix == marker), 0)
    await upstream.change(SetQuota(marker, bytes_max, files_max))

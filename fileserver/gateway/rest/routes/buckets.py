"""``/buckets``, for the web page: the settings of all buckets at a glance, and creating one as S3 does."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from fileserver.client.access.prefix_settings import PrefixSettings, read_settings
from fileserver.config import ClusterConfig
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import author, parameters, path_of_url
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.rest.routes.overviews import quota_item, shown_path
from fileserver.gateway.s3.api import buckets as s3_buckets
from fileserver.gateway.s3.api.call import Location, S3Call
from fileserver.gateway.s3.authentication import Requester
from fileserver.gateway.s3.bucket_rules import RuleCache
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.access.users import ANYONE, GET, Rights, is_within
from fileserver.model.files import Name
from fileserver.model.s3.buckets import bucket_of


async def list_settings(request: Request, upstream: Upstream) -> Response:
    """Answer ``GET /buckets``.

    Finding the buckets would take a listing. So this describes each bucket that has settings of its own, and each
    prefix without a slash that has some. The entry with the longest matching prefix applies to a bucket.
    """
    parameters(request)
    settings = await read_settings(upstream)
    anyone = settings.users.get(ANYONE)
    open_to_all = Rights.of(anyone.permissions if anyone else ())
    prefixes = (*settings.rules, *settings.quotas, *settings.public, *settings.lifecycles, *open_to_all.read)
    top_level = sorted({bucket_of(prefix) or prefix for prefix in prefixes})
    return json_response({"settings": [_item(settings, open_to_all, prefix) for prefix in top_level]}, "no-store")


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


async def create(request: Request, upstream: Upstream, config: ClusterConfig) -> Response:
    """Answer ``PUT /buckets/<name>``. Unlike a new folder, a new bucket doesn't inherit a deleted one's policy."""
    parameters(request)
    upstream.author = author(request)
    name = path_of_url(request).removeprefix("/buckets/")
    uncached_rules = RuleCache(lambda: 1)
    try:
        call = S3Call(request, Requester(upstream), config, Location.of(name, ""), {}, uncached_rules, lambda: False)
        is_new = await s3_buckets.create_if_missing(call)
    except S3Error as error:
        raise Problem(HTTPStatus(error.status), error.message) from None
    if not is_new:
        raise Problem(HTTPStatus.CONFLICT, f"the bucket {name} exists already; choose another name")
    return Response(HTTPStatus.CREATED, {})

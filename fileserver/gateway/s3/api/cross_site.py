"""Decides which requests from pages of other sites are served; :mod:`fileserver.host.http.origins` recognizes them.

A browser can reach servers that the page's author can't. So the page has to show that it was invited: by a signature
that was checked, by a public object, or by a CORS rule. A cluster without users checks no signatures. Being admitted
grants nothing, since the request still has only the permissions of its sender.
"""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.gateway.s3 import cors_rules
from fileserver.gateway.s3.api.call import Location, S3Call
from fileserver.gateway.s3.api.conditions import COPY_SOURCE, parse_copy_source
from fileserver.gateway.s3.bucket_defaults import WITHOUT_CORS, cors_document
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.access.users import GET
from fileserver.model.s3.buckets import BucketSettings

_REFUSAL: Final = (
    "A page of another site needs a user's signature, a public object, or a CORS rule of the bucket {bucket!r} that "
    "allows {method} for its origin. A cluster without users checks no signatures."
)


async def admit(call: S3Call, *, is_download: bool = False) -> None:
    """Raise AccessDenied if a request comes from a page of another site, and may not be served.

    This runs before every handler but that of forms, which must call it as soon as ``call.sender`` is the signer.
    ``is_download`` says that the request is a GetObject or HeadObject of the current version.
    """
    request = call.request
    # Such a request has no certified user, so only a checked signature gives it a user.
    if not request.is_from_other_site or (call.sender.user and "origin" not in request.headers):
        return
    settings = await call.settings() if call.target.bucket else WITHOUT_CORS
    request.cors_document = cors_document(settings, call.config)
    if call.sender.user:
        return
    _require_invitation(call, settings, request.method, call.target, is_download=is_download)
    if request.method == "PUT" and COPY_SOURCE in request.headers:
        # Otherwise one open bucket would let a page read all others.
        source, version_id = parse_copy_source(request)
        settings = await attrs.evolve(call, target=source).settings()
        _require_invitation(call, settings, "GET", source, is_download=version_id is None)


def _require_invitation(
    call: S3Call, settings: BucketSettings, method: str, location: Location, *, is_download: bool
) -> None:
    if is_download and settings.allows(GET, location.name):
        return
    rules = cors_rules.rules_in(cors_document(settings, call.config))
    origin = call.request.headers.get("origin")
    if not any(rule.allows(method, origin) for rule in rules):
        raise S3Error("AccessDenied", _REFUSAL.format(bucket=location.bucket, method=method))

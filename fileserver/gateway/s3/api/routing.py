"""Finds the handler of a request, and refuses whatever that handler would ignore."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple, TypeAlias

from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3.api import (
    buckets,
    conditions,
    deletions,
    downloads,
    listings,
    multipart,
    multipart_listings,
    objects,
)
from fileserver.gateway.s3.api.call import S3Call, check_version_id
from fileserver.gateway.s3.api.conditions import COPY_SOURCE
from fileserver.gateway.s3.errors import S3Error

Handler: TypeAlias = Callable[[S3Call], Awaitable[Response]]


class _Route(NamedTuple):
    handler: Handler
    headers: tuple[str, ...] = ()
    """The guarded headers that the handler evaluates."""


_ON_WRITE: Final = ("if-match", "if-none-match", "if-unmodified-since")
_ON_READ: Final = (*conditions.HEADERS, "if-range")
_ON_SOURCE: Final = tuple(f"{COPY_SOURCE}-{each}" for each in conditions.HEADERS)
_ROUTES: Final = {
    # The method, what the path names, and the subresources in alphabetical order. COPY is a PUT with a source.
    "GET service": _Route(buckets.list_buckets),
    "PUT bucket": _Route(buckets.create_bucket),
    "HEAD bucket": _Route(buckets.head_bucket),
    "DELETE bucket": _Route(buckets.delete_bucket),
    "GET bucket location": _Route(buckets.get_location),
    "GET bucket versioning": _Route(buckets.get_versioning),
    "GET bucket acl": _Route(buckets.get_acl),
    "PUT bucket acl": _Route(buckets.put_acl),
    "GET bucket": _Route(listings.list_objects),
    "GET bucket versions": _Route(listings.list_versions),
    "POST bucket delete": _Route(deletions.delete_objects),
    "GET object": _Route(downloads.get_object, _ON_READ),
    "HEAD object": _Route(downloads.get_object, _ON_READ),
    "GET object partNumber": _Route(downloads.get_object, _ON_READ),
    "HEAD object partNumber": _Route(downloads.get_object, _ON_READ),
    "PUT object": _Route(objects.put_object, _ON_WRITE),
    "COPY object": _Route(objects.copy_object, (*_ON_WRITE, *_ON_SOURCE)),
    "DELETE object": _Route(deletions.delete_object, (*_ON_WRITE, deletions.IF_SIZE, deletions.IF_DATE)),
    "GET object attributes": _Route(objects.get_attributes),
    "GET object tagging": _Route(objects.get_tagging),
    "DELETE object tagging": _Route(objects.delete_tagging),
    "GET object acl": _Route(buckets.get_acl),
    "PUT object acl": _Route(buckets.put_acl),
    "POST object uploads": _Route(multipart.create_upload),
    "PUT object partNumber uploadId": _Route(multipart.upload_part),
    "COPY object partNumber uploadId": _Route(multipart.copy_part, (*_ON_SOURCE, f"{COPY_SOURCE}-range")),
    "POST object uploadId": _Route(multipart.complete_upload, _ON_WRITE),
    "DELETE object uploadId": _Route(multipart.abort_upload),
    "GET object uploadId": _Route(multipart_listings.list_parts),
    "GET bucket uploads": _Route(multipart_listings.list_uploads),
}
_SUBRESOURCES: Final = frozenset(
    """abac accelerate acl analytics annotation attributes cors default-storage-class delete encryption events
    intelligent-tiering inventory legal-hold lifecycle location logging metadataConfiguration metadataTable metrics
    notification object-lock ownershipControls part partNumber policy policyStatus publicAccessBlock replication
    requestPayment restore retention select session tagging torrent uploadId uploads versioning versions
    website""".split()  # noqa: SIM905 - a list would take a line for each
)
_HARMLESS_PARAMETERS: Final = (
    "x-",
    "X-",
    "AWSAccessKeyId",
    "Signature",
    "Expires",
    "versionId",
    "content-",
    "Content-",
    "cache-control",
    "Cache-Control",
)
_METHODS: Final = ("GET", "HEAD", "PUT", "POST", "DELETE")
_GUARDED_HEADERS: Final = (
    "content-digest",
    "content-range",
    "digest",
    "if-",
    "repr-digest",
    "x-amz-acl",
    "x-amz-bucket-",
    "x-amz-copy-source-if-",
    "x-amz-copy-source-range",
    "x-amz-copy-source-server-side-encryption",
    "x-amz-expected-bucket-owner",
    "x-amz-grant-",
    "x-amz-if-",
    "x-amz-mfa",
    "x-amz-object-lock-",
    "x-amz-object-ownership",
    "x-amz-rename-",
    "x-amz-server-side-encryption",
    "x-amz-source-expected-bucket-owner",
    "x-amz-storage-class",
    "x-amz-tagging",
    "x-amz-website-",
    "x-amz-write-offset-bytes",
)
"""The beginnings of headers that ask for a condition, a protection or a feature."""
_DEFAULTS: Final = frozenset(
    (
        ("x-amz-acl", "private"),
        ("x-amz-bucket-namespace", "global"),
        ("x-amz-bucket-object-lock-enabled", "false"),
        ("x-amz-object-lock-legal-hold", "off"),
        ("x-amz-object-ownership", "bucketownerenforced"),
        ("x-amz-server-side-encryption-bucket-key-enabled", "false"),
        ("x-amz-storage-class", "standard"),
        ("x-amz-tagging-directive", "copy"),
        ("x-amz-tagging-directive", "replace"),
    )
)
"""Guarded headers with values that ask for what happens anyway."""


def handler_for(call: S3Call) -> Handler:
    """Return the handler of a request. Raises S3Error."""
    request, target = call.request, call.target
    method = "COPY" if request.method == "PUT" and COPY_SOURCE in request.headers else request.method
    kind = "object" if target.key else "bucket" if target.bucket else "service"
    subresources = _subresources(call) if call.query else ()
    route = _ROUTES.get(" ".join((method, kind, *subresources)))
    if route is None or request.method not in _METHODS:
        if request.method in _METHODS and (subresources or (method, kind) == ("POST", "bucket")):
            raise S3Error(
                "NotImplemented", f"{request.method} ?{'&'.join(subresources)} isn't supported on this {kind}."
            )
        why = "The specified method is not allowed against this resource."
        raise S3Error("MethodNotAllowed", why, Method=request.method, ResourceType=kind.upper())
    for name, value in request.headers.items():
        if name.startswith(_GUARDED_HEADERS) and name not in route.headers:
            is_default = (name, value.lower()) in _DEFAULTS or (not value and "if-" not in name)
            if not is_default:
                raise S3Error("NotImplemented", f"The header {name} isn't supported in this request.", Header=name)
    return route.handler


def _subresources(call: S3Call) -> list[str]:
    """Return the parameters that select the operation.

    For a change, that includes unknown ones: otherwise a new kind of request could overwrite or delete the object.
    """
    check_version_id(call.query.get("versionId"))
    if call.request.method in ("GET", "HEAD"):
        return sorted(name for name in call.query if name in _SUBRESOURCES or name.lower() in conditions.HEADERS)
    return sorted(name for name in call.query if not name.startswith(_HARMLESS_PARAMETERS))

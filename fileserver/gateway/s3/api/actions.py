"""Which of Amazon's actions each route needs of a temporary key's policy. Other routes are denied to such a key."""

from __future__ import annotations

from typing import Final, NamedTuple

from fileserver.gateway.s3 import protection_formats, tags
from fileserver.gateway.s3.api import versions
from fileserver.gateway.s3.api.call import S3Call
from fileserver.gateway.s3.api.conditions import parse_copy_source
from fileserver.gateway.s3.api.deletions import IF_DATE, IF_SIZE
from fileserver.gateway.s3.errors import S3Error

_ONLY_OBJECTS: Final = "A temporary key with a policy can only get, put, copy, delete, tag and list objects."
_REVEALING_CONDITIONS: Final = ("if-match", "if-none-match", "if-unmodified-since", IF_SIZE, IF_DATE)
"""Their outcome confirms a guess about the object, even if the change then fails for a wrong checksum."""


class _Needs(NamedTuple):
    action: str | None
    """None if the handler checks each object itself."""
    for_version: str | None = None
    """The action instead, if the request names a version."""
    has_prefix: bool = False


_GET: Final = _Needs("GetObject", "GetObjectVersion")
_PUT: Final = _Needs("PutObject")
ACTIONS: Final = {
    "GET service": _Needs("ListAllMyBuckets"),
    "PUT bucket": _Needs(None),  # The request creates nothing, but says whether the bucket exists.
    "HEAD bucket": _Needs("ListBucket"),
    "GET bucket": _Needs("ListBucket", has_prefix=True),
    "GET bucket versions": _Needs("ListBucketVersions", has_prefix=True),
    "GET bucket uploads": _Needs("ListBucketMultipartUploads", has_prefix=True),
    "GET bucket location": _Needs("GetBucketLocation"),
    "POST bucket": _Needs(None),  # A form becomes a "PUT object".
    "POST bucket delete": _Needs(None),
    "GET object": _GET,
    "HEAD object": _GET,
    "GET object partNumber": _GET,
    "HEAD object partNumber": _GET,
    "GET object attributes": _GET,
    "PUT object": _PUT,
    "COPY object": _PUT,
    "DELETE object": _Needs("DeleteObject", "DeleteObjectVersion"),
    "GET object tagging": _Needs("GetObjectTagging", "GetObjectVersionTagging"),
    "PUT object tagging": _Needs("PutObjectTagging", "PutObjectVersionTagging"),
    "DELETE object tagging": _Needs("DeleteObjectTagging", "DeleteObjectVersionTagging"),
    "POST object uploads": _PUT,
    "PUT object partNumber uploadId": _PUT,
    "COPY object partNumber uploadId": _PUT,
    "POST object uploadId": _PUT,
    "DELETE object uploadId": _Needs("AbortMultipartUpload"),
    "GET object uploadId": _Needs("ListMultipartUploadParts"),
}
"""By the keys of ``routing``."""


def require_allowed(call: S3Call, route: str) -> None:
    """Raise AccessDenied unless the sender's policy allows a request."""
    needs = ACTIONS.get(route)
    if needs is None:
        resource = call.target.path or "the service"
        raise S3Error("AccessDenied", f"Access Denied: {route} on {resource}. {_ONLY_OBJECTS}")
    _refuse_object_lock(call)
    if needs.action is None:
        return

    sender = call.sender
    headers = call.request.headers
    path = call.target.path or "*"
    names_version = versions.requested_id(call) is not None
    action = needs.for_version if names_version and needs.for_version else needs.action
    sender.require(action, path, call.query.get("prefix", "") if needs.has_prefix else None)

    if route == "GET object attributes":
        sender.require(f"{action}Attributes", path)
    if route.startswith("COPY "):
        source, version_id = parse_copy_source(call.request)
        sender.require("GetObject" if version_id is None else "GetObjectVersion", source.path)
    if needs is _PUT and headers.get(tags.HEADER):
        sender.require("PutObjectTagging", path)
    is_change = call.request.method not in ("GET", "HEAD")
    if is_change and any(headers.get(name, "*").strip('"') != "*" for name in _REVEALING_CONDITIONS):
        sender.require("GetObject", path)


def _refuse_object_lock(call: S3Call) -> None:
    headers = call.request.headers
    names = [name for name in protection_formats.HEADERS if headers.get(name)]
    switches = (protection_formats.BYPASS_HEADER, protection_formats.BUCKET_HEADER)
    names += [name for name in switches if headers.get(name, "").lower() == "true"]
    if names:
        why = f"Access Denied: a temporary key with a policy can't use Object Lock's header {names[0]}."
        raise S3Error("AccessDenied", why)

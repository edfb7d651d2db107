"""Finds the handler of a request, and refuses whatever that handler would ignore."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from functools import lru_cache, partial
from typing import Final, NamedTuple, TypeAlias

from fileserver.gateway.http.conditions import HEADERS as CONDITION_HEADERS
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.s3 import minio_extensions, protection_formats, tags
from fileserver.gateway.s3.api import (
    actions,
    buckets,
    deletions,
    downloads,
    links,
    listings,
    multipart,
    multipart_listings,
    objects,
    version_listings,
    versions,
)
from fileserver.gateway.s3.api.call import OWNER_ID, Location, S3Call, invalid_argument
from fileserver.gateway.s3.api.conditions import COPY_SOURCE
from fileserver.gateway.s3.api.subresources import (
    acls,
    cors,
    encryption,
    lifecycle,
    object_lock,
    public_access,
    settings,
    tagging,
    versioning,
)
from fileserver.gateway.s3.api.subresources.bucket_settings import delete_document
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.policies import ACCOUNT
from fileserver.gateway.s3.signatures import headers_in_query
from fileserver.model.keeping.kept import NULL_ID
from fileserver.model.s3.buckets import POLICY
from fileserver.model.s3.links import PATH_PARAMETER

Handler: TypeAlias = Callable[[S3Call], Awaitable[Response]]


class _Route(NamedTuple):
    handler: Handler
    headers: tuple[str, ...] = ()
    """The guarded headers that the handler evaluates."""


async def _refuse_other_than_form(_call: S3Call) -> Response:
    why = "Bucket POST must be of the enclosure-type multipart/form-data"
    raise S3Error("PreconditionFailed", "Send the form with enctype multipart/form-data.", Condition=why)


_ON_WRITE: Final = ("if-match", "if-none-match", "if-unmodified-since")
_ON_READ: Final = (*CONDITION_HEADERS, "if-range")
_ON_SOURCE: Final = tuple(f"{COPY_SOURCE}-{each}" for each in CONDITION_HEADERS)
_ON_CREATION: Final = (tags.HEADER, encryption.HEADER, *protection_formats.HEADERS)
_ROUTES: Final = {
    # The method, what the path names, and the subresources in alphabetical order. COPY is a PUT with a source.
    "GET service": _Route(buckets.list_buckets),
    **{f"{each} service {PATH_PARAMETER}": _Route(links.get_file, _ON_READ) for each in ("GET", "HEAD")},
    "PUT bucket": _Route(buckets.create_bucket, (protection_formats.BUCKET_HEADER,)),
    "HEAD bucket": _Route(buckets.head_bucket),
    "DELETE bucket": _Route(buckets.delete_bucket, (minio_extensions.FORCE_DELETE,)),
    "GET bucket": _Route(listings.list_objects),
    "GET bucket versions": _Route(version_listings.list_versions),
    "GET bucket versioning": _Route(versioning.get_versioning),
    "PUT bucket versioning": _Route(versioning.put_versioning),
    "GET bucket object-lock": _Route(object_lock.get_configuration),
    "PUT bucket object-lock": _Route(object_lock.put_configuration, (protection_formats.TOKEN_HEADER,)),
    "GET bucket cors": _Route(cors.get_cors),
    "PUT bucket cors": _Route(cors.put_cors),
    "DELETE bucket cors": _Route(cors.delete_cors),
    "GET bucket encryption": _Route(encryption.get_encryption),
    "PUT bucket encryption": _Route(encryption.put_encryption),
    "DELETE bucket encryption": _Route(partial(delete_document, name=encryption.DOCUMENT)),  # AES256 remains.
    "GET bucket tagging": _Route(tagging.get_bucket_tags),
    "PUT bucket tagging": _Route(tagging.put_bucket_tags),
    "DELETE bucket tagging": _Route(partial(delete_document, name=tagging.DOCUMENT)),
    "GET bucket policy": _Route(public_access.get_policy),
    "PUT bucket policy": _Route(public_access.put_policy),
    "DELETE bucket policy": _Route(partial(public_access.delete_document, name=POLICY)),
    "GET bucket policyStatus": _Route(public_access.get_policy_status),
    "GET bucket publicAccessBlock": _Route(public_access.get_block),
    "PUT bucket publicAccessBlock": _Route(public_access.put_block),
    "DELETE bucket publicAccessBlock": _Route(partial(public_access.delete_document, name=public_access.BLOCK)),
    "GET bucket location": _Route(public_access.get_location),
    "GET bucket ownershipControls": _Route(acls.get_ownership),
    "PUT bucket ownershipControls": _Route(acls.put_ownership),
    "DELETE bucket ownershipControls": _Route(partial(delete_document, name=acls.OWNERSHIP)),
    "GET bucket lifecycle": _Route(lifecycle.get_lifecycle),
    "PUT bucket lifecycle": _Route(lifecycle.put_lifecycle),
    "DELETE bucket lifecycle": _Route(lifecycle.delete_lifecycle),
    "POST bucket": _Route(_refuse_other_than_form),  # The app takes forms to `forms.post_object`.
    "POST bucket delete": _Route(deletions.delete_objects),
    "GET object": _Route(downloads.get_object, _ON_READ),
    "HEAD object": _Route(downloads.get_object, _ON_READ),
    "GET object partNumber": _Route(downloads.get_object, _ON_READ),
    "HEAD object partNumber": _Route(downloads.get_object, _ON_READ),
    "PUT object": _Route(objects.put_object, (*_ON_WRITE, *_ON_CREATION)),
    "COPY object": _Route(objects.copy_object, (*_ON_WRITE, *_ON_SOURCE, *_ON_CREATION, objects.TAGGING_DIRECTIVE)),
    "DELETE object": _Route(deletions.delete_object, (*_ON_WRITE, deletions.IF_SIZE, deletions.IF_DATE)),
    "GET object attributes": _Route(objects.get_attributes),
    "GET object tagging": _Route(tagging.get_object_tags),
    "PUT object tagging": _Route(tagging.put_object_tags),
    "DELETE object tagging": _Route(tagging.delete_object_tags),
    "GET object retention": _Route(object_lock.get_retention),
    "PUT object retention": _Route(object_lock.put_retention),
    "GET object legal-hold": _Route(object_lock.get_legal_hold),
    "PUT object legal-hold": _Route(object_lock.put_legal_hold),
    "POST object uploads": _Route(multipart.create_upload, _ON_CREATION),
    "PUT object partNumber uploadId": _Route(multipart.upload_part, (encryption.HEADER,)),
    "COPY object partNumber uploadId": _Route(
        multipart.copy_part, (*_ON_SOURCE, f"{COPY_SOURCE}-range", encryption.HEADER)
    ),
    "POST object uploadId": _Route(
        multipart.complete_upload, (*_ON_WRITE, encryption.HEADER, *protection_formats.HEADERS)
    ),
    "DELETE object uploadId": _Route(multipart.abort_upload),
    "GET object uploadId": _Route(multipart_listings.list_parts),
    "GET bucket uploads": _Route(multipart_listings.list_uploads),
    **{f"GET {each} acl": _Route(acls.get_acl) for each in ("bucket", "object")},
    **{f"PUT {each} acl": _Route(acls.put_acl) for each in ("bucket", "object")},
    **{f"GET {each}": _Route(partial(settings.get_setting, each)) for each in settings.READABLE},
    **{f"PUT {each}": _Route(partial(settings.put_setting, each)) for each in settings.WRITABLE},
    **{f"DELETE {each}": _Route(partial(settings.confirm, status=204)) for each in settings.DELETABLE},
}
ROUTE_KEYS: Final = _ROUTES.keys()
_CONTENT_HANDLERS: Final = {
    downloads.get_object,
    *(route.handler for route in _ROUTES.values() if encryption.HEADER in route.headers),
}
"""The handlers whose responses say how the content is encrypted."""
_SUBRESOURCES: Final = {
    *(name for route in _ROUTES if " service " not in route for name in route.split()[2:3]),
    *("events", "part", "restore", "select", "session", "torrent"),
}
"""The parameters that select a read. Others are ignored there, as Amazon does."""
_ITEMS: Final = ("id", "annotationName")
"""Parameters that select one item of a setting, and come last in a route. By themselves they mean nothing."""
_is_harmless: Final = re.compile(
    "(?i)x-|content-|response-|(AWSAccessKeyId|Signature|Expires|versionId|cache-control)$"
).match
"""Bun and MinIO's SDKs add ``response-*`` parameters to presigned uploads too. Only a download uses them."""
_METHODS: Final = ("GET", "HEAD", "PUT", "POST", "DELETE")
_STORED_HEADERS: Final = re.compile(
    "x-amz-(grant-|object-lock-|object-ownership|storage-class|tagging(?!-count)|website-)"
)
"""Headers that describe what is being created. Some clients send them with every request.

``s3cmd modify`` sends back the headers of a response, and the number of tags among them asks for nothing.
"""
_GUARDED_HEADERS: Final = re.compile(
    "if-|content-range|(content-|repr-)?digest|x-amz-(bucket-|copy-source-(if-|range)|if-|mfa|rename-|write-offset-bytes"
    "|(copy-source-)?server-side-encryption|(source-)?expected-bucket-owner)|expires-in$"
    f"|{minio_extensions.HEADERS.pattern}"
)
"""The beginnings of the other headers that ask for a condition, a protection or a feature."""
_is_guarded: Final = lru_cache(maxsize=64)(_GUARDED_HEADERS.match)
_is_guarded_or_stored: Final = re.compile(f"{_GUARDED_HEADERS.pattern}|{_STORED_HEADERS.pattern}").match
_DEFAULTS: Final = {
    "x-amz-expected-bucket-owner": (OWNER_ID, ACCOUNT),
    "x-amz-grant-full-control": (f"id={OWNER_ID}", f'id="{OWNER_ID}"'),
    buckets.OWNERSHIP_HEADER: (*acls.OWNERSHIPS,),
    "x-amz-source-expected-bucket-owner": (OWNER_ID, ACCOUNT),
    "x-amz-bucket-namespace": ("global",),
    "x-amz-bucket-object-lock-enabled": ("false",),
    "x-amz-object-lock-event-hold": ("off",),
    "x-amz-object-lock-legal-hold": ("off",),
    "x-amz-server-side-encryption-bucket-key-enabled": ("false",),
    "x-amz-storage-class": ("standard",),
    "x-amz-tagging-directive": ("copy", "replace"),
    **dict.fromkeys(minio_extensions.SWITCHES, ("false",)),
}
"""The values with which such headers ask for what happens anyway."""


def handler_for(call: S3Call) -> Handler:
    """Return the handler of a request. Raises S3Error."""
    request = call.request
    target = call.target
    method = "COPY" if request.method == "PUT" and COPY_SOURCE in request.headers else request.method
    if target.key:
        kind = "object"
    elif target.bucket:
        kind = "bucket"
    else:
        kind = "service"
    subresources = _subresources(call) if call.query else ()
    route_key = " ".join((method, kind, *subresources))
    route = _ROUTES.get(route_key)
    if route is None or request.method not in _METHODS:
        if request.method in _METHODS and subresources:
            raise S3Error(
                "NotImplemented", f"{request.method} ?{'&'.join(subresources)} isn't supported on this {kind}."
            )
        why = "The specified method is not allowed against this resource."
        allow = {"Allow": ", ".join(each for each in _METHODS if f"{each} {kind}" in _ROUTES)}
        raise S3Error("MethodNotAllowed", why, allow, Method=request.method, ResourceType=kind.upper())
    if (
        call.query
        and versions.requested_id(call) not in (None, NULL_ID)
        and not _takes_version(method, kind, subresources)
    ):
        raise invalid_argument("versionId", call.query["versionId"], "This operation doesn't accept a version id.")
    if call.sender.policy is not None:
        actions.require_allowed(call, route_key)
    is_storing = request.method in ("PUT", "POST")
    must_be_evaluated = _is_guarded_or_stored if is_storing else _is_guarded
    for name in filter(must_be_evaluated, request.headers):
        if name not in route.headers:
            value = request.headers[name]
            is_default = value.lower() in _DEFAULTS.get(name, ()) or (not value and "if-" not in name)
            if not is_default:
                raise _unsupported_header(name)
    handler = route.handler
    involves_encryption = call.config.encrypted_disks or encryption.HEADER in request.headers
    if involves_encryption and handler in _CONTENT_HANDLERS:
        handler = partial(encryption.with_encryption, handler)
    if is_storing and acls.HEADER in request.headers:
        return partial(_with_acl, handler)
    return handler


def _unsupported_header(name: str) -> S3Error:
    if minio_extensions.HEADERS.match(name):
        return minio_extensions.unsupported_header(name)
    why = f"The header {name} isn't supported in this request."
    if "server-side-encryption-" in name:
        why += f" {encryption.ONLY_AES256}"
    elif name == "x-amz-storage-class":
        why = "Only STANDARD exists as a storage class. Choose that, or leave out x-amz-storage-class."
    return S3Error("NotImplemented", why, Header=name)


async def _with_acl(handler: Handler, call: S3Call) -> Response:
    await acls.require_true(call, call.request.headers[acls.HEADER])
    return await handler(call)


def is_form(request: Request) -> bool:
    """Return whether a POST is a form, whose sender is known only when its fields have arrived."""
    if not request.headers.get("content-type", "").lower().startswith("multipart/form-data"):
        return False
    names = (pair.partition("=")[0] for pair in request.raw_query.decode("latin-1").split("&") if pair)
    target = Location.parse(request.resource)
    return bool(target.bucket) and not target.key and all(map(_is_harmless, names))


def is_download(call: S3Call) -> bool:
    """Return whether a request is a GetObject or HeadObject of the current version."""
    is_read = call.request.method in ("GET", "HEAD") and bool(call.target.key)
    return is_read and "versionId" not in call.query and _subresources(call) in ([], ["partNumber"])


def _takes_version(method: str, kind: str, subresources: Sequence[str]) -> bool:
    """Return whether an operation is about an existing version, as opposed to a new one, an upload or a bucket."""
    is_write = method in ("PUT", "COPY", "POST") and not subresources
    return kind == "object" and not is_write and {"uploadId", "uploads"}.isdisjoint(subresources)


def _subresources(call: S3Call) -> list[str]:
    """Return the parameters that select the operation.

    For a change, that includes unknown ones: otherwise a new kind of request could overwrite or delete the object.
    """
    if call.request.method in ("GET", "HEAD"):
        names = sorted(name for name in call.query if name in _SUBRESOURCES or name.lower() in CONDITION_HEADERS)
        names = _without_headers(call, names)
        if PATH_PARAMETER in call.query and not call.target.bucket:
            return [PATH_PARAMETER, *names]
        if names:
            names += [name for name in _ITEMS if name in call.query]
        return names
    names = _without_headers(call, [name for name in call.query if not _is_harmless(name)])
    return sorted(names, key=lambda name: (name in _ITEMS, name))


def _without_headers(call: S3Call, names: list[str]) -> list[str]:
    """Return parameters without those that stand for a header of a presigned request."""
    if _SUBRESOURCES.issuperset(names):
        return names
    headers = headers_in_query(call.request)
    return [name for name in names if name in _SUBRESOURCES or name.lower() not in headers]

"""PostObject. A form that its policy allows becomes a PutObject: its fields are the headers, its file the body."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Final
from urllib.parse import quote, urlencode, urlsplit

import attrs

from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import checksums, minio_extensions, tags, xml
from fileserver.gateway.s3.api.call import Location, S3Call, invalid_argument
from fileserver.gateway.s3.api.metadata import CONTENT_HEADERS
from fileserver.gateway.s3.api.routing import handler_for
from fileserver.gateway.s3.api.subresources import acls
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.form_data import OVERHEAD_BYTES_MAX, Form
from fileserver.gateway.s3.form_policy import FormPolicy
from fileserver.gateway.s3.integrity import check_size
from fileserver.gateway.s3.signatures import CONTENT_SHA256, is_header_name
from fileserver.model.s3.signing import UNSIGNED_PAYLOAD

_is_header: Final = re.compile("x-amz-|if-|content-md5|expires-in$").match
_changes_the_body: Final = re.compile("x-amz-(copy-source|content-sha256|decoded-content-length|trailer)").match
"""As headers, these would turn the upload into a copy, or the file into chunks."""
_URL_CHARACTERS: Final = "%/:?#[]@!$&'()*+,;="


async def post_object(call: S3Call, form: Form) -> Response:
    """Answer PostObject, once the fields have arrived and their signature has been checked."""
    request = call.request
    fields = form.fields
    bucket = call.target.bucket
    handler_for(call)  # Refuses headers that would be ignored.
    minio_extensions.check_form(fields)
    has_sha256 = request.headers.get(CONTENT_SHA256, UNSIGNED_PAYLOAD) != UNSIGNED_PAYLOAD
    if has_sha256 or checksums.describes_content(request.headers):
        raise S3Error("NotImplemented", "A whole form can't have a checksum. Send that of the file in a field.")
    if not fields.get("key"):
        raise invalid_argument("key", "", "The form needs a field named key before the file, and it can't be empty.")
    sizes = range(call.config.max_file_bytes + 1)
    if "policy" in fields:
        policy = FormPolicy.parse(fields["policy"])
        policy.check(fields | {"bucket": bucket}, time.time())
        sizes = range(policy.sizes.start, min(policy.sizes.stop, sizes.stop))
    if fields.get("bucket", bucket) != bucket:
        raise invalid_argument("bucket", fields["bucket"], f"The form was sent to another bucket, {bucket}.")
    check_size(int(request.headers.get("content-length", 0)) - OVERHEAD_BYTES_MAX, sizes.stop - 1)
    # "chunked" says that the file's size is unknown.
    headers = _headers_of(fields) | {"host": request.headers.get("host", ""), "transfer-encoding": "chunked"}
    put = attrs.evolve(request, method="PUT", headers=headers, receive=partial(_receive, form, sizes), trailers={})
    put_call = attrs.evolve(call, request=put, target=Location.of(bucket, fields["key"]), query={})
    put_object = handler_for(put_call)  # A temporary key learns about ACLs only where it may put.
    await acls.require_true(put_call, request.headers.get(acls.HEADER, ""))
    stored = await put_object(put_call)
    return _success(put_call, fields, stored.headers)


async def _receive(form: Form, sizes: range) -> bytes:
    piece = await form.receive_file()
    check_size(form.file_bytes, sizes.stop - 1)
    if not piece and form.file_bytes < sizes.start:
        why = f"The file is smaller than the {sizes.start} bytes that the policy requires."
        raise S3Error("EntityTooSmall", why, ProposedSize=form.file_bytes, MinSizeAllowed=sizes.start)
    return piece


def _headers_of(fields: Mapping[str, str]) -> dict[str, str]:
    """Return the headers of the PutObject that does what a form asks for."""
    headers = {}
    for name, value in fields.items():
        if not (value or name.startswith(("x-amz-meta-", "if-"))):  # Browsers also send the inputs that are left empty.
            continue
        if _changes_the_body(name):
            raise S3Error("NotImplemented", f"The field {name} isn't supported in a form.")
        if name == "tagging":
            name = tags.HEADER
            value = _tagging_header(value)
        elif name == "acl":
            name = acls.HEADER
        elif name not in CONTENT_HEADERS and not _is_header(name):
            continue
        if not is_header_name(name) or name in headers:
            raise invalid_argument(name, value, "A field must have a name that a header can have, and only one.")
        headers[name] = value.encode().decode("latin-1")
    return headers


def _tagging_header(document: str) -> str:
    try:
        tagging = xml.parse(document.encode(), "Tagging")
    except ValueError as error:
        raise S3Error("MalformedXML", f"The XML in the field tagging is malformed: {error}.") from None
    return tags.from_document(tagging, tags.ON_OBJECT_MAX)  # Stored tags are a valid header.


def _success(call: S3Call, fields: Mapping[str, str], headers: dict[str, str]) -> Response:
    """Return the response that a form asks for. As at Amazon, an unusable address or status is ignored."""
    result = {"Bucket": call.target.bucket, "Key": call.target.key, "ETag": headers["ETag"]}
    if address := _redirection(fields.get("success_action_redirect") or fields.get("redirect", ""), result):
        return Response(303, headers | {"Location": address})
    status = fields.get("success_action_status")
    url = call.target_url()
    if status != "201":
        return Response(200 if status == "200" else 204, headers | {"Location": url})
    body = xml.document("PostResponse", xml.fields(Location=url, **result), namespace="")
    return Response(201, headers | {"Location": url, "Content-Type": "application/xml"}, body)


def _redirection(address: str, result: Mapping[str, str]) -> str | None:
    """Return an address with the result added to its query; None unless it is an absolute URL of the web."""
    with suppress(ValueError):
        parts = urlsplit(quote(address, safe=_URL_CHARACTERS))
        if parts.scheme in ("http", "https") and parts.hostname:
            added = urlencode({name.lower(): value for name, value in result.items()}, quote_via=quote)
            return parts._replace(query=f"{parts.query}&{added}" if parts.query else added).geturl()
    return None

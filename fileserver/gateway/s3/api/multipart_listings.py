"""ListMultipartUploads and ListParts."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from itertools import starmap
from typing import Final

from fileserver.gateway.http.messages import Response
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX
from fileserver.gateway.listing_slots import wait_for_slot
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.api.call import OWNER, S3Call, invalid_argument, number, xml_response
from fileserver.gateway.s3.api.listings import after_all, common_prefix, start_name, url_encoding
from fileserver.gateway.s3.api.metadata import xml_date
from fileserver.gateway.s3.api.multipart import checksum_fields, etag_of, find_upload, scheme_of
from fileserver.gateway.s3.api.versions import abort_headers
from fileserver.model.answers import UploadList
from fileserver.model.files import PATH_BYTES_MAX
from fileserver.model.multipart import LISTED_MAX, MultipartUpload, UploadedPart
from fileserver.model.names import name_of, path_of, stem_of, text_of
from fileserver.model.queries import ListUploads
from fileserver.protocol.fields import is_upload_id

_OWNERSHIP: Final = (
    xml.element("Initiator", OWNER) + xml.element("Owner", OWNER) + xml.field("StorageClass", "STANDARD")
)


async def list_parts(call: S3Call) -> Response:
    """Answer ListParts."""
    count = min(number("max-parts", call.query.get("max-parts", str(LISTED_MAX))), LISTED_MAX)
    after = number("part-number-marker", call.query.get("part-number-marker") or "0")
    await wait_for_slot(call.request, call.sender.upstream, SMALL_BYTES_MAX)
    upload = await find_upload(call, count, after)
    last = max(upload.parts, default=after)
    scheme = scheme_of(upload)
    is_truncated = False
    if 0 < count == len(upload.parts):
        following = await find_upload(call, count=1, after=last)
        is_truncated = bool(following.parts)
    return xml_response(
        "ListPartsResult",
        xml.fields(Bucket=call.target.bucket, Key=call.target.key, UploadId=upload.id.decode()),
        _OWNERSHIP,
        xml.fields(ChecksumAlgorithm=scheme.algorithm.upper(), ChecksumType=scheme.type) if scheme else "",
        xml.fields(PartNumberMarker=after, NextPartNumberMarker=last, MaxParts=count, IsTruncated=is_truncated),
        *starmap(_part, upload.parts.items()),
        headers=await abort_headers(call, upload.began_us),
    )


def _part(number: int, part: UploadedPart) -> str:
    fields = xml.fields(PartNumber=number, LastModified=xml_date(part.modified_us), ETag=etag_of(part), Size=part.size)
    return xml.element("Part", fields, checksum_fields(part.attributes))


async def list_uploads(call: S3Call) -> Response:
    """Answer ListMultipartUploads."""
    query = call.query
    encoding = url_encoding(call)
    prefix = query.get("prefix", "")
    delimiter = query.get("delimiter", "")
    marker = query.get("key-marker", "")
    id_marker = query.get("upload-id-marker", "") if marker else ""
    if id_marker and not is_upload_id(id_marker.encode()):
        raise invalid_argument("upload-id-marker", id_marker, "This isn't the id of an upload.")
    count = min(number("max-uploads", query.get("max-uploads", str(LISTED_MAX))), LISTED_MAX)
    await call.require_bucket(call.target)
    entries: list[tuple[str, MultipartUpload | None]] = []
    async with aclosing(_entries(call, prefix, delimiter, marker, id_marker)) as following:
        async for entry in following:
            entries.append(entry)
            if len(entries) > count:
                break
    is_truncated = 0 < count < len(entries)
    entries = entries[:count]
    last_key, last_upload = entries[-1] if entries else ("", None)
    key_field = partial(xml.key_field, encoding=encoding)
    return xml_response(
        "ListMultipartUploadsResult",
        xml.field("Bucket", call.target.bucket),
        key_field("KeyMarker", marker),
        xml.field("UploadIdMarker", id_marker),
        key_field("NextKeyMarker", last_key),
        xml.field("NextUploadIdMarker", last_upload.id.decode() if last_upload else ""),
        key_field("Prefix", prefix),
        key_field("Delimiter", delimiter or None),
        xml.fields(MaxUploads=count, EncodingType=encoding, IsTruncated=is_truncated),
        *(xml.element("Upload", key_field("Key", key), _description(upload)) for key, upload in entries if upload),
        *(xml.element("CommonPrefixes", key_field("Prefix", key)) for key, upload in entries if not upload),
    )


def _description(upload: MultipartUpload) -> str:
    return xml.field("UploadId", upload.id.decode()) + _OWNERSHIP + xml.field("Initiated", xml_date(upload.began_us))


async def _entries(
    call: S3Call, prefix: str, delimiter: str, marker: str, id_marker: str
) -> AsyncGenerator[tuple[str, MultipartUpload | None], None]:
    """Yield the keys with their uploads, and the common prefixes with None, that follow the markers."""
    folder = f"{call.target.bucket}/"
    whole_prefix = (folder + prefix).encode()
    group = common_prefix(marker, prefix, delimiter)
    while len(whole_prefix) <= PATH_BYTES_MAX:
        if group is not None:
            start = after_all(group)
        elif marker and not id_marker:
            start = f"{marker}\0"  # Skip all uploads of that key.
        else:
            start = marker
        if start is None:
            return
        after = id_marker.encode() if group is None else b""
        query = ListUploads(LISTED_MAX, name_of(stem_of(whole_prefix)), start_name(folder + start), after)
        await call.wait_to_list(query)
        uploads = (await call.sender.upstream.ask(query, UploadList)).uploads
        for upload in uploads:
            marker = text_of(path_of(upload.name))[len(folder) :]
            id_marker = upload.id.decode()
            previous = group
            group = common_prefix(marker, prefix, delimiter)
            if not marker.startswith(prefix):
                continue
            if group is None:
                yield marker, upload
            elif group != previous:
                yield group, None
        if len(uploads) < LISTED_MAX:
            return

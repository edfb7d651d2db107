"""Multipart uploads: beginning one, adding parts, and completing or aborting it.

The store keeps the parts (:mod:`fileserver.model.multipart`), so every request can go to another server. A part has its
MD5 and checksum as attributes, from which those of the object are computed without reading any content.
"""

from __future__ import annotations

import hashlib
import re
import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import pairwise
from typing import Final, NamedTuple
from xml.etree.ElementTree import Element

from fileserver.client.errors import BadRequestError, ClientError, NoSuchFileError, VersionError
from fileserver.client.session import Reply, expect
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import checksums, protection_formats, xml
from fileserver.gateway.s3.api import metadata, versions
from fileserver.gateway.s3.api.call import S3Call, invalid_argument, number, xml_response
from fileserver.gateway.s3.api.conditions import Checks, attempts, copy_source, write_conditionally
from fileserver.gateway.s3.api.objects import digests_of, metadata_edit
from fileserver.gateway.s3.api.subresources import object_lock
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.integrity import check_size
from fileserver.model.answers import PartList
from fileserver.model.attributes.checksums import ALGORITHMS
from fileserver.model.commands import (
    AbortUpload,
    BeginUpload,
    CompleteUpload,
    CopyPart,
    Proposal,
    PutPart,
)
from fileserver.model.errors import Reason
from fileserver.model.files import CHECKSUM_PREFIX, ETAG_ATTRIBUTE, Attributes, File, merged_attributes
from fileserver.model.keeping.kept import Protection
from fileserver.model.multipart import (
    LISTED_MAX,
    PART_BYTES_MIN,
    PARTS_ATTRIBUTE,
    PARTS_MAX,
    MultipartUpload,
    UploadedPart,
)
from fileserver.model.queries import ListParts
from fileserver.protocol.fields import is_upload_id
from fileserver.protocol.requests import Request

_ALGORITHM_ATTRIBUTE: Final = f"{CHECKSUM_PREFIX}algorithm"
_TYPE_ATTRIBUTE: Final = f"{CHECKSUM_PREFIX}type"
_UNTIL_COMPLETION: Final = (_ALGORITHM_ATTRIBUTE, _TYPE_ATTRIBUTE, protection_formats.UPLOAD_ATTRIBUTE)
"""The attributes of an upload that its object doesn't get."""
_UPLOAD_ATTRIBUTE: Final = f"{CHECKSUM_PREFIX}upload"
"""The id of the upload that has made an object, by which a repeated completion is recognised."""
_OWN_RANGE_ATTRIBUTE: Final = "own-range"
"""The version and the offset of a part that was copied from the very object that its upload will replace."""
_ALGORITHM_HEADER: Final = "x-amz-checksum-algorithm"
_TYPE_HEADER: Final = "x-amz-checksum-type"
_RANGE_HEADER: Final = "x-amz-copy-source-range"
_SIZE_HEADER: Final = "x-amz-mp-object-size"
_COMPOSITE: Final = "COMPOSITE"
_FULL_OBJECT: Final = "FULL_OBJECT"
_match_range: Final = re.compile(r"bytes=([0-9]{1,18})-([0-9]{1,18})").fullmatch
_is_md5: Final = re.compile(r"[0-9a-f]{32}").fullmatch


class Scheme(NamedTuple):
    """How the checksum of an object is computed."""

    algorithm: str
    type: str


class _Choice(NamedTuple):
    """A part as the request to complete an upload describes it."""

    number: int
    etag: str
    checksums: dict[str, str]


# Finding an upload


def _no_such_upload(call: S3Call) -> S3Error:
    why = "The specified upload does not exist. It may have been completed or aborted, or have expired."
    return S3Error("NoSuchUpload", why, UploadId=call.query["uploadId"])


@contextmanager
def _requiring_upload(call: S3Call) -> Iterator[None]:
    """Raise NoSuchUpload if the server says that there is none."""
    try:
        yield
    except BadRequestError as error:
        if error.reason is Reason.NO_UPLOAD:
            raise _no_such_upload(call) from None
        raise


async def _call_for_upload(call: S3Call, request_for: Callable[[bytes], Request]) -> Reply:
    """Send a request with the id of the upload. Raises NoSuchUpload or NoSuchBucket."""
    try:
        with _requiring_upload(call):
            upload_id = call.query["uploadId"].encode()
            if not is_upload_id(upload_id):
                raise _no_such_upload(call)
            return await call.sender.upstream.call(request_for(upload_id))
    except S3Error:
        await call.require_bucket(call.target)
        raise


async def find_upload(call: S3Call, count: int = 0, after: int = 0) -> MultipartUpload:
    """Return the request's upload with up to ``count`` of its parts. Raises NoSuchUpload or NoSuchBucket."""
    reply = await _call_for_upload(call, lambda upload_id: ListParts(call.target.name, upload_id, count, after))
    return expect(PartList, reply).upload


def scheme_of(upload: MultipartUpload) -> Scheme | None:
    """Return the checksum that was asked for when an upload began, if any."""
    attributes = dict(upload.attributes)
    algorithm = attributes.get(_ALGORITHM_ATTRIBUTE, "")
    kind = attributes.get(_TYPE_ATTRIBUTE, "")
    return Scheme(algorithm, kind) if algorithm in ALGORITHMS and kind in _types_for(algorithm) else None


def _types_for(algorithm: str) -> tuple[str, ...]:
    """Return the types of checksum that Amazon allows with an algorithm. The first is the default."""
    if algorithm == "crc64nvme":
        return (_FULL_OBJECT,)
    return (_COMPOSITE, _FULL_OBJECT) if algorithm in checksums.CRCS else (_COMPOSITE,)


def etag_of(part: UploadedPart) -> str:
    """Return the ETag of a part in quotation marks."""
    return metadata.etag_of(File(part.revision, 0, part.size, b"", part.attributes))


def checksum_fields(attributes: Attributes) -> str:
    """Return the elements that report the checksums of a part."""
    return metadata.part_checksum_fields(metadata.checksums_of(attributes))


# Beginning and aborting


async def create_upload(call: S3Call) -> Response:
    """Answer CreateMultipartUpload."""
    target = call.target
    attributes = metadata.attributes_from(call.request.headers)
    if scheme := _requested_scheme(call.request.headers):
        attributes |= {_ALGORITHM_ATTRIBUTE: scheme.algorithm, _TYPE_ATTRIBUTE: scheme.type}
    if protection := protection_formats.from_headers(call.request.headers):
        await object_lock.require_may_protect(call)
        attributes |= protection_formats.upload_attributes(protection)
    upload_id = f"{time.time_ns():016x}{secrets.token_hex(16)}"  # S3 lists the uploads of one key by their age.
    begin = BeginUpload(target.name, upload_id.encode(), tuple(sorted(attributes.items())))
    await write_conditionally(call, lambda checks: call.commit(*checks, begin))
    headers = {_ALGORITHM_HEADER: scheme.algorithm.upper(), _TYPE_HEADER: scheme.type} if scheme else {}
    with suppress(ClientError):  # The upload has begun, so the request must not fail any more.
        if (await call.rules(target)).lifecycle:
            begun = await call.sender.upstream.ask(ListParts(target.name, upload_id.encode(), 0, 0), PartList)
            headers |= await versions.abort_headers(call, begun.upload.began_us)
    fields = xml.fields(Bucket=target.bucket, Key=target.key, UploadId=upload_id)
    return xml_response("InitiateMultipartUploadResult", fields, headers=headers)


def _requested_scheme(headers: Mapping[str, str]) -> Scheme | None:
    if checksums.describes_content(headers):
        raise S3Error("InvalidRequest", "Send the checksum of the object when you complete the upload.")
    if _ALGORITHM_HEADER not in headers:
        if _TYPE_HEADER in headers:
            raise S3Error("InvalidRequest", f"{_TYPE_HEADER} can only be used together with {_ALGORITHM_HEADER}.")
        return None
    algorithm = checksums.algorithm_named(headers[_ALGORITHM_HEADER])
    types = _types_for(algorithm)
    kind = headers.get(_TYPE_HEADER, types[0]).upper()
    if kind not in types:
        raise S3Error("InvalidRequest", f"With {algorithm.upper()}, {_TYPE_HEADER} must be {' or '.join(types)}.")
    return Scheme(algorithm, kind)


async def abort_upload(call: S3Call) -> Response:
    """Answer AbortMultipartUpload."""
    await _call_for_upload(call, lambda upload_id: Proposal((AbortUpload(call.target.name, upload_id),)))
    return Response(204)


# Adding parts


def _part_attributes(md5: bytes, checksum: tuple[str, str] | None) -> Attributes:
    return tuple(sorted(metadata.digest_attributes(md5, checksum).items()))


async def upload_part(call: S3Call) -> Response:
    """Answer UploadPart."""
    part_number = number("partNumber", call.query["partNumber"], 1, PARTS_MAX)
    upload = await find_upload(call)
    size_max = call.config.max_file_bytes
    payload = call.content()
    with _requiring_upload(call):
        scheme = scheme_of(upload)
        if scheme is not None:
            algorithm = payload.verifier.ensure_checksum(scheme.algorithm)
            if algorithm != scheme.algorithm:
                raise _wrong_algorithm(scheme, algorithm)
        part = partial(PutPart, upload.name, upload.id, part_number, size_max=size_max)
        await payload.send(part, lambda: _part_attributes(payload.md5, payload.checksum))
    headers = {"ETag": f'"{payload.md5.hex()}"'}
    if payload.checksum:
        algorithm, value = payload.checksum
        headers[checksums.HEADER_PREFIX + algorithm] = value
    return Response(200, headers)


def _wrong_algorithm(scheme: Scheme, algorithm: str) -> S3Error:
    why = f"The upload was created for {scheme.algorithm.upper()} checksums, and this one is {algorithm.upper()}."
    return S3Error("InvalidRequest", why)


async def copy_part(call: S3Call) -> Response:
    """Answer UploadPartCopy. The content is read for its checksums, but the part shares that of its source."""
    await call.refuse_body()
    part_number = number("partNumber", call.query["partNumber"], 1, PARTS_MAX)
    upload = await find_upload(call)
    size_max = call.config.max_file_bytes
    scheme = scheme_of(upload)
    for _ in attempts():
        source, file, _, _, source_headers = await copy_source(call)
        start, length = _copied_range(call.request.headers.get(_RANGE_HEADER), file.size)
        with suppress(NoSuchFileError, VersionError), _requiring_upload(call):  # The source has changed.
            algorithm = scheme.algorithm if scheme else None
            md5, checksum = await digests_of(call, source.name, file.version, start, length, algorithm)
            attributes = _part_attributes(md5, checksum)
            if source == call.target:
                attributes = merged_attributes(attributes, (_own_range(file, start),))
            place = upload.name, upload.id, part_number
            copy = CopyPart(source.name, file.version, start, length, *place, size_max, attributes)
            await call.sender.upstream.call(Proposal((copy,)))
            part = (await find_upload(call, 1, part_number - 1)).parts[part_number]
            etag = f'"{dict(attributes)[ETAG_ATTRIBUTE]}"'
            fields = xml.fields(LastModified=metadata.xml_date(part.modified_us), ETag=etag)
            return xml_response("CopyPartResult", fields, checksum_fields(attributes), headers=source_headers)
    raise AssertionError("the last attempt raises an error")


def _own_range(file: File, start: int) -> tuple[str, str]:
    return _OWN_RANGE_ATTRIBUTE, f"{file.version} {start}"


def _copied_range(text: str | None, size: int) -> tuple[int, int]:
    """Return the first byte and the length."""
    if text is None:
        return 0, size
    match = _match_range(text)
    if match is None or int(match[1]) > int(match[2]):
        raise invalid_argument(_RANGE_HEADER, text, f"{_RANGE_HEADER} must have the form bytes=first-last.")
    first = int(match[1])
    last = int(match[2])
    if last >= size:
        raise invalid_argument(_RANGE_HEADER, text, f"The source has only {size} bytes.")
    return first, last + 1 - first


# Completing


async def complete_upload(call: S3Call) -> Response:
    """Answer CompleteMultipartUpload. It can be repeated until the object is changed."""
    target = call.target
    choices = _parse_choices(await call.document("CompleteMultipartUpload", with_checksum=False))
    is_new = True
    try:
        attributes, result = await _complete(call, choices)
    except S3Error as error:
        # A client that repeats its request must not be told that it has lost against itself.
        if error.code not in ("NoSuchUpload", "PreconditionFailed"):
            raise
        file = await call.lookup(target.name)
        made = {(_UPLOAD_ATTRIBUTE, call.query["uploadId"]), (ETAG_ATTRIBUTE, _combined_etag(choices))}
        if file is None or not made.issubset(file.attributes):
            raise
        attributes = file.attributes
        result = file.version
        is_new = False
    return xml_response(
        "CompleteMultipartUploadResult",
        xml.fields(Location=call.target_url(), Bucket=target.bucket, Key=target.key),
        xml.field("ETag", f'"{_combined_etag(choices)}"'),
        metadata.checksum_fields(metadata.checksums_of(attributes)),
        headers=await versions.written_headers(call, result, is_new=is_new),
    )


def _parse_choices(root: Element | None) -> list[_Choice]:
    choices = []
    parts = [] if root is None else root.findall("Part")
    for part in parts:
        fields = {child.tag: (child.text or "").strip() for child in part}
        if "PartNumber" not in fields or "ETag" not in fields:
            raise S3Error("MalformedXML", "Each Part needs a PartNumber and an ETag.")
        stated = {
            checksums.algorithm_named(tag.removeprefix("Checksum")): text
            for tag, text in fields.items()
            if tag.startswith("Checksum") and text
        }
        choices.append(_Choice(number("PartNumber", fields["PartNumber"]), fields["ETag"].strip('"'), stated))
    if not 0 < len(choices) <= PARTS_MAX:
        raise S3Error("MalformedXML", f"List from 1 to {PARTS_MAX} parts.")
    if any(left.number >= right.number for left, right in pairwise(choices)):
        raise S3Error("InvalidPartOrder", "The list of parts must be in ascending order of their numbers.")
    return choices


def _combined_etag(choices: Sequence[_Choice]) -> str:
    """Return the ETag as Amazon computes it. Parts that came through the line protocol have no MD5."""
    digests = (bytes.fromhex(each.etag) if _is_md5(each.etag) else each.etag.encode() for each in choices)
    return f"{hashlib.md5(b''.join(digests), usedforsecurity=False).hexdigest()}-{len(choices)}"


async def _complete(call: S3Call, choices: Sequence[_Choice]) -> tuple[Attributes, Reply]:
    """Create the object, and return its attributes and its version."""
    numbers = b" ".join(b"%d" % each.number for each in choices)
    size_max = call.config.max_file_bytes

    for _ in attempts():
        upload = await _with_all_parts(call)
        attributes = _object_attributes(call, upload, choices)
        command = CompleteUpload(upload.name, upload.id, upload.revision, numbers, size_max, attributes)
        parts = [upload.parts[each.number] for each in choices]
        protection = _protection_of(call, upload)
        try:
            with _requiring_upload(call):
                return attributes, await write_conditionally(
                    call, partial(_commit_parts, call, command, parts), protection
                )
        except BadRequestError as error:
            if error.reason is not Reason.PART_CHANGED:
                raise
    raise AssertionError("the last attempt raises an error")


def _protection_of(call: S3Call, upload: MultipartUpload) -> Protection | None:
    """Return the protection with which an upload began. A client may repeat its headers on completion."""
    protection = protection_formats.from_upload(upload.attributes)
    if protection_formats.from_headers(call.request.headers) not in (None, protection):
        raise S3Error("InvalidRequest", "Send the Object Lock headers when you create the upload.")
    return protection


async def _commit_parts(call: S3Call, command: CompleteUpload, parts: Sequence[UploadedPart], checks: Checks) -> Reply:
    """Clients edit a large object's metadata by copying it onto itself in parts. That must keep its deadline."""
    name = command.name
    if _OWN_RANGE_ATTRIBUTE in dict(parts[0].attributes):
        file = await call.lookup(name)
        if file is not None and _add_up_to(file, parts):
            edit = metadata_edit(name, file, command.attributes, keeps_attributes=False)
            reply = await call.commit(*checks, *edit)
            with suppress(ClientError):  # A transaction can't contain this. If it fails, the upload expires.
                await call.sender.upstream.change(AbortUpload(name, command.upload))
            return reply
    return await call.commit(*checks, command)


def _add_up_to(file: File, parts: Sequence[UploadedPart]) -> bool:
    """Return whether the parts were copied from this version, and cover it in order."""
    start = 0
    for part in parts:
        if _own_range(file, start) not in part.attributes:
            return False
        start += part.size
    return start == file.size


async def _with_all_parts(call: S3Call) -> MultipartUpload:
    """Return the upload. It has the revision of the first page, so the store refuses parts that have changed since."""
    upload = page = await find_upload(call, LISTED_MAX)
    parts = dict(page.parts)
    while len(page.parts) == LISTED_MAX:
        page = await find_upload(call, LISTED_MAX, max(page.parts))
        parts |= page.parts
    return upload._replace(parts=parts)


def _object_attributes(call: S3Call, upload: MultipartUpload, choices: Sequence[_Choice]) -> Attributes:
    """Check the request against the parts, and return the attributes of the object."""
    parts = [_chosen_part(upload, choice) for choice in choices]
    _check_sizes(call, choices, parts)
    values = {key: text for key, text in upload.attributes if key not in _UNTIL_COMPLETION}
    values |= {ETAG_ATTRIBUTE: _combined_etag(choices), _UPLOAD_ATTRIBUTE: upload.id.decode()}
    values |= _object_checksum(call.request.headers, scheme_of(upload), choices, parts)
    sizes = {PARTS_ATTRIBUTE: metadata.format_parts(part.size for part in parts)}
    stored = [metadata.checksums_of(part.attributes) for part in parts]
    part_checksums = {
        metadata.PART_CHECKSUMS_PREFIX + algorithm: ",".join(each.get(algorithm, "") for each in stored)
        for algorithm in metadata.checksums_of(tuple(values.items()))
    }
    return metadata.fitting(values | sizes | part_checksums)


def _chosen_part(upload: MultipartUpload, choice: _Choice) -> UploadedPart:
    part = upload.parts.get(choice.number)
    if (
        part is None
        or etag_of(part) != f'"{choice.etag}"'
        or not choice.checksums.items() <= metadata.checksums_of(part.attributes).items()
    ):
        why = f"Part {choice.number} wasn't uploaded, or has another ETag or checksum."
        raise S3Error("InvalidPart", why, UploadId=upload.id.decode(), PartNumber=choice.number, ETag=choice.etag)
    return part


def _check_sizes(call: S3Call, choices: Sequence[_Choice], parts: Sequence[UploadedPart]) -> None:
    for choice, part in zip(choices, parts[:-1], strict=False):
        if part.size < PART_BYTES_MIN:
            raise S3Error(
                "EntityTooSmall",
                f"All parts but the last must have at least {PART_BYTES_MIN} bytes.",
                ProposedSize=part.size,
                MinSizeAllowed=PART_BYTES_MIN,
                PartNumber=choice.number,
                ETag=choice.etag,
            )
    size = sum(part.size for part in parts)
    check_size(size, call.config.max_file_bytes)
    if call.request.headers.get(_SIZE_HEADER, str(size)) != str(size):
        raise S3Error("InvalidRequest", f"The parts have {size} bytes, which isn't what {_SIZE_HEADER} says.")


def _object_checksum(
    headers: Mapping[str, str], scheme: Scheme | None, choices: Sequence[_Choice], parts: Sequence[UploadedPart]
) -> dict[str, str]:
    """Compute the object's checksum if it has one, check it against the headers, and return it as an attribute."""
    stated = checksums.checksum_in(headers)
    stated_algorithm, stated_value = stated or ("", "")
    stated_type = headers.get(_TYPE_HEADER, "").upper()
    if scheme is None:
        if stated is None:
            return {}
        is_composite = "-" in stated_value or stated_algorithm not in checksums.CRCS
        scheme = Scheme(stated_algorithm, _COMPOSITE if is_composite else _FULL_OBJECT)
    elif scheme.type == _COMPOSITE and not all(choice.checksums for choice in choices):
        raise S3Error("InvalidRequest", f"List each part with its {scheme.algorithm.upper()} checksum.")
    if stated is not None and stated_algorithm != scheme.algorithm:
        raise _wrong_algorithm(scheme, stated_algorithm)
    if stated_type not in ("", scheme.type):
        raise S3Error("BadDigest", f"The upload has a checksum of the type {scheme.type}.")
    value = _combined_checksum(scheme, parts)
    if stated is not None and stated_value not in (value, value.partition("-")[0]):
        raise S3Error("BadDigest", f"The object doesn't match its {scheme.algorithm.upper()} checksum.")
    return {CHECKSUM_PREFIX + scheme.algorithm: value}


def _combined_checksum(scheme: Scheme, parts: Sequence[UploadedPart]) -> str:
    algorithm = scheme.algorithm
    values = [metadata.checksums_of(part.attributes).get(algorithm, "") for part in parts]
    if not all(values):
        why = f"Not all parts have a {algorithm.upper()} checksum. Create the upload with {_ALGORITHM_HEADER}."
        raise S3Error("InvalidRequest", why)
    digests = [checksums.decode(algorithm, value) for value in values]
    if scheme.type == _FULL_OBJECT:
        return checksums.encode(checksums.combine(algorithm, zip(digests, (each.size for each in parts), strict=True)))
    checksum = ALGORITHMS[algorithm]()
    checksum.update(b"".join(digests))
    return f"{checksums.encode(checksum.digest())}-{len(parts)}"

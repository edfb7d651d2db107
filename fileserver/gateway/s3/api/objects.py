"""PutObject, CopyObject and GetObjectAttributes."""

from __future__ import annotations

import asyncio
import time
from contextlib import aclosing, suppress
from functools import partial
from itertools import islice
from typing import Final

from fileserver.client.errors import ClientError, GoneError, NoSuchFileError
from fileserver.client.locks.refusals import refuse_held_lock
from fileserver.client.session import expect
from fileserver.gateway.direct_reads import open_range
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import checksums, protection_formats, tags, xml
from fileserver.gateway.s3.api import metadata, versions
from fileserver.gateway.s3.api.call import S3Call, invalid_argument, number, xml_response
from fileserver.gateway.s3.api.conditions import Checks, copy_source, parse_copy_source, write_conditionally
from fileserver.gateway.s3.api.subresources import encryption
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.integrity import BodyVerifier, check_size
from fileserver.host.http.responses import http_date
from fileserver.model.attributes.metadata import after_overwrite
from fileserver.model.commands import Check, CheckTags, Command, Copy, CopyVersion, Revert, Write
from fileserver.model.files import (
    MICROSECONDS,
    Attributes,
    File,
    Name,
    tags_checksum,
    with_flags,
    with_tags,
)
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.queries import MayWrite

_DIRECTIVE: Final = "x-amz-metadata-directive"
TAGGING_DIRECTIVE: Final = "x-amz-tagging-directive"
_WANTED: Final = "x-amz-object-attributes"
_LISTED_PARTS_MAX: Final = 1000


async def put_object(call: S3Call) -> Response:
    """Answer PutObject."""
    attributes = metadata.attributes_from(call.request.headers)
    protection = protection_formats.from_headers(call.request.headers)

    def describe() -> Attributes:
        return tuple(sorted((attributes | metadata.digest_attributes(payload.md5, payload.checksum)).items()))

    payload = call.content()
    if algorithm := _requested_algorithm(call):
        payload.verifier.ensure_checksum(algorithm)
    result = await write_conditionally(
        call, partial(payload.send, partial(Write, call.target.name), describe), protection
    )
    headers = {"ETag": f'"{payload.md5.hex()}"'}
    if payload.checksum:
        headers |= metadata.checksum_headers(dict([payload.checksum]))
    return Response(200, headers | await versions.written_headers(call, result))


def _requested_algorithm(call: S3Call) -> str | None:
    named = call.request.headers.get("x-amz-checksum-algorithm")
    return checksums.algorithm_named(named) if named else None


def _replaces(call: S3Call, header: str) -> bool:
    """Return whether a directive of a copy says REPLACE. Raises S3Error."""
    directive = call.request.headers.get(header, "COPY")
    if directive.upper() not in ("COPY", "REPLACE"):
        raise invalid_argument(header, directive, f"{header} must be COPY or REPLACE.")
    return directive.upper() == "REPLACE"


async def copy_object(call: S3Call) -> Response:
    """Answer CopyObject. The copy shares the content of its source, which is read only for missing checksums."""
    target = call.target
    headers = call.request.headers
    replacement = metadata.attributes_from(headers) if _replaces(call, _DIRECTIVE) else None
    new_tags = tags.from_header(headers.get(tags.HEADER, "")) if _replaces(call, TAGGING_DIRECTIVE) else None
    algorithm = _requested_algorithm(call)
    protection = protection_formats.from_headers(headers)
    names_storage = "x-amz-storage-class" in headers or encryption.HEADER in headers
    await call.refuse_body()

    async def copy(checks: Checks) -> tuple[File, dict[str, str]]:
        source, file, is_kept, is_named_version, source_headers = await copy_source(call)
        changes_metadata = (replacement, new_tags, algorithm, protection) != (None, None, None, None) or names_storage
        if source == target and not (changes_metadata or is_named_version):
            raise S3Error("InvalidRequest", f"To copy an object to itself, change its metadata: {_DIRECTIVE}: REPLACE.")
        if source != target:  # The source may date from a time with a higher limit.
            check_size(file.size, call.config.max_file_bytes)
        if new_tags is None and metadata.tags_of(file.attributes):
            _require_right_to_copy_tags(call)
        values = dict(with_flags(0, file.attributes))
        if replacement is not None:
            values = metadata.lasting_attributes(file.attributes) | replacement
        values = dict(
            with_tags(metadata.tags_of(file.attributes) if new_tags is None else new_tags, (*values.items(),))
        )
        if algorithm is not None and not metadata.has_full_checksum(file.attributes, algorithm):
            digests = await digests_of(call, source.name, file.version, 0, file.size, algorithm)
            values = metadata.without_digests(values) | metadata.digest_attributes(*digests)
        attributes = metadata.fitting(values)
        keeps_all = new_tags is None and attributes == file.attributes
        given = () if keeps_all else attributes
        commands: tuple[Command, ...]
        if source == target and is_named_version and keeps_all and await _reverts_expiring_file(call, file):
            commands = (Revert(target.name, file.version),)
        elif is_kept:
            commands = (CopyVersion(source.name, file.version, target.name, given, keeps_all),)
        elif source == target:  # `Copy` would drop the deadline, which a touch may have set since the lookup.
            commands = metadata_edit(target.name, file, given, keeps_attributes=keeps_all)
        else:
            commands = (Check(source.name, file.version), Copy(source.name, target.name, given, keeps_all))
        if new_tags is not None or (keeps_all and call.sender.policy is None):
            reply = await call.commit(*checks, *commands)
        else:
            # The attributes or a policy's decision depend on the source's tags, which can change within a version.
            same_tags = CheckTags(source.name, file.version, tags_checksum(file.attributes))
            reply = await call.commit(same_tags, *checks, *commands)
        made = file._replace(version=expect(int, reply), attributes=attributes, modified_us=time.time_ns() // 1000)
        return made, source_headers

    result, source_headers = await write_conditionally(call, copy, protection)
    return await _copy_result(call, result, source_headers)


def _require_right_to_copy_tags(call: S3Call) -> None:
    """Check a temporary key's policy. Tags can select lifecycle rules, so a copy mustn't be a way to set them."""
    source, version_id = parse_copy_source(call.request)
    call.sender.require("GetObjectTagging" if version_id is None else "GetObjectVersionTagging", source.path)
    call.sender.require("PutObjectTagging", call.target.path)


def metadata_edit(name: Name, file: File, attributes: Attributes, *, keeps_attributes: bool) -> tuple[Command, ...]:
    """Return the commands that copy a file onto itself, keeping the deadline it has at the commit. Raises S3Error."""
    refuse_held_lock(name, file)
    if is_lock(file):
        why = "The object is a held lock, which its holder would lose if it were copied onto itself. Skip this object."
        raise S3Error("InvalidRequest", why)
    return Check(name, file.version), CopyVersion(name, file.version, name, attributes, keeps_attributes)


async def _copy_result(call: S3Call, result: File, source_headers: dict[str, str]) -> Response:
    with suppress(ClientError):  # The copy has been made, and only its exact date is missing.
        current = await call.lookup(call.target.name)
        if current is not None and current.version == result.version:
            result = current
    is_new = result.identity == result.version  # A revert can continue a file.
    return xml_response(
        "CopyObjectResult",
        xml.fields(LastModified=metadata.xml_date(result.modified_us), ETag=metadata.etag_of(result)),
        metadata.checksum_fields(metadata.checksums_of(result.attributes)),
        headers=source_headers | await versions.written_headers(call, result.version, is_new=is_new),
    )


async def _reverts_expiring_file(call: S3Call, old: File) -> bool:
    """Return whether `Revert` should stand in for a copy. It spares a held lock, and works when a quota is used up."""
    name = call.target.name
    current = await call.lookup(name)
    if current is None or not current.deadline_us:
        return False
    return after_overwrite(name, current.attributes, old.attributes) == old.attributes


async def digests_of(
    call: S3Call, source: Name, version: int, start: int, length: int, algorithm: str | None
) -> tuple[bytes, tuple[str, str] | None]:
    """Return the MD5 and the checksum of a range. Raises NoSuchFileError if that version can't be read any more."""
    await call.sender.upstream.call(MayWrite(call.target.name))  # Don't hash gigabytes for a copy that will be denied.
    verifier = BodyVerifier({}, None, length)
    if algorithm is not None:
        verifier.ensure_checksum(algorithm)
    try:
        pieces = await open_range(call.sender.upstream, source, version, start, length)
    except GoneError as error:
        raise NoSuchFileError from error
    async with aclosing(pieces):
        async for piece in pieces:
            await asyncio.to_thread(verifier.hash, piece)
    return verifier.finish()


async def get_attributes(call: S3Call) -> Response:
    """Answer GetObjectAttributes."""
    version = await versions.require_readable_version(call)
    file = versions.file_for(call, version)
    stored = metadata.checksums_of(version.file.attributes)
    # Only this operation gives a checksum of parts without their number.
    checksum = metadata.part_checksum_fields({name: text.partition("-")[0] for name, text in stored.items()})
    checksum += xml.field("ChecksumType", metadata.checksum_type(stored))
    known = {
        "ETag": xml.field("ETag", metadata.etag_of(file).strip('"')),
        "Checksum": xml.element("Checksum", checksum) if stored else "",
        "ObjectParts": _parts(call, file),
        "StorageClass": xml.field("StorageClass", "STANDARD"),
        "ObjectSize": xml.field("ObjectSize", file.size),
    }
    text = call.request.headers.get(_WANTED, "")
    wanted = {each.strip() for each in text.split(",")}
    if not wanted <= known.keys():
        raise invalid_argument(_WANTED, text, f"{_WANTED} must name some of {', '.join(known)}.")
    headers = {"Last-Modified": http_date(file.modified_us // MICROSECONDS)}
    headers |= await versions.id_headers(call, call.target, version, versions.ID_HEADER)
    return xml_response("GetObjectAttributesResponse", *(known[it] for it in known if it in wanted), headers=headers)


def _parts(call: S3Call, file: File) -> str:
    if not (sizes := metadata.parts_of(file)):
        return ""
    headers = call.request.headers
    after = number("x-amz-part-number-marker", headers.get("x-amz-part-number-marker", "0"))
    count = min(number("x-amz-max-parts", headers.get("x-amz-max-parts", str(_LISTED_PARTS_MAX))), _LISTED_PARTS_MAX)
    parts = [*islice(enumerate(sizes, 1), after, after + count)]
    return xml.element(
        "ObjectParts",
        xml.fields(PartsCount=len(sizes), PartNumberMarker=after, NextPartNumberMarker=after + len(parts)),
        xml.fields(MaxParts=count, IsTruncated=after + len(parts) < len(sizes)),
        *(_part(file, each, size) for each, size in parts),
    )


def _part(file: File, part_number: int, size: int) -> str:
    checksum = metadata.part_checksum_fields(metadata.part_checksums_of(file, part_number))
    return xml.element("Part", xml.fields(PartNumber=part_number, Size=size), checksum)

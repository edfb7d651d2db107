"""The tags of objects and buckets. An object keeps its version, ETag and date."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from fileserver.client.errors import ClientError, NoSuchFileError
from fileserver.client.session import expect
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import tags
from fileserver.gateway.s3.api import versions
from fileserver.gateway.s3.api.call import S3Call, xml_response
from fileserver.gateway.s3.api.conditions import attempts
from fileserver.gateway.s3.api.metadata import tags_of
from fileserver.gateway.s3.api.subresources import bucket_settings
from fileserver.model.commands import ANY_VERSION, SetTags
from fileserver.model.files import File
from fileserver.model.keeping.kept import Version
from fileserver.model.queries import MayWrite

DOCUMENT: Final = "tagging"
_ROOT: Final = "Tagging"


async def get_object_tags(call: S3Call) -> Response:
    """Answer GetObjectTagging."""
    version = await versions.require_readable_version(call)
    headers = await versions.id_headers(call, call.target, version, versions.ID_HEADER)
    return xml_response(_ROOT, tags.tag_set(tags_of(version.file.attributes)), headers=headers)


async def put_object_tags(call: S3Call) -> Response:
    """Answer PutObjectTagging."""
    stored = tags.from_document(await call.document(_ROOT), tags.ON_OBJECT_MAX)
    return Response(200, await _replace(call, stored))


async def delete_object_tags(call: S3Call) -> Response:
    """Answer DeleteObjectTagging."""
    return Response(204, await _replace(call, ""))


async def _replace(call: S3Call, stored: str) -> dict[str, str]:
    """Replace the tags of the version that the request names, and return the header with its id."""
    for _ in attempts():
        version = await versions.require_readable_version(call)
        with suppress(NoSuchFileError):  # The version was deleted meanwhile.
            tagged_version = await _store(call, version.file, stored)
            return await _id_headers(call, version, tagged_version)
    raise AssertionError("the last attempt raises an error")


async def _store(call: S3Call, file: File, stored: str) -> int:
    """Return the version that has the tags now. Unless the request names one, it may be newer than ``file``."""
    name = call.target.name
    upstream = call.sender.upstream
    if stored == tags_of(file.attributes):  # Nothing changes, so no log entry is needed.
        await upstream.call(MayWrite(name))
        return file.version
    wanted = file.version if "versionId" in call.query else ANY_VERSION
    return expect(int, await upstream.change(SetTags(name, wanted, stored.encode())))


async def _id_headers(call: S3Call, known: Version, number: int) -> dict[str, str]:
    with suppress(ClientError):  # The change has been made, so the request must not fail any more.
        if (await call.rules(call.target)).rule_for(call.target.name) is None:
            return {}
        tagged: Version | None = known
        if number != known.file.version:
            tagged = await versions.find_version(call, call.target.name, number)
        return await versions.id_headers(call, call.target, tagged, versions.ID_HEADER)
    return {}


async def get_bucket_tags(call: S3Call) -> Response:
    """Answer GetBucketTagging."""
    return xml_response(_ROOT, tags.tag_set(await bucket_settings.read_document(call, DOCUMENT, "NoSuchTagSet")))


async def put_bucket_tags(call: S3Call) -> Response:
    """Answer PutBucketTagging."""
    stored = tags.from_document(await call.document(_ROOT), tags.ON_BUCKET_MAX)
    await bucket_settings.change_settings(call, partial(bucket_settings.with_document, DOCUMENT, stored or None))
    return Response(204)

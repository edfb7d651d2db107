"""Reads and changes the documents that a bucket can have, such as its CORS rules. Both need an admin of the bucket."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import attrs

from fileserver.client.errors import VersionError
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3.api.call import S3Call
from fileserver.gateway.s3.api.conditions import attempts
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.commands import SetBucket
from fileserver.model.queries import GetBucket, MayWrite
from fileserver.model.s3.buckets import BUCKET_SETTINGS_BYTES_MAX, BucketSettings


async def read_document(call: S3Call, name: str, missing_code: str, default: str = "") -> str:
    """Return a document of the target's bucket. Readers too can learn that it isn't set. Raises S3Error."""
    await call.require_readable_bucket()
    if (await call.settings()).documents.get(name, default):
        settings = await call.sender.upstream.ask(GetBucket(call.target.marker), BucketSettings)
        if document := settings.documents.get(name, default):
            return document
    raise S3Error(missing_code, f"The bucket's {name} isn't set.", BucketName=call.target.bucket)


def with_document(name: str, text: str | None, settings: BucketSettings) -> BucketSettings:
    """Return the settings with one document replaced; None removes it."""
    others = {key: each for key, each in settings.documents.items() if key != name}
    return attrs.evolve(settings, documents=others if text is None else others | {name: text})


async def delete_document(
    call: S3Call, name: str, replaced: Callable[[str, None, BucketSettings], BucketSettings] = with_document
) -> Response:
    """Answer a request such as DeleteBucketPolicy. If the document isn't set, it changes nothing and needs no admin."""
    await call.sender.upstream.call(MayWrite(call.target.marker))
    if name in (await call.settings()).documents:
        await _replace_settings(call, partial(replaced, name, None))  # Also if the bucket is gone.
    else:
        await call.require_bucket(call.target)
    return Response(204)


def etag_of(content: bytes) -> str:
    """Return the ETag of one setting, with which the web page names the state that its user has seen."""
    return f'"{hashlib.sha256(content).hexdigest()}"'


async def change_settings(call: S3Call, changed: Callable[[BucketSettings], BucketSettings]) -> None:
    """Replace the settings of the target's bucket by what a function makes of them. Raises S3Error."""
    await call.require_bucket(call.target)
    await _replace_settings(call, changed)


async def _replace_settings(call: S3Call, changed: Callable[[BucketSettings], BucketSettings]) -> None:
    for _ in attempts():
        old = await call.settings()
        new = changed(old)
        if len(new.encoded) > BUCKET_SETTINGS_BYTES_MAX:
            why = f"All settings of a bucket can have {BUCKET_SETTINGS_BYTES_MAX} bytes together. Shorten the largest."
            raise S3Error("InvalidRequest", why)
        with suppress(VersionError):  # Tools such as OpenTofu change several documents at once.
            await call.sender.upstream.change(SetBucket(call.target.marker, old.checksum, new.encoded))
            if new:
                await call.keep_bucket()
            return

"""Server-side encryption. Quintet encrypts nothing itself: it reports AES256 while all disks are declared encrypted."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from fileserver.config.cluster import STANDALONE_CLUSTER_NAME
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.api.call import S3Call, xml_response
from fileserver.gateway.s3.api.subresources import bucket_settings
from fileserver.gateway.s3.api.subresources.settings import confirm
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.health.problems import named

HEADER: Final = "x-amz-server-side-encryption"
DOCUMENT: Final = "encryption"
"""Lists the options that were set. They have no effect without KMS and customer keys, but tools read them back."""
_BUCKET_KEY: Final = "BucketKeyEnabled"
_BLOCKED: Final = "BlockedEncryptionTypes"
_ALGORITHM: Final = "AES256"
_ROOT: Final = "ServerSideEncryptionConfiguration"
_DEFAULT: Final = "ApplyServerSideEncryptionByDefault"
_ACCEPTED_TEXTS: Final = {
    _ROOT: ("",),
    "Rule": ("",),
    _DEFAULT: ("",),
    "SSEAlgorithm": (_ALGORITHM,),
    "KMSMasterKeyID": ("",),
    _BUCKET_KEY: ("false", "true"),  # Bucket keys affect only KMS, but many modules always set this.
    _BLOCKED: ("",),
    "EncryptionType": ("SSE-C",),
}
"""The elements of a configuration that asks for nothing but `_ALGORITHM`."""
_UNDECLARED: Final = (
    "This cluster's disks aren't declared encrypted. "
    "Turn off the client's encryption setting, or encrypt the disks and set encrypted_disks."
)
ONLY_AES256: Final = (
    "KMS and customer keys aren't supported. Ask for AES256, which needs encrypted_disks, or encrypt in the client."
)


async def with_encryption(handler: Callable[[S3Call], Awaitable[Response]], call: S3Call) -> Response:
    """Run a handler that reads or writes content. Check the header first, so that a refused request stores nothing."""
    if algorithm := call.request.headers.get(HEADER):
        if algorithm != _ALGORITHM:
            raise S3Error("NotImplemented", f"{HEADER} can't be {algorithm!r}. {ONLY_AES256}", Header=HEADER)
        if not call.are_disks_encrypted():
            raise S3Error("NotImplemented", await _why_undeclared(call), Header=HEADER)
    response = await handler(call)
    if call.are_disks_encrypted():
        response.headers[HEADER] = _ALGORITHM
    return response


async def get_encryption(call: S3Call) -> Response:
    """Answer GetBucketEncryption."""
    await call.require_readable_bucket()
    if not call.are_disks_encrypted():
        why = "The bucket encryption isn't set."
        raise S3Error("ServerSideEncryptionConfigurationNotFoundError", why, BucketName=call.target.bucket)
    default = xml.element(_DEFAULT, xml.fields(SSEAlgorithm=_ALGORITHM))
    options = await _stored_options(call)
    bucket_key = xml.field(_BUCKET_KEY, _BUCKET_KEY in options)
    blocked = xml.element(_BLOCKED, xml.fields(EncryptionType="SSE-C")) if _BLOCKED in options else ""
    return xml_response(_ROOT, xml.element("Rule", default, bucket_key, blocked))


async def _stored_options(call: S3Call) -> list[str]:
    return (await call.settings()).documents.get(DOCUMENT, "").split()


async def put_encryption(call: S3Call) -> Response:
    """Answer PutBucketEncryption, which can't change the algorithm."""
    if not call.are_disks_encrypted():
        raise S3Error("NotImplemented", await _why_undeclared(call))
    document = await call.document(_ROOT)
    if document is None or document.find(f"Rule/{_DEFAULT}/SSEAlgorithm") is None:
        raise S3Error("MalformedXML", f"The configuration needs a Rule with {_DEFAULT} and SSEAlgorithm.")
    for element in document.iter():
        text = (element.text or "").strip()
        if text not in _ACCEPTED_TEXTS.get(element.tag, ()):
            raise S3Error("NotImplemented", f"{element.tag:.100} can't be {text[:100]!r}. {ONLY_AES256}")
    options = []
    if document.findtext(f"Rule/{_BUCKET_KEY}", "").strip() == "true":
        options.append(_BUCKET_KEY)
    if document.find(f"Rule/{_BLOCKED}/EncryptionType") is not None:
        options.append(_BLOCKED)
    response = await confirm(call, 200)
    if options != await _stored_options(call):
        stored = " ".join(options) or None
        await bucket_settings.change_settings(call, partial(bucket_settings.with_document, DOCUMENT, stored))
    return response


async def _why_undeclared(call: S3Call) -> str:
    if call.config.cluster == STANDALONE_CLUSTER_NAME:
        return f"{_UNDECLARED} For a standalone server, that is QUINTET_ENCRYPTED_DISKS=true."
    members = await call.members()
    lacking = [member.id for member in members if not member.encrypted_disks]
    if 0 < len(lacking) < len(members):
        return f"{_UNDECLARED} The declaration is missing from {named(lacking)}."
    return _UNDECLARED

"""A bucket's policy and its PublicAccessBlock, from which the public permissions follow together."""

from __future__ import annotations

from functools import partial
from typing import Final

import attrs

from fileserver.client.errors import DeniedError
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import policies, xml
from fileserver.gateway.s3.api.call import S3Call, xml_response
from fileserver.gateway.s3.api.subresources import bucket_settings
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.s3.buckets import BucketSettings

BLOCK_ACLS: Final = "BlockPublicAcls"
IGNORE_ACLS: Final = "IgnorePublicAcls"
_BLOCK_POLICY: Final = "BlockPublicPolicy"
_RESTRICT: Final = "RestrictPublicBuckets"
_FLAGS: Final = (BLOCK_ACLS, IGNORE_ACLS, _BLOCK_POLICY, _RESTRICT)
POLICY: Final = "policy"
BLOCK: Final = "publicAccessBlock"
"""This document consists of the flags that are true, with spaces between them."""
_BLOCK_ROOT: Final = "PublicAccessBlockConfiguration"
_BOOLEANS: Final = {"true": True, "1": True, "false": False, "0": False}


def flags_in(settings: BucketSettings) -> list[str]:
    """Return the flags of the PublicAccessBlock that are true."""
    return settings.documents.get(BLOCK, "").split()


def _grants(call: S3Call, settings: BucketSettings) -> policies.Grants:
    if POLICY not in settings.documents or _RESTRICT in flags_in(settings):
        return policies.Grants((), has_location=False)
    return policies.grants_of(settings.documents[POLICY], call.target.bucket)


def _replaced(call: S3Call, name: str, text: str | None, settings: BucketSettings) -> BucketSettings:
    """Return the settings with one document replaced, and with the permissions that follow."""
    if name == POLICY and text is not None and _BLOCK_POLICY in flags_in(settings):
        why = f"Access Denied: the bucket has {_BLOCK_POLICY}. An admin can change that with PutPublicAccessBlock."
        raise S3Error("AccessDenied", why)
    settings = bucket_settings.with_document(name, text, settings)
    return attrs.evolve(settings, public=_grants(call, settings).permissions)


async def get_policy(call: S3Call) -> Response:
    """Answer GetBucketPolicy with the text that was sent."""
    text = await bucket_settings.read_document(call, POLICY, "NoSuchBucketPolicy")
    return Response(200, {"Content-Type": "application/json"}, text.encode())


async def get_policy_status(call: S3Call) -> Response:
    """Answer GetBucketPolicyStatus. Every policy that is accepted is public."""
    await bucket_settings.read_document(call, POLICY, "NoSuchBucketPolicy")
    return xml_response("PolicyStatus", xml.field("IsPublic", True))


async def put_policy(call: S3Call) -> Response:
    """Answer PutBucketPolicy."""
    body = await call.body()
    await call.require_readable_bucket()
    text = policies.text_of(body)
    policies.grants_of(text, call.target.bucket)  # A policy that is suspended must be valid too.
    await bucket_settings.change_settings(call, partial(_replaced, call, POLICY, text))
    return Response(204)


async def get_block(call: S3Call) -> Response:
    """Answer GetPublicAccessBlock."""
    flags = (await bucket_settings.read_document(call, BLOCK, "NoSuchPublicAccessBlockConfiguration")).split()
    return xml_response(_BLOCK_ROOT, *(xml.field(each, each in flags) for each in _FLAGS))


async def put_block(call: S3Call) -> Response:
    """Answer PutPublicAccessBlock. A flag that is left out is false."""
    document = await call.document(_BLOCK_ROOT)
    elements = [] if document is None else list(document)
    values = {each.tag: _BOOLEANS.get((each.text or "").strip().lower()) for each in elements}
    has_repeats = len(values) < len(elements)
    unknown_flags = values.keys() - _FLAGS
    if document is None or has_repeats or unknown_flags or None in values.values():
        raise S3Error("MalformedXML", f"Send a {_BLOCK_ROOT} with true or false for any of {', '.join(_FLAGS)}.")
    await bucket_settings.change_settings(call, partial(_replaced, call, BLOCK, " ".join(filter(values.get, _FLAGS))))
    return Response(200)


async def delete_document(call: S3Call, name: str) -> Response:
    """Answer DeleteBucketPolicy, or DeletePublicAccessBlock, after which a suspended policy takes effect again."""
    return await bucket_settings.delete_document(call, name, partial(_replaced, call))


async def get_location(call: S3Call) -> Response:
    """Answer GetBucketLocation, for readers, and for everybody if the policy allows it."""
    try:
        await call.require_readable_bucket()
    except DeniedError:
        if not _grants(call, await call.settings()).has_location:
            raise
    return xml_response("LocationConstraint")

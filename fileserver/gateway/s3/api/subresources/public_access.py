"""A bucket's policy and its PublicAccessBlock, from which the public permissions follow together."""

from __future__ import annotations

import json
from functools import partial
from typing import Final

import attrs

from fileserver.client.errors import BadRequestError, ClientError, DeniedError
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import policies, xml
from fileserver.gateway.s3.api.call import S3Call, xml_response
from fileserver.gateway.s3.api.subresources import bucket_settings
from fileserver.gateway.s3.errors import S3Error, translated
from fileserver.model.access.users import GET
from fileserver.model.health.protection import why_not_tls_only
from fileserver.model.queries import GetBucket
from fileserver.model.s3.buckets import POLICY, TLS_ONLY, BucketSettings

BLOCK_ACLS: Final = "BlockPublicAcls"
IGNORE_ACLS: Final = "IgnorePublicAcls"
_BLOCK_POLICY: Final = "BlockPublicPolicy"
_RESTRICT: Final = "RestrictPublicBuckets"
_FLAGS: Final = (BLOCK_ACLS, IGNORE_ACLS, _BLOCK_POLICY, _RESTRICT)
BLOCK: Final = "publicAccessBlock"
"""This document consists of the flags that are true, with spaces between them."""
_BLOCK_ROOT: Final = "PublicAccessBlockConfiguration"
_BOOLEANS: Final = {"true": True, "1": True, "false": False, "0": False}


def flags_in(settings: BucketSettings) -> list[str]:
    """Return the flags of the PublicAccessBlock that are true."""
    return settings.documents.get(BLOCK, "").split()


def _stated_grants(call: S3Call, settings: BucketSettings) -> policies.Grants:
    if POLICY not in settings.documents:
        return policies.Grants()
    return policies.grants_of(settings.documents[POLICY], call.target.bucket)


def _in_force(stated: policies.Grants, settings: BucketSettings) -> policies.Grants:
    return policies.Grants() if _RESTRICT in flags_in(settings) else stated


def _replaced(call: S3Call, name: str, text: str | None, settings: BucketSettings) -> BucketSettings:
    """Return the settings with one document replaced, and with the permissions that follow."""
    settings = bucket_settings.with_document(name, text, settings)
    stated = _stated_grants(call, settings)
    if name == POLICY and stated.is_public and _BLOCK_POLICY in flags_in(settings):
        why = f"Access Denied: the bucket has {_BLOCK_POLICY}. An admin can change that with PutPublicAccessBlock."
        raise S3Error("AccessDenied", why)
    settings = bucket_settings.with_document(TLS_ONLY, "" if stated.requires_tls else None, settings)
    grants = _in_force(stated, settings)
    return attrs.evolve(settings, public=grants.permissions, public_files=grants.files)


async def get_policy(call: S3Call) -> Response:
    """Answer GetBucketPolicy with the text that was sent."""
    text = await bucket_settings.read_document(call, POLICY, "NoSuchBucketPolicy")
    return Response(200, {"Content-Type": "application/json"}, text.encode())


async def get_policy_status(call: S3Call) -> Response:
    """Answer GetBucketPolicyStatus."""
    text = await bucket_settings.read_document(call, POLICY, "NoSuchBucketPolicy")
    grants = policies.grants_of(text, call.target.bucket)
    return xml_response("PolicyStatus", xml.field("IsPublic", grants.is_public))


async def put_policy(call: S3Call) -> Response:
    """Answer PutBucketPolicy. A program that fails to narrow a policy must learn that the wider one stays."""
    try:
        await _replace_policy(call)
    except (S3Error, BadRequestError) as error:
        if await _sees_policy(call):
            raise translated(error).with_remark("The previous policy is still in force.") from None
        raise
    return Response(204)


async def _replace_policy(call: S3Call) -> None:
    body = await call.body()
    await call.require_readable_bucket()
    text = policies.text_of(body)
    grants = policies.grants_of(text, call.target.bucket)  # A policy that is suspended must be valid too.
    if grants.requires_tls:
        await _require_tls_everywhere(call)
    await bucket_settings.change_settings(call, partial(_replaced, call, POLICY, text))


async def _sees_policy(call: S3Call) -> bool:
    """Return whether the bucket has a policy, and the sender may know that."""
    try:
        await call.require_reader()
        return POLICY in (await call.settings()).documents
    except ClientError:
        return False


async def _require_tls_everywhere(call: S3Call) -> None:
    await call.sender.upstream.call(GetBucket(call.target.marker))  # Only admins learn about the servers' ports.
    if obstacle := why_not_tls_only(await call.members()):
        why = f"A policy can deny requests without TLS only if no client port accepts any, but {obstacle}."
        raise S3Error("NotImplemented", f"{why} Use TLS on all ports, or leave out the statement.")


def has_custom_policy(call: S3Call, settings: BucketSettings) -> bool:
    """Return whether the bucket has a policy that says anything but that everybody may get all of its objects."""
    if POLICY not in settings.documents:
        return False
    statements = json.loads(settings.documents[POLICY])["Statement"]
    has_several = isinstance(statements, list) and len(statements) > 1
    return has_several or _stated_grants(call, settings) != policies.Grants(((GET, call.target.marker),))


def blocks_policies(settings: BucketSettings) -> bool:
    """Return whether the PublicAccessBlock refuses or suspends a public policy."""
    return not {_BLOCK_POLICY, _RESTRICT}.isdisjoint(flags_in(settings))


def policy_etag(settings: BucketSettings) -> str:
    """Return the ETag of a bucket's policy, or of its absence."""
    return bucket_settings.etag_of(settings.documents.get(POLICY, "").encode())


async def set_public_read(call: S3Call, if_etag: str | None, *, is_public: bool) -> None:
    """Add or remove the policy that lets everybody get all objects, for the web page.

    With ``if_etag``, only the policy with this `policy_etag` is replaced. A custom one can only be removed that way.
    """
    resource = f"arn:aws:s3:::{call.target.bucket}/*"
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource}
    text = json.dumps({"Version": "2012-10-17", "Statement": [statement]}) if is_public else None

    def changed(settings: BucketSettings) -> BucketSettings:
        is_seen = if_etag == policy_etag(settings)
        is_repeated = settings.documents.get(POLICY) == text
        if if_etag is not None and not is_seen and not is_repeated:
            raise S3Error("PreconditionFailed", "Somebody has changed the bucket's policy in the meantime. Try again.")
        if has_custom_policy(call, settings) and (is_public or not is_seen):
            raise S3Error("InvalidBucketState", "The bucket has a custom policy. Change it with an S3 client.")
        if is_public and blocks_policies(settings):
            raise S3Error("InvalidBucketState", "The bucket blocks public access. Change that with an S3 client.")
        return _replaced(call, POLICY, text, settings)

    await call.require_bucket_admin()
    await bucket_settings.change_settings(call, changed)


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
        settings = await call.settings()
        if not _in_force(_stated_grants(call, settings), settings).has_location:
            raise
    return xml_response("LocationConstraint")

"""Buckets: the folders at the top level.

One exists if it has files, of which its marker ``bucket/`` can be one. Without files, it exists while it has a policy
or lifecycle rules, which would affect new files, or while its own rule keeps versions.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from functools import partial
from typing import Final

import attrs

from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    DeniedError,
    NoSuchFileError,
    NotAppliedError,
    VersionError,
)
from fileserver.client.history.rules import list_rules
from fileserver.client.session import expect, versions_in
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import minio_extensions, protection_formats, tags, xml
from fileserver.gateway.s3.api.call import OWNER, S3Call, number, xml_response
from fileserver.gateway.s3.api.conditions import attempts
from fileserver.gateway.s3.api.fan_out import for_each
from fileserver.gateway.s3.api.listings import key_in_token, list_page, token_for
from fileserver.gateway.s3.api.metadata import xml_date
from fileserver.gateway.s3.api.subresources import acls, object_lock, tagging
from fileserver.gateway.s3.bucket_defaults import WITHOUT_CORS
from fileserver.gateway.s3.bucket_rules import BucketRules
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.session_policies import SessionPolicy
from fileserver.model.answers import UploadList, VersionPage
from fileserver.model.commands import (
    AbortUpload,
    Cas,
    CheckPrefix,
    Delete,
    Purge,
    SetBucket,
    SetLifecycle,
    SetRule,
)
from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import PURGED_AT_ONCE, RuleState, VersionKind
from fileserver.model.keeping.lifecycle import encode_lifecycle
from fileserver.model.multipart import LISTED_MAX
from fileserver.model.names import name_of, path_of
from fileserver.model.queries import GetBucket, ListAllVersions, ListFiles, ListUploads, ListVersions, MayWrite
from fileserver.model.s3.buckets import NO_SETTINGS, POLICY, is_bucket, is_valid_bucket_name

REGION: Final = "us-east-1"
OWNERSHIP_HEADER: Final = "x-amz-object-ownership"
_ONLY_FOR_OBJECTS: Final = ("list-type", "delimiter", "encoding-type")
_BUCKETS_MAX: Final = 10_000


async def list_buckets(call: S3Call) -> Response:
    """Answer ListBuckets with the folders in which the user may read something.

    This listing has no URL encoding, so it leaves out names that would make the document invalid.
    """
    query = call.query
    if meant_for_objects := next((each for each in _ONLY_FOR_OBJECTS if each in query), None):
        # The sender would take the answer for an empty bucket, and a sync would then delete its own files.
        why = (
            f"This request has {meant_for_objects}, so it lists objects, but it names no bucket. If the bucket is in "
            "the host name, that whole name is one of the cluster's own: use path-style addresses, or remove the name "
            "from http_hosts or with quintet-fs domain NAME --off."
        )
        raise S3Error("InvalidRequest", why)
    prefix = query.get("prefix", "")
    after = key_in_token(query.get("continuation-token", ""))
    count = number("max-buckets", query.get("max-buckets", str(_BUCKETS_MAX)), 1, _BUCKETS_MAX)
    can_match = "/" not in prefix and query.get("bucket-region", REGION) == REGION
    folders: list[str] = []
    if can_match:
        folders = await buckets_with_files(call, prefix, after, count)
        folders = sorted(folders + await emptied_buckets(call, prefix, after, {*folders}))
    markers = [name_of(each.encode()) for each in folders[:count]]
    dates = await for_each(partial(_creation_date_us, call), markers)
    buckets = (
        xml.element("Bucket", xml.fields(Name=folder.removesuffix("/"), CreationDate=xml_date(date_us)))
        for folder, date_us in zip(folders, dates, strict=False)
    )
    return xml_response(
        "ListAllMyBucketsResult",
        xml.element("Owner", OWNER),
        xml.element("Buckets", *buckets),
        xml.field("ContinuationToken", token_for(folders[count - 1]) if len(folders) > count else None),
        xml.field("Prefix", query.get("prefix")),
    )


async def buckets_with_files(call: S3Call, prefix: str, after: str, count: float) -> list[str]:
    """Return the folders of the buckets that have a file or a marker: all of them, or more than ``count``."""
    folders: list[str] = []
    is_truncated = True
    while is_truncated and len(folders) <= count:  # Files at the top level can fill whole pages.
        page = await list_page(call, "", prefix, "/", after, _BUCKETS_MAX)
        folders += filter(_can_be_listed, page.prefixes)
        after = page.last
        is_truncated = page.is_truncated
    return folders


def _can_be_listed(folder: str) -> bool:
    return folder != "/" and xml.can_contain(folder)


async def emptied_buckets(call: S3Call, prefix: str, after: str, listed: set[str]) -> list[str]:
    """Return the further buckets that a listing needs, because only settings or versions are left of them."""
    try:
        rule_set = await list_rules(call.sender.upstream, b"")
    except DeniedError:
        return []
    with_settings = {*rule_set.buckets, *rule_set.lifecycles}
    with_rules = {rule.prefix for rule in rule_set.rules if is_bucket(rule.prefix)}
    found = []
    for marker in sorted(with_settings | with_rules):
        with suppress(DeniedError, UnicodeDecodeError):
            folder = path_of(marker).decode()
            is_wanted = folder.startswith(prefix) and folder > after and folder not in listed
            if is_wanted and _can_be_listed(folder) and (marker in with_settings or await call.has_versions(marker)):
                found.append(folder)
    return found


async def _creation_date_us(call: S3Call, marker: Name) -> int:
    """Return the date of a bucket's marker, or else that of the first file or version that the user can see in it."""
    with suppress(DeniedError):
        if (file := await call.lookup(marker)) is not None:
            return file.modified_us
    files = await call.files(ListFiles(marker, limit=1, with_details=True))
    if files:
        _, first_file = files[0]
        return first_file.modified_us
    kept = versions_in(await call.sender.upstream.call(ListAllVersions(LISTED_MAX, prefix=marker, start=marker)))
    return min((each.file.modified_us for each in kept), default=time.time_ns() // 1000)


async def create_bucket(call: S3Call) -> Response:
    """Answer CreateBucket. As at Amazon, creating one again is an error only if the request names a region."""
    target = call.target
    if call.sender.policy is not None:
        raise await _refusal_for_temporary_key(call, call.sender.policy)
    _check_name(target.bucket)
    configuration = await call.document("CreateBucketConfiguration")
    settings = {} if configuration is None else {each.tag: each for each in configuration if len(each) or each.text}
    region = settings.pop("LocationConstraint", None)
    tag_list = settings.pop("Tags", None)
    if settings:
        raise S3Error("NotImplemented", f"A bucket can't have the setting {min(settings)}.")
    if await call.has_lasting_settings(target) and not await _has_files(call):
        # A success would suggest a new bucket, which publishes and expires nothing.
        await call.sender.upstream.call(MayWrite(target.marker, is_prefix=True))
        raise _exists_already(call).with_remark("It still has a policy or lifecycle rules. To start afresh, delete it.")
    needs_object_lock = await _needs_object_lock(call)
    stored_tags = "" if tag_list is None else tags.from_elements(tag_list, tags.ON_BUCKET_MAX)
    ownership = acls.OWNERSHIPS.get(call.request.headers.get(OWNERSHIP_HEADER, "").lower(), "")
    is_new = await _create(call, stored_tags, ownership, needs_object_lock=needs_object_lock)
    if not is_new and region is not None and region.text != REGION:
        raise _exists_already(call)
    return Response(200, {"Location": f"/{target.bucket}"})


async def _refusal_for_temporary_key(call: S3Call, policy: SessionPolicy) -> S3Error:
    """Return why a key with a policy can't create a bucket. rclone tries that before an upload, and stops if denied."""
    target = call.target
    if policy.allows_in("s3:PutObject", target.bucket):
        await call.sender.upstream.call(MayWrite(target.marker, is_prefix=True))
        with suppress(S3Error):
            await call.require_bucket(target)
            return _exists_already(call)
    why = f"Access Denied: a temporary key with a policy can't create the bucket {target.bucket}. Use its parent's key."
    return S3Error("AccessDenied", why)


async def create_if_missing(call: S3Call) -> bool:
    """Create a bucket with the default settings for the web page. Return False if it exists."""
    _check_name(call.target.bucket)
    if await _exists(call):
        return False
    return await _create(call, "", "", needs_object_lock=False)


def _check_name(bucket: str) -> None:
    if not is_valid_bucket_name(bucket):
        why = (
            "The name of a bucket has 3 to 63 lower-case letters, digits, dots and hyphens. It starts and ends with a "
            "letter or a digit, has one on both sides of each dot, and doesn't look like an IP address."
        )
        raise S3Error("InvalidBucketName", why, BucketName=bucket)


async def _create(call: S3Call, stored_tags: str, ownership: str, *, needs_object_lock: bool) -> bool:
    """Give the target's bucket its first settings and its marker. Return False if it has a marker already."""
    await _add_first_settings(call, stored_tags, ownership)
    with suppress(BadRequestError, VersionError):  # Another protocol may have removed such a bucket.
        await _discard_uploads(call)
    if needs_object_lock:  # Before the marker, so that a failure leaves no unprotected bucket.
        await object_lock.enable(call, protection_formats.DefaultRetention())
    try:
        await call.commit(Cas(call.target.marker, b"", 0))
    except VersionError:
        return False
    return True


async def _needs_object_lock(call: S3Call) -> bool:
    """Return whether CreateBucket has to enable Object Lock. That can't be undone, so the bucket must be new."""
    if not protection_formats.is_true(call.request.headers, protection_formats.BUCKET_HEADER):
        return False
    await call.require_bucket_admin()
    if not await _exists(call):
        return True
    if (await object_lock.protection_of_bucket(call)).has_object_lock:
        return False
    raise _exists_already(call).with_remark("Use PutObjectLockConfiguration to enable Object Lock for it.")


async def _exists(call: S3Call) -> bool:
    return await _has_files(call) or await call.outlasts_its_files(call.target)


async def _has_files(call: S3Call) -> bool:
    return bool(await call.files(ListFiles(call.target.marker, limit=1)))


def _exists_already(call: S3Call) -> S3Error:
    return S3Error("BucketAlreadyOwnedByYou", "The bucket exists already.", BucketName=call.target.bucket)


async def _add_first_settings(call: S3Call, stored_tags: str, ownership: str) -> None:
    """Give a bucket that doesn't exist yet the settings that its creation names."""
    marker = call.target.marker
    upstream = call.sender.upstream
    documents = {name: text for name, text in ((tagging.DOCUMENT, stored_tags), (acls.OWNERSHIP, ownership)) if text}
    if not documents:
        return
    await upstream.call(MayWrite(marker))
    for _ in attempts():
        # The settings are read first, so the checksum protects those of a bucket that is being created meanwhile.
        old = await call.settings()
        if await _exists(call):
            if stored_tags:
                raise _exists_already(call)
            return
        new = attrs.evolve(old, documents={**old.documents, **documents})
        try:
            await upstream.change(SetBucket(marker, old.checksum, new.encoded))
        except VersionError:
            continue
        except BadRequestError:
            if stored_tags:  # A writer still gets the bucket, without the ownership.
                raise
        return


async def head_bucket(call: S3Call) -> Response:
    """Answer HeadBucket."""
    await call.require_bucket(call.target)
    return Response(200, {"x-amz-bucket-region": REGION})


async def delete_bucket(call: S3Call) -> Response:
    """Answer DeleteBucket. A marker that somebody has written content to isn't deleted."""
    name = call.target.marker
    upstream = call.sender.upstream
    marker, settings = await asyncio.gather(call.lookup(name), call.settings())
    if settings not in (NO_SETTINGS, WITHOUT_CORS):
        await upstream.call(GetBucket(name))  # Only admins may ask this, and only they can remove the settings.
    rules = await call.rules(call.target)
    has_policy = POLICY in settings.documents
    needs_marker = not (has_policy or rules.lifecycle)
    if rules:
        await _delete_with_rules(call, marker, rules, needs_marker=needs_marker)
    else:
        await _delete_marker(call, marker, needs_marker=needs_marker)
    # Only a policy keeps the bucket in existence. After a VersionError, another request has deleted or changed it.
    with suppress(VersionError if has_policy else ClientError):
        if settings:  # This comes last, so that a bucket that isn't empty stays public throughout.
            await upstream.change(SetBucket(name, settings.checksum, NO_SETTINGS.encoded))
    with suppress(ClientError):
        await _discard_uploads(call)
    return Response(204)


def _not_empty(call: S3Call, advice: str = "") -> S3Error:
    if minio_extensions.FORCE_DELETE in call.request.headers:
        advice = f". MinIO's {minio_extensions.FORCE_DELETE} isn't supported: delete all objects and versions first."
    return S3Error(
        "BucketNotEmpty", f"The bucket you tried to delete is not empty{advice}", BucketName=call.target.bucket
    )


async def _delete_marker(call: S3Call, marker: File | None, *, needs_marker: bool) -> None:
    """Delete the marker, which has just been looked up, if it is the bucket's only file. Raises S3Error.

    ``needs_marker`` says that the bucket wouldn't exist without any file.
    """
    target = call.target
    for _ in attempts():
        if marker is None:
            if not await call.files(ListFiles(target.marker, limit=1)):
                if needs_marker:
                    raise target.no_such_bucket()
                return
        elif not marker.size:
            with suppress(NoSuchFileError, VersionError):
                await call.commit(Delete(target.marker, marker.version), CheckPrefix(target.marker, has_files=False))
                return
        files = await call.files(ListFiles(target.marker, limit=2))
        if any(name != target.marker or file.size for name, file in files):
            raise _not_empty(call)
        marker = await call.lookup(target.marker)


async def _delete_with_rules(call: S3Call, marker: File | None, rules: BucketRules, *, needs_marker: bool) -> None:
    """Delete a bucket that has no versions, and its own rules, which a new bucket of this name must not inherit."""
    name = call.target.marker
    upstream = call.sender.upstream
    if await call.has_versions(name):
        raise _not_empty(call, ". Delete all versions and delete markers first.")
    if marker is None and needs_marker:
        raise call.target.no_such_bucket()
    own = [rule for prefix, rule in rules.by_prefix.items() if prefix.startswith(name)]
    if own or rules.lifecycle:
        # This comes first because it needs an admin, and because leftover rules would delete a new bucket's objects.
        await upstream.change(SetLifecycle(name, b""))
    try:
        await _delete_marker(call, marker, needs_marker=needs_marker)
    except (S3Error, BadRequestError, NotAppliedError) as error:
        is_gone = isinstance(error, S3Error) and error.code == "NoSuchBucket"
        if rules.lifecycle and not is_gone:
            await upstream.change(SetLifecycle(name, encode_lifecycle(rules.lifecycle)))
        raise
    with suppress(ClientError):  # The bucket is gone in any case, and a leftover rule only keeps too much.
        while own and await _purge_empty_versions(call):
            pass
        for rule in sorted(own, reverse=True):  # A rule can't disappear before those within it.
            if rule.state is not RuleState.ENDED:
                await upstream.change(SetRule(rule.prefix, RuleState.ENDED))


async def _purge_empty_versions(call: S3Call) -> bool:
    """Remove the oldest versions of the bucket's marker unless any has content. Return whether more may be left."""
    name = call.target.marker
    upstream = call.sender.upstream
    async for page in (await upstream.download(ListVersions(name))).pages(VersionPage):
        if any(each.file.size for each in page.versions if each.kind is VersionKind.KEPT):
            return False
    return await upstream.change(Purge(name)) == PURGED_AT_ONCE


async def _discard_uploads(call: S3Call) -> None:
    """Abort the multipart uploads that a deleted bucket has left. Raises VersionError if the bucket exists."""
    marker = call.target.marker
    upstream = call.sender.upstream
    while uploads := expect(UploadList, await upstream.call(ListUploads(LISTED_MAX, marker))).uploads:
        await call.commit(CheckPrefix(marker, has_files=False))  # After the listing, so that none is a new bucket's.
        await for_each(lambda each: upstream.change(AbortUpload(each.name, each.id)), uploads)

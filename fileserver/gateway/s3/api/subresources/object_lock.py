"""Object Lock: a bucket's configuration, and the retention and legal hold of a version.

The store enforces it, for all protocols. The configuration is part of the bucket's own retention rule.
"""

from __future__ import annotations

from typing import Final

from fileserver.client.errors import BadRequestError, DeniedError, NoSuchFileError
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import protection_formats, xml
from fileserver.gateway.s3.api import versions
from fileserver.gateway.s3.api.call import S3Call, xml_response
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.commands import ProtectNew, SetLegalHold, SetObjectLock, SetRetention, SetRule
from fileserver.model.errors import Reason
from fileserver.model.keeping.kept import NO_RULE_PROTECTION, Protection, RuleProtection, RuleState, Version
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.queries import MayWrite

_CONFIGURATION: Final = "ObjectLockConfiguration"

# Buckets


async def protection_of_bucket(call: S3Call) -> RuleProtection:
    """Return the configuration of the target's bucket. See `S3Call.rules` for when to call this."""
    rule = (await call.rules(call.target)).by_prefix.get(call.target.marker)
    return NO_RULE_PROTECTION if rule is None else rule.protection


def _not_enabled() -> S3Error:
    why = "Bucket is missing Object Lock Configuration. Enable versioning, and then send PutObjectLockConfiguration."
    return S3Error("InvalidRequest", why)


async def require_may_protect(call: S3Call) -> None:
    """Raise an error unless the sender may write the target, and its bucket has Object Lock."""
    await call.sender.upstream.call(MayWrite(call.target.name))
    await call.require_bucket(call.target)
    if not (await protection_of_bucket(call)).has_object_lock:
        raise _not_enabled()


async def enable(call: S3Call, default: protection_formats.DefaultRetention) -> None:
    """Enable versioning and Object Lock. The age limit that applies to the bucket stays as it is."""
    marker = call.target.marker
    upstream = call.sender.upstream
    rule = (await call.rules(call.target)).rule_for(marker)
    if rule is None or rule.state is not RuleState.KEEPING:
        await upstream.change(SetRule(marker, RuleState.KEEPING, 0, 0))
    elif rule.prefix != marker or rule.versions:
        await upstream.change(SetRule(marker, RuleState.KEEPING, rule.age_us, 0))
    await upstream.change(SetObjectLock(marker, int(default.mode), default.days, default.is_in_years))


async def get_configuration(call: S3Call) -> Response:
    """Answer GetObjectLockConfiguration."""
    await call.require_readable_bucket()
    protection = await protection_of_bucket(call)
    if not protection.has_object_lock:
        why = "Object Lock configuration does not exist for this bucket"
        raise S3Error("ObjectLockConfigurationNotFoundError", why, BucketName=call.target.bucket)
    return xml_response(_CONFIGURATION, protection_formats.configuration_fields(protection))


async def put_configuration(call: S3Call) -> Response:
    """Answer PutObjectLockConfiguration."""
    default = protection_formats.default_in(await call.document(_CONFIGURATION))
    await call.require_bucket_admin()
    await call.require_bucket(call.target)
    rule = (await call.rules(call.target)).rule_for(call.target.marker)
    if rule is None or not rule.keeps_every_version:
        why = "Object Lock needs versioning. Enable that first, without a limit on the number of versions."
        raise S3Error("InvalidBucketState", why)
    await enable(call, default)
    await call.keep_bucket()
    return Response(200)


# Versions


async def protection_for(call: S3Call, protection: Protection) -> ProtectNew:
    """Return the command that protects the target's next version, in the transaction that writes it."""
    await require_may_protect(call)
    return ProtectNew(call.target.name, int(protection.mode), protection.until_us, protection.is_held)


async def asks_for_bypass(call: S3Call) -> bool:
    """Return whether a request bypasses governance mode. Some clients send the header to every bucket."""
    is_asked = call.request.headers.get(protection_formats.BYPASS_HEADER, "").lower() == "true"
    return is_asked and (await protection_of_bucket(call)).has_object_lock


async def _version_to_read(call: S3Call) -> Version:
    version = await versions.require_readable_version(call)
    if not (await protection_of_bucket(call)).has_object_lock:
        raise _not_enabled()
    return version


async def _version_to_change(call: S3Call) -> Version:
    # Signature version 2 doesn't cover these subresources, so a link for one upload could protect the object for ever.
    if "Signature" in call.query or call.request.headers.get("authorization", "").startswith("AWS "):
        raise S3Error("InvalidRequest", "Changing a retention or a legal hold needs signature version 4.")
    await require_may_protect(call)
    version = await versions.require_readable_version(call)
    if is_lock(version.file):
        raise S3Error("InvalidRequest", "The object is a held lock, which has no versions to protect. Skip it.")
    return version


async def _change(call: S3Call, command: SetRetention | SetLegalHold) -> Response:
    try:
        await call.sender.upstream.change(command)
    except NoSuchFileError:
        raise S3Error("NoSuchVersion", "The version has just been deleted.", Key=call.target.key) from None
    return Response(200)


async def get_retention(call: S3Call) -> Response:
    """Answer GetObjectRetention."""
    version = await _version_to_read(call)
    if not version.protection.mode:
        raise S3Error("NoSuchObjectLockConfiguration", "This version has no retention.")
    return xml_response("Retention", protection_formats.retention_fields(version.protection))


async def put_retention(call: S3Call) -> Response:
    """Answer PutObjectRetention."""
    new = protection_formats.retention_in(await call.document("Retention"))
    version = await _version_to_change(call)
    bypasses = await asks_for_bypass(call)
    if bypasses:
        try:
            await call.require_bucket_admin()
        except DeniedError:
            bypasses = False  # A writer can still extend the retention.
    if not bypasses and protection_formats.shortens(version.protection, new):
        # The store would keep the days of a default too. But while its date is stale, it wouldn't say so.
        raise _retention_locked(version)
    try:
        return await _change(call, SetRetention(call.target.name, version.id, int(new.mode), new.until_us, bypasses))
    except BadRequestError as error:
        if error.reason is Reason.RETENTION_LOCKED:
            raise _retention_locked(version) from None
        raise


def _retention_locked(version: Version) -> S3Error:
    retention = protection_formats.describe_protection(version.protection._replace(is_held=False))
    return S3Error(
        "AccessDenied", f"The request is refused, because {Reason.RETENTION_LOCKED.text()}. {retention}".strip()
    )


async def get_legal_hold(call: S3Call) -> Response:
    """Answer GetObjectLegalHold."""
    version = await _version_to_read(call)
    return xml_response("LegalHold", xml.field("Status", "ON" if version.protection.is_held else "OFF"))


async def put_legal_hold(call: S3Call) -> Response:
    """Answer PutObjectLegalHold."""
    is_held = protection_formats.is_held_in(await call.document("LegalHold"))
    version = await _version_to_change(call)
    if is_held == version.protection.is_held:
        return Response(200)
    if not is_held:
        await call.require_bucket_admin()
    return await _change(call, SetLegalHold(call.target.name, version.id, is_held))

"""The settings of buckets and objects that can't be changed. Each gets Amazon's answer for one that isn't set."""

from __future__ import annotations

from typing import Final

from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.api import versions
from fileserver.gateway.s3.api.call import OWNER, OWNER_ID, S3Call, xml_response
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.queries import MayWrite

_ERRORS: Final = {
    "bucket encryption": "ServerSideEncryptionConfigurationNotFoundError",
    "bucket metadataConfiguration": "MetadataConfigurationNotFound",
    "bucket metadataTable": "MetadataTableConfigurationNotFound",
    "bucket object-lock": "ObjectLockConfigurationNotFoundError",
    "bucket ownershipControls": "OwnershipControlsNotFoundError",
    "bucket policy": "NoSuchBucketPolicy",
    "bucket policyStatus": "NoSuchBucketPolicy",
    "bucket publicAccessBlock": "NoSuchPublicAccessBlockConfiguration",
    "bucket replication": "ReplicationConfigurationNotFoundError",
    "bucket tagging": "NoSuchTagSet",
    "bucket website": "NoSuchWebsiteConfiguration",
    **{
        f"bucket {each} id": "NoSuchConfiguration"
        for each in ("analytics", "intelligent-tiering", "inventory", "metrics")
    },
    "object annotation annotationName": "NoSuchAnnotation",
    "object legal-hold": "InvalidRequest",
    "object retention": "InvalidRequest",
}
"""The codes of the settings that are missing. The keys are those of the routes, without the method."""
_WHOLE_LIST: Final = {"IsTruncated": "false"}
_DOCUMENTS: Final[dict[str, tuple[str, dict[str, str]]]] = {
    "bucket abac": ("AbacStatus", {"Status": "Disabled"}),
    "bucket accelerate": ("AccelerateConfiguration", {}),
    "bucket analytics": ("ListBucketAnalyticsConfigurationResult", _WHOLE_LIST),
    "bucket default-storage-class": ("DefaultStorageClassConfiguration", {"DefaultStorageClass": "STANDARD"}),
    "bucket intelligent-tiering": ("ListBucketIntelligentTieringConfigurationsOutput", _WHOLE_LIST),
    "bucket inventory": ("ListInventoryConfigurationsResult", _WHOLE_LIST),
    "bucket location": ("LocationConstraint", {}),
    "bucket logging": ("BucketLoggingStatus", {}),
    "bucket metrics": ("ListMetricsConfigurationsResult", _WHOLE_LIST),
    "bucket notification": ("NotificationConfiguration", {}),
    "bucket requestPayment": ("RequestPaymentConfiguration", {"Payer": "BucketOwner"}),
    "object annotation": ("ListObjectAnnotationsOutput", {"AnnotationCount": "0"}),
    "object tagging": ("Tagging", {"TagSet": ""}),
}
"""The root and the fields of the settings that have a default."""
READABLE: Final = (*_ERRORS, *_DOCUMENTS)
WRITABLE: Final = (*_DOCUMENTS,)
DELETABLE: Final = (*_ERRORS, "object tagging")
_GRANTEE: Final = '<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser">'


async def get_setting(setting: str, call: S3Call) -> Response:
    """Answer a request such as GetBucketPolicy."""
    await _require_target(call)
    if setting in _ERRORS:
        raise S3Error(_ERRORS[setting], f"The {setting} isn't set.", BucketName=call.target.bucket)
    root, fields = _DOCUMENTS[setting]
    return xml_response(root, *(xml.field(*each) for each in fields.items()))


async def put_setting(setting: str, call: S3Call) -> Response:
    """Answer a request such as PutObjectTagging, which can only confirm the default."""
    root, fields = _DOCUMENTS[setting]
    document, default = await call.document(root), {root: "", **fields}
    if document is None or any(default.get(each.tag) != (each.text or "").strip() for each in document.iter()):
        raise S3Error("NotImplemented", f"The {setting} can't be changed.")
    return await _confirm(call, 200)


async def delete_setting(call: S3Call) -> Response:
    """Answer a request such as DeleteBucketPolicy, which has nothing to do."""
    return await _confirm(call, 204)


async def get_acl(call: S3Call) -> Response:
    """Answer GetBucketAcl or GetObjectAcl with the ACL ``private``."""
    await _require_target(call)
    grant = xml.element("Grant", f"{_GRANTEE}{OWNER}</Grantee>", xml.field("Permission", "FULL_CONTROL"))
    return xml_response("AccessControlPolicy", xml.element("Owner", OWNER), xml.element("AccessControlList", grant))


async def put_acl(call: S3Call) -> Response:
    """Answer PutBucketAcl or PutObjectAcl, which can only confirm the ACL ``private``."""
    policy = await call.document("AccessControlPolicy")
    if policy is None:
        is_private = "x-amz-acl" in call.request.headers  # Only values that mean private get here.
    else:
        grants = [(each.findtext("Grantee/ID"), each.findtext("Permission")) for each in policy.iter("Grant")]
        is_private = grants == [(OWNER_ID, "FULL_CONTROL")]
    if not is_private:
        raise S3Error("NotImplemented", "The only ACL is private. Give permissions with bin/fs users instead.")
    return await _confirm(call, 200)


async def _confirm(call: S3Call, status: int) -> Response:
    """Answer a change that changes nothing. Only those who may write are told that it has succeeded."""
    await call.sender.session.call(MayWrite(call.target.name))
    await _require_target(call)
    return Response(status)


async def _require_target(call: S3Call) -> None:
    if call.target.key:
        await versions.require_object(call, call.target, versions.requested_id(call))
    else:
        await call.require_bucket(call.target)

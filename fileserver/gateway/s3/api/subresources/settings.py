"""The settings of buckets and objects that can't be changed. Each gets Amazon's answer for one that isn't set."""

from __future__ import annotations

from typing import Final

from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.api import versions
from fileserver.gateway.s3.api.call import S3Call, xml_response
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.queries import MayWrite

_ERRORS: Final = {
    "bucket metadataConfiguration": "MetadataConfigurationNotFound",
    "bucket metadataTable": "MetadataTableConfigurationNotFound",
    "bucket replication": "ReplicationConfigurationNotFoundError",
    "bucket website": "NoSuchWebsiteConfiguration",
    **{
        f"bucket {each} id": "NoSuchConfiguration"
        for each in ("analytics", "intelligent-tiering", "inventory", "metrics")
    },
    "object annotation annotationName": "NoSuchAnnotation",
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
    "bucket logging": ("BucketLoggingStatus", {}),
    "bucket metrics": ("ListMetricsConfigurationsResult", _WHOLE_LIST),
    "bucket notification": ("NotificationConfiguration", {}),
    "bucket requestPayment": ("RequestPaymentConfiguration", {"Payer": "BucketOwner"}),
    "object annotation": ("ListObjectAnnotationsOutput", {"AnnotationCount": "0"}),
}
"""The root and the fields of the settings that have a default."""
_ADVICE: Final = {"bucket notification": " Post events to a URL with quintet-fs notify instead."}
READABLE: Final = (*_ERRORS, *_DOCUMENTS)
WRITABLE: Final = (*_DOCUMENTS,)
DELETABLE: Final = (*_ERRORS,)
"""A request such as DeleteBucketWebsite has nothing to do, so `confirm` answers it."""


async def get_setting(setting: str, call: S3Call) -> Response:
    """Answer a request such as GetBucketWebsite."""
    await require_target(call)
    if setting in _ERRORS:
        raise S3Error(_ERRORS[setting], f"The {setting} isn't set.", BucketName=call.target.bucket)
    root, fields = _DOCUMENTS[setting]
    return xml_response(root, xml.fields(**fields))


async def put_setting(setting: str, call: S3Call) -> Response:
    """Answer a request such as PutBucketLogging, which can only confirm the default."""
    root, fields = _DOCUMENTS[setting]
    document = await call.document(root)
    default = {root: "", **fields}
    if document is None or any(default.get(each.tag) != (each.text or "").strip() for each in document.iter()):
        raise S3Error("NotImplemented", f"The {setting} can't be changed.{_ADVICE.get(setting, '')}")
    return await confirm(call, 200)


async def confirm(call: S3Call, status: int) -> Response:
    """Answer a change that changes nothing. Only those who may write are told that it has succeeded."""
    await call.sender.upstream.call(MayWrite(call.target.name))
    await require_target(call)
    return Response(status)


async def require_target(call: S3Call) -> None:
    """Raise an error unless the bucket or object exists, and the user may read it without the policy's help."""
    if call.target.key:
        await versions.require_readable_version(call)
    else:
        await call.require_readable_bucket()

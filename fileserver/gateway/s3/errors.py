"""S3's errors, with the codes and statuses that Amazon documents."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from itertools import count
from typing import Final

from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    DeniedError,
    LockHeldError,
    NotAppliedError,
    UnsupportedError,
)
from fileserver.gateway.http.messages import IncompleteBody, Response
from fileserver.gateway.s3 import xml
from fileserver.host.http.errors import Problem
from fileserver.model.errors import Busy, Reason
from fileserver.model.names import text_of

_CODES: Final = {
    307: "TemporaryRedirect",
    400: """AuthorizationHeaderMalformed AuthorizationQueryParametersError BadDigest EntityTooLarge EntityTooSmall
        ExpiredToken MalformedPolicyDocument ValidationError BadRequest IllegalVersioningConfigurationException
        InvalidPolicyDocument MalformedPOSTRequest MaxPostPreDataLengthExceededError
        AccessControlListNotSupported InvalidRetentionPeriod InvalidTag MalformedPolicy
        IncompleteBody InvalidArgument InvalidBucketName InvalidDigest InvalidPart InvalidPartOrder InvalidRequest
        InvalidStorageClass InvalidURI KeyTooLongError MalformedTrailerError MalformedXML MaxMessageLengthExceeded
        MetadataTooLarge RequestHeaderSectionTooLarge RequestTimeout XAmzContentSHA256Mismatch""",
    403: "AccessDenied AccessForbidden InvalidAccessKeyId QuotaExceeded RequestTimeTooSkewed SignatureDoesNotMatch",
    404: """MetadataConfigurationNotFound MetadataTableConfigurationNotFound NoSuchAnnotation NoSuchBucket
        NoSuchBucketPolicy NoSuchCORSConfiguration NoSuchConfiguration NoSuchKey NoSuchLifecycleConfiguration
        NoSuchPublicAccessBlockConfiguration NoSuchTagSet NoSuchUpload NoSuchVersion NoSuchWebsiteConfiguration
        ObjectLockConfigurationNotFoundError OwnershipControlsNotFoundError ReplicationConfigurationNotFoundError
        NoSuchObjectLockConfiguration ServerSideEncryptionConfigurationNotFoundError""",
    405: "MethodNotAllowed",
    409: "BucketAlreadyOwnedByYou BucketNotEmpty ConditionalRequestConflict InvalidBucketState",
    411: "MissingContentLength",
    412: "PreconditionFailed",
    416: "InvalidPartNumber InvalidRange",
    500: "InternalError",
    501: "NotImplemented",
    503: "ServiceUnavailable SlowDown",
    505: "HttpVersionNotSupported",
}
STATUSES: Final = {code: status for status, codes in _CODES.items() for code in codes.split()}
_CODE_OF_STATUS: Final[dict[int, str]] = {
    403: "AccessDenied",
    405: "MethodNotAllowed",
    408: "RequestTimeout",
    431: "RequestHeaderSectionTooLarge",
    501: "NotImplemented",
    503: "SlowDown",
    505: "HttpVersionNotSupported",
}
_CODE_OF_REASON: Final[dict[Reason | None, str]] = {
    Reason.OVER_QUOTA: "QuotaExceeded",
    Reason.OVER_QUOTA_KEPT: "QuotaExceeded",
    Reason.TOO_LARGE: "EntityTooLarge",
    Reason.CONTENT_TOO_LARGE: "EntityTooLarge",
    Reason.BAD_TAGS: "InvalidTag",
    Reason.PROTECTED: "AccessDenied",
    Reason.RETENTION_LOCKED: "AccessDenied",
    Reason.RULE_LOCKED: "InvalidBucketState",
    Reason.LOCK_NEEDS_RULE: "InvalidBucketState",
    Reason.BAD_RETENTION: "InvalidArgument",
}
_REQUEST_NUMBERS: Final = count(secrets.randbits(63))


class S3Error(Exception):
    """Ends a request with an error document."""

    def __init__(self, code: str, message: str, headers: Mapping[str, str] | None = None, **fields: str | int) -> None:
        """``fields`` are the further elements that Amazon sends with this code, such as ``Key``."""
        super().__init__(f"{code}: {message}")
        self.status: Final = STATUSES[code]
        self.code: Final = code
        self.message: Final = message
        self.headers: Final = headers or {}
        self.fields: Final = fields

    def with_remark(self, remark: str) -> S3Error:
        """Return the same error with a further sentence in its message."""
        return S3Error(self.code, f"{self.message.removesuffix('.')}. {remark}", self.headers, **self.fields)


def translated(error: S3Error | ClientError | Problem) -> S3Error:
    """Return the S3 error for one of the client or the HTTP server. Only 500 leaves open whether a change was made."""
    text = str(error)
    match error:
        case S3Error():
            return error
        case IncompleteBody():
            return S3Error("IncompleteBody", text)
        case Problem():
            return S3Error(_CODE_OF_STATUS.get(error.status, "InvalidRequest"), text, error.headers)
        case DeniedError() | LockHeldError():
            return S3Error("AccessDenied", f"Access Denied: {text}")
        case UnsupportedError():
            return S3Error("NotImplemented", text)
        case BadRequestError():
            return S3Error(_CODE_OF_REASON.get(error.reason, "InvalidRequest"), text)
        case NotAppliedError():
            code = "SlowDown" if isinstance(error.error, Busy) else "ServiceUnavailable"
            return S3Error(code, f"Nothing was changed: {text}", {"Retry-After": "1"})
        case _:
            return S3Error("InternalError", f"The outcome is unknown: {text}")


def new_request_id() -> str:
    """Return the value for a response's ``x-amz-request-id``."""
    return f"{next(_REQUEST_NUMBERS):016X}"


def error_response(error: S3Error, raw_path: bytes = b"") -> Response:
    """Return the response that reports an error."""
    request_id = new_request_id()
    resource = text_of(raw_path) or None
    fields = xml.fields(Code=error.code, Message=error.message, **error.fields, Resource=resource, RequestId=request_id)
    body = xml.document("Error", fields, namespace="")
    headers = {"Content-Type": "application/xml", "x-amz-request-id": request_id, **error.headers}
    return Response(error.status, headers, body)

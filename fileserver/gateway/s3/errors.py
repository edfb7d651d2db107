"""S3's errors, with the codes and statuses that Amazon documents."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

_CODES: Final = {
    400: """AuthorizationHeaderMalformed AuthorizationQueryParametersError BadDigest EntityTooLarge EntityTooSmall
        IncompleteBody InvalidArgument InvalidBucketName InvalidDigest InvalidPart InvalidPartOrder InvalidRequest
        InvalidStorageClass InvalidURI KeyTooLongError MalformedTrailerError MalformedXML MaxMessageLengthExceeded
        MetadataTooLarge RequestHeaderSectionTooLarge RequestTimeout XAmzContentSHA256Mismatch""",
    403: "AccessDenied InvalidAccessKeyId QuotaExceeded RequestTimeTooSkewed SignatureDoesNotMatch",
    404: "NoSuchBucket NoSuchKey NoSuchUpload NoSuchVersion",
    405: "MethodNotAllowed",
    409: "BucketAlreadyOwnedByYou BucketNotEmpty ConditionalRequestConflict",
    411: "MissingContentLength",
    412: "PreconditionFailed",
    416: "InvalidPartNumber InvalidRange",
    500: "InternalError",
    501: "NotImplemented",
    503: "ServiceUnavailable SlowDown",
}
STATUSES: Final = {code: status for status, codes in _CODES.items() for code in codes.split()}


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

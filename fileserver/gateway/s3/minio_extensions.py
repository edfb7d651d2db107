"""Recognizes what only MinIO supports, so that no request of its SDKs or ``mc`` succeeds while doing something else.

Amazon ignores unknown headers, and unknown parameters of a read. Here that would store an archive instead of its
objects, or answer a question about replication with a listing. Listings with metadata work; see ``api.listings``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3.errors import S3Error

FORCE_DELETE: Final = "x-minio-force-delete"
_SNOWBALL: Final = "x-amz-meta-snowball-auto-extract"
HEADERS: Final = re.compile(f"x-minio-|{_SNOWBALL}$")
"""The beginnings of MinIO's headers and form fields."""
SWITCHES: Final = (_SNOWBALL, FORCE_DELETE, "x-minio-extract", "x-minio-force-create", "x-minio-source-proxy-request")
"""The headers that ask for nothing if they are ``false``."""
_REPLICATION: Final = "Copy objects with mc mirror, or keep a standby cluster with quintet-fs copy."
_ADVICE: Final = {
    _SNOWBALL: "The archive wouldn't be unpacked. Upload the objects one by one.",
    FORCE_DELETE: "Delete each object and version, as mc rm --recursive --versions --force does.",
    "x-minio-extract": "Download the zip archive, and unpack it yourself.",
    "x-minio-fanout-list": "Upload the object once, and copy it to the other keys.",
    "x-minio-source-": _REPLICATION,
    "replication-": _REPLICATION,
    "events": "Post events to a URL with quintet-fs notify, or watch with quintet-fs log --follow.",
    "lambdaArn": "Download the object, and transform it yourself.",
    "minio-inventory": "List the bucket instead.",
    "qos": "Limit a user's request rate with quintet-fs users.",
}
"""By the beginning of a header's or a parameter's name."""
_find_parameter: Final = re.compile(
    rb"(?:^|&)(events|lambdaArn|qos|(?:qos|replication|minio|(?i:x-minio))-[-\w]{1,40})(?:[=&]|$)"
).search
_is_admin_path: Final = re.compile(rb"/minio/(admin|kms)/v\d/").match
_is_metrics_path: Final = re.compile(rb"/minio/(v2/metrics|metrics/v3|prometheus/metrics)(/|$)").match


def check_url(request: Request) -> None:
    """Raise S3Error if the path or a parameter is one of MinIO's.

    This comes before the signature. MinIO's clients sign a repeated parameter, such as ``events``, without sorting
    its values, so they would be told that their key is wrong.
    """
    if request.raw_path.startswith(b"/minio/") and not request.bucket_in_host:
        if _is_admin_path(request.raw_path):
            raise _unsupported(
                "admin API", "Create users with quintet-fs users add, and check servers with quintet-fs status."
            )
        if _is_metrics_path(request.raw_path):
            raise _unsupported("metrics API", "Scrape /metrics on the HTTP port.")
    if request.raw_query and (found := _find_parameter(request.raw_query)):
        raise _refusal("parameter", found[1].decode())


def unsupported_header(name: str) -> S3Error:
    """Return the error for one of `HEADERS`."""
    return _refusal("header", name)


def check_form(names: Iterable[str]) -> None:
    """Raise S3Error if a form has one of MinIO's fields."""
    for name in filter(HEADERS.match, names):
        raise _refusal("form field", name)


def is_from_minio_sdk(request: Request) -> bool:
    """Return whether one of MinIO's SDKs has signed a request. The holder of a presigned URL could claim anything."""
    return "authorization" in request.headers and request.headers.get("user-agent", "").startswith("MinIO ")


def _refusal(kind: str, name: str) -> S3Error:
    advice = next((text for start, text in _ADVICE.items() if name.startswith(start)), "Leave it out.")
    return _unsupported(f"{kind} {name[:64]!a}", advice)


def _unsupported(what: str, advice: str) -> S3Error:
    code = "NotImplemented"
    message = f"MinIO's {what} isn't supported. {advice}"
    # The response to a HEAD has no body, so MinIO's clients look for the error in these headers too.
    return S3Error(code, message, {"x-minio-error-code": code, "x-minio-error-desc": message})

"""Refuse requests that pages of other sites have caused; :mod:`fileserver.host.origins` says why.

The S3 port has no page of its own, so the rules are simpler: browsers may only download. Of what comes from other
sites, only a presigned link that the user follows is accepted, since the page can't see where it leads. A signature
alone proves nothing, because a cluster without users accepts any.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from fileserver.config import ClusterConfig
from fileserver.gateway.http.messages import Application, Request, Response
from fileserver.gateway.s3.errors import S3Error, error_response
from fileserver.host.origins import Origins

_find_signature: Final = re.compile(rb"(?:^|&)(?:X-Amz-)?Signature=").search
_FOREIGN: Final = "web pages can't use the S3 port, except to link to a presigned URL"
_PATH_STYLE: Final = "If the name begins with a bucket, add only the rest, or make the client use path-style addresses"
_BAD_BUCKET: Final = "A bucket in the host name can have only letters, digits, dots, hyphens and underscores."
_is_bucket: Final = re.compile(r"[-\w.]+", re.ASCII).fullmatch


def guarded(application: Application, config: ClusterConfig) -> Application:
    """Return an application that passes on only the requests that may be served, with the bucket in their host."""
    origins = Origins(config)
    host_refusal, bucket_in = lru_cache(maxsize=64)(origins.host_refusal), lru_cache(maxsize=64)(origins.bucket_in)

    async def answer(request: Request) -> Response:
        host = request.headers.get("host", "")
        if bucket := bucket_in(host):
            if not _is_bucket(bucket):
                return error_response(S3Error("InvalidBucketName", _BAD_BUCKET, BucketName=bucket))
            request.bucket_in_host = bucket
        elif why := host_refusal(host):
            return error_response(S3Error("AccessDenied", f"{why}. {_PATH_STYLE}"))
        if _is_foreign(request):
            return error_response(S3Error("AccessDenied", _FOREIGN))
        return await application(request)

    return answer


def _is_foreign(request: Request) -> bool:
    headers = request.headers
    if "origin" in headers:
        return True
    if (site := headers.get("sec-fetch-site")) is None:
        return False
    if request.method not in {"GET", "HEAD"}:
        return True
    is_link = headers.get("sec-fetch-mode") == "navigate" and _find_signature(request.raw_query) is not None
    return not (is_link or site in {"none", "same-origin"})

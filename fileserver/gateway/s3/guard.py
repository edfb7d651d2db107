"""Refuse requests that pages of other sites have caused; :mod:`fileserver.server.http.origins` says why.

The S3 port has no page of its own, so the rules are simpler: browsers may only download. Of what comes from other
sites, only a presigned link that the user follows is accepted, since the page can't see where it leads. A signature
alone proves nothing, because a cluster without users accepts any.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from fileserver.config import ClusterConfig
from fileserver.gateway.s3.errors import S3Error, error_response
from fileserver.gateway.s3.messages import Application, Request, Response
from fileserver.server.http.origins import Origins

_find_signature: Final = re.compile(rb"(?:^|&)(?:X-Amz-)?Signature=").search
_FOREIGN: Final = "web pages can't use the S3 port, except to link to a presigned URL"
_PATH_STYLE: Final = "If the name begins with a bucket, make the client use path-style addresses"


def guarded(application: Application, config: ClusterConfig) -> Application:
    """Return an application that passes on only the requests that may be served."""
    host_refusal = lru_cache(maxsize=64)(Origins(config).host_refusal)

    async def answer(request: Request) -> Response:
        if why := host_refusal(request.headers.get("host", "")):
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

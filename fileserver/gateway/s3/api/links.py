"""``GET /?file=<path>``, our extension for share links to files that have no URL with a bucket and a key."""

from __future__ import annotations

import attrs

from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3.api.call import Location, S3Call, invalid_argument
from fileserver.gateway.s3.api.downloads import get_object
from fileserver.model.files import PATH_BYTES_MAX
from fileserver.model.names import name_of
from fileserver.model.s3.links import PATH_PARAMETER


async def get_file(call: S3Call) -> Response:
    """Answer like GetObject. The request names no bucket, so no CORS rule applies to it."""
    path = call.query[PATH_PARAMETER]
    if not 0 < len(path.encode()) <= PATH_BYTES_MAX:
        raise invalid_argument(PATH_PARAMETER, path, f"A path has 1 to {PATH_BYTES_MAX} bytes.")
    bucket = ""
    key = path
    if "/" in path:
        bucket, _, key = path.partition("/")
    return await get_object(attrs.evolve(call, target=Location(bucket, key, name_of(path.encode()))))
